"""Reads and renews the emergency kubeconfig, a static kubeconfig. `install` saves full access, and `login` read-only.

The file belongs to the admin whom its certificate names. Only that admin's contexts renew it or fall back to it.
Once a day, a command compares the file with the cluster. Parallel renewals each write a complete, valid file.

A marker file records that the controller has refused the admin. The marker disables the fallback until the controller
issues a credential again. It is not a revocation: Kubernetes accepts the certificate until the cluster CA is rotated.
"""

from __future__ import annotations

import stat
import time
from base64 import b64decode
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from cryptography import x509

from fairlead.api.v1 import fleet_pb2, kubeconfigs_pb2
from fairlead.client.lifetime import Lifetime, lifetime
from fairlead_cli.connection.client import Client
from fairlead_cli.kubeconfigs.credential_cache import delete_fallback_entries
from fairlead_cli.kubeconfigs.issuing import issue_emergency_kubeconfig, list_node_servers, write_kubeconfig
from fairlead_cli.kubeconfigs.kubeconfig_file import Kubeconfig, build_kubeconfig, get_servers, read_kubeconfig
from fairlead_cli.kubeconfigs.routes import route_kubeconfig
from fairlead_cli.local_state.contexts import Context
from fairlead_cli.local_state.recovery_files import get_kubeconfig_path, get_recovery_directory
from fairlead_cli.local_state.recovery_files import list_clusters as list_clusters
from fairlead_cli.render.console import print_err
from fairlead_cli.render.fleet import needs_confirmation
from fairlead_wire.errors import FairleadError, Invalid, Missing
from fairlead_wire.security.identity import Principal, Role, build_csr, generate_key, parse_principal
from fairlead_wire.security.sso import is_sso_name

_READER_PREFIX = "fairlead:user:"


@dataclass(frozen=True)
class EmergencyKubeconfig:
    """The content of an emergency kubeconfig. The certificates and the key are PEM, and `serial` is hexadecimal."""

    path: Path
    subject: str
    serial: str
    ca_bundle: str
    certificate: str
    key: str = field(repr=False)
    config: Kubeconfig = field(repr=False)

    @property
    def validity(self) -> Lifetime:
        """The validity period of the client certificate."""
        return lifetime(self.certificate)._replace(renewable=True)

    @property
    def is_read_only(self) -> bool:
        """Whether the certificate is from `fairlead login`, and grants only read access."""
        return self.subject.startswith(_READER_PREFIX)

    def needs_renewal(self, now: float) -> bool:
        """Return whether the certificate is past a third of its lifetime, or is from a clock that was ahead."""
        return self.validity.is_due(now) or now < self.validity.begins

    def build_with_servers(self, cluster: str, config: Kubeconfig) -> Kubeconfig:
        """Return a kubeconfig with these certificates and this key, and the API servers of `config`."""
        urls = {name.partition("@")[2]: server["server"] for name, server in get_servers(config).items()}
        default = urls.pop("")
        return build_kubeconfig(
            cluster, default, self.ca_bundle.encode(), self.certificate.encode(), self.key.encode(), urls
        )


def read_file(path: Path) -> EmergencyKubeconfig | None:
    """Return an emergency kubeconfig, or None if it is missing or damaged."""
    try:
        config = read_kubeconfig(path)
        user = config["users"][0]["user"]
        pem = b64decode(user["client-certificate-data"])
        certificate = x509.load_pem_x509_certificate(pem)
        return EmergencyKubeconfig(
            path,
            subject=str(certificate.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)[0].value),
            serial=f"{certificate.serial_number:040x}",
            ca_bundle=get_ca_bundle(config),
            certificate=pem.decode(),
            key=b64decode(user["client-key-data"]).decode(),
            config=config,
        )
    except (Invalid, LookupError, TypeError, ValueError):
        return None


def get_ca_bundle(config: Kubeconfig) -> str:
    """Return the CA certificates that a static kubeconfig embeds."""
    return b64decode(config["clusters"][0]["cluster"]["certificate-authority-data"]).decode()


def find_own(context: Context, cluster: str) -> EmergencyKubeconfig | None:
    """Return a cluster's emergency kubeconfig if it belongs to the context's user."""
    admin = _read_admin(context)
    if admin is None or not admin.can_access(cluster) or cluster not in list_clusters(context):
        return None
    emergency = read_file(get_kubeconfig_path(context, cluster))
    subjects = (f"fairlead:{admin.name}", _READER_PREFIX + admin.name)
    return emergency if emergency and emergency.subject in subjects else None


def is_refused(context: Context) -> bool:
    """Return whether the controller has refused the context's user, and has not accepted the user since."""
    marker = _find_refusal_marker(context)
    return marker is not None and marker.exists()


def record_refusal(context: Context) -> None:
    """Disable the fallback for the context's user."""
    if marker := _find_refusal_marker(context):
        with suppress(OSError):  # The caller reports the refusal, which matters more.
            marker.touch(0o600)
            delete_fallback_entries()


def clear_refusal(context: Context) -> None:
    """Enable the fallback for the context's user again."""
    if marker := _find_refusal_marker(context):
        with suppress(OSError):
            marker.unlink()


async def refresh_all(client: Client) -> None:
    """Replace the user's outdated emergency kubeconfigs. A failure is only a warning."""
    for cluster in list_clusters(client.context):
        emergency = find_own(client.context, cluster)
        try:
            if emergency and emergency.path.stat().st_mode & stat.S_IWUSR:
                await _refresh(client, cluster, emergency)
        except Missing:  # The cluster was deleted.
            continue
        except (FairleadError, OSError) as error:
            print_err(f"Warning: Cannot update the emergency kubeconfig of cluster {cluster}. {error}")


async def create_if_missing(client: Client, cluster: str) -> None:
    """Save a cluster's read-only emergency kubeconfig, unless this machine has one. Raises `FairleadError`."""
    if cluster not in list_clusters(client.context) and await may_replace_certificate(client):
        config = await issue_emergency_kubeconfig(client, cluster, "", is_read_only=True)
        await route_kubeconfig(client, cluster, config, get_ca_bundle(config), {})
        path = get_kubeconfig_path(client.context, cluster)
        write_kubeconfig(path, config)
        print_err(f"Saved a read-only kubeconfig for cluster {cluster} to {path}. A revocation cannot withdraw it.")


def is_fleet_admin(context: Context) -> bool:
    """Return whether the context's user is an admin of all clusters, and has not logged in with single sign-on."""
    admin = _read_admin(context)
    return admin is not None and not admin.clusters


async def may_replace_certificate(client: Client) -> bool:
    """Return whether a new certificate is a safe replacement for the one in an emergency kubeconfig.

    A certificate from single sign-on expires within a day, and a restored database may sign with a dropped CA.
    """
    if _read_admin(client.context) is None:
        return False
    return not needs_confirmation((await client.call(client.fleet.GetFleet, fleet_pb2.GetFleetRequest())).fleet)


async def fetch_endpoints(client: Client, cluster: str) -> kubeconfigs_pb2.KubernetesCredential:
    """Return a cluster's API servers and CA certificates, in a credential whose key is discarded."""
    request = kubeconfigs_pb2.IssueCredentialRequest(
        name=f"clusters/{cluster}", csr=build_csr(generate_key()), include_endpoints=True
    )
    response: kubeconfigs_pb2.IssueCredentialResponse = await client.call(client.kubeconfigs.IssueCredential, request)
    return response.credential


async def _refresh(client: Client, cluster: str, emergency: EmergencyKubeconfig) -> None:
    current = await fetch_endpoints(client, cluster)
    now = time.time()
    is_outdated = current.authority != emergency.ca_bundle or not _has_same_servers(emergency.config, current)
    if not (is_outdated or emergency.needs_renewal(now)):
        return
    is_clock_ahead = now < lifetime(current.certificate).begins
    if is_clock_ahead or not await may_replace_certificate(client):
        return
    config = await issue_emergency_kubeconfig(client, cluster, emergency.serial, emergency.is_read_only)
    await route_kubeconfig(client, cluster, config, get_ca_bundle(config), emergency.config)
    write_kubeconfig(emergency.path, config)


def _has_same_servers(config: Kubeconfig, current: kubeconfigs_pb2.KubernetesCredential) -> bool:
    """Return whether a kubeconfig has the cluster's current nodes or shared endpoint."""
    expected = list_node_servers(current.control_planes) or {"": current.server}
    stored = {name.partition("@")[2]: server for name, server in get_servers(config).items()}
    if len(stored) > 1:
        stored.pop("", None)  # The default context repeats one of the nodes.
    return stored.keys() == expected.keys() and all(
        "tls-server-name" in server or server.get("server") == expected[node] for node, server in stored.items()
    )


def _read_admin(context: Context) -> Principal | None:
    """Return the context's user if that user is an admin whose access does not depend on an identity provider."""
    try:
        user = parse_principal(x509.load_pem_x509_certificate(context.certificate.encode()))
    except ValueError:
        return None
    return user if user and user.role is Role.ADMIN and not is_sso_name(user.name) else None


def _find_refusal_marker(context: Context) -> Path | None:
    """Return the marker's path. A revocation covers all contexts with the same user name and epoch."""
    admin = _read_admin(context)
    if admin is None or not list_clusters(context):
        return None
    return get_recovery_directory(context.fleet_id) / f".refused-{admin.name}-{admin.epoch}"
