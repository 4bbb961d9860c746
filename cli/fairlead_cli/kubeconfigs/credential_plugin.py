"""The client-go credential plugin (exec plugin), which gets short-lived client certificates from the controller."""

from __future__ import annotations

import base64
import json
import os
import sys
import time
from dataclasses import dataclass
from pathlib import Path

from fairlead.api.v1 import kubeconfigs_pb2
from fairlead.client.lifetime import lifetime
from fairlead_cli.connection.client import CALL_SECONDS, Client, run_with_client
from fairlead_cli.kubeconfigs import emergency_kubeconfig
from fairlead_cli.kubeconfigs.admin_recovery import maintain_recovery_files
from fairlead_cli.kubeconfigs.credential_cache import (
    COMMAND,
    CacheEntry,
    get_entry_path,
    get_plugin_directory,
    read_entry,
    read_file_version,
    write_entry,
)
from fairlead_cli.kubeconfigs.credential_fallback import find_fallback, format_warning, is_outage
from fairlead_cli.kubeconfigs.issuing import list_node_servers
from fairlead_cli.kubeconfigs.kubeconfig_file import Kubeconfig, assemble_kubeconfig
from fairlead_cli.kubeconfigs.kubernetes_access import AccessRequest
from fairlead_cli.local_state import contexts
from fairlead_cli.local_state.contexts import Context
from fairlead_cli.local_state.recovery_files import claim_daily_check, is_user_refusal
from fairlead_cli.render.console import print_err
from fairlead_wire.errors import FairleadError, Invalid, Unreachable
from fairlead_wire.reasons import Reason
from fairlead_wire.security.identity import build_csr, encode_key_pem, generate_key
from fairlead_wire.util.atomic_files import read_or_empty, write_private
from fairlead_wire.util.terminal_text import escape_controls

API_VERSION = "client.authentication.k8s.io/v1"
USABLE_FRACTION = 0.95
"""The part of a certificate's lifetime in which clients use it. The rest allows for clock skew in the cluster."""
REFRESH_TIMEOUT_SECONDS, RETRY_SECONDS = 3.0, 30.0
"""How long and how often kubectl waits for an unreachable controller while another certificate is available."""
MAX_RETRY_SECONDS = 300.0
"""With the emergency certificate, the time between attempts doubles up to this limit."""
ERROR_CACHE_SECONDS = 3.0
"""kubectl runs a failing plugin several times for one command. Only the first run contacts the controller."""
_PEM_END = "-----END CERTIFICATE-----"


async def create_exec_kubeconfig(client: Client, access: AccessRequest) -> Kubeconfig:
    """Check that the user has the access, write the cluster's CA file, and return a kubeconfig that uses the plugin.

    A CI job may have no writable configuration directory. Its kubeconfig then contains the CA certificates.
    """
    context = client.context
    is_saved = contexts.is_saved(context)
    config_directory = Path(context.file).parent.parent if is_saved else contexts.config_directory().absolute()
    directory = config_directory / get_plugin_directory().name
    entry, credential = await _request_entry(client, access, include_endpoints=True)
    ca_path = _get_ca_path(directory, context, access)
    trust = {"certificate-authority": str(ca_path)}
    try:
        write_private(ca_path, credential.authority.encode())
    except OSError as error:
        if is_saved:
            raise Invalid(
                f"Cannot write the cluster's CA certificate to {ca_path}: {error.strerror}.",
                "Make the directory writable, or use --static.",
            ) from None
        trust = {"certificate-authority-data": base64.b64encode(credential.authority.encode()).decode()}
    arguments = _build_arguments(context, access)
    write_entry(get_entry_path(directory, arguments), entry)
    plugin = {
        "apiVersion": API_VERSION,
        "command": _find_program(),
        "args": arguments,
        "env": [{"name": "FAIRLEAD_CONFIG", "value": str(config_directory)}],
        "interactiveMode": "Never",
        "installHint": "Install the Fairlead CLI, log in, and run `fairlead kubeconfig` again on this machine.",
    }
    return assemble_kubeconfig(
        access.format_label(),
        credential.server,
        trust,
        {"exec": plugin},
        list_node_servers(credential.control_planes),
        access.tenant,
    )


def load_credential(context_name: str, access: AccessRequest) -> str:
    """Return an ExecCredential document from the cache or the controller, and update the cluster's CA file.

    If the controller is unreachable, the result has the emergency certificate, or else a cached certificate until it
    expires. Raises `FairleadError`.
    """
    context = contexts.find(context_name)
    directory = get_plugin_directory()
    now = time.time()
    path = get_entry_path(directory, _build_arguments(context, access))
    version = read_file_version(context.file)
    ca_path = _get_ca_path(directory, context, access)
    stored = read_entry(path, now)
    if stored and stored.output and now < stored.refresh_at:
        sys.stderr.write(stored.warning)
        return stored.output
    local = _LocalCertificates(context, version, access.cluster, stored, find_fallback(context, access, ca_path, now))
    timeout = REFRESH_TIMEOUT_SECONDS if local.has_certificate else CALL_SECONDS
    try:
        entry = run_with_client(
            contexts.get_reference(context), lambda client: _refresh_files(client, access, ca_path, timeout)
        )
    except FairleadError as error:
        now = time.time()
        substitute = local.choose_entry(error, now)
        if substitute is None:
            text = _explain_failure(error, context, access, now)
            until = now + ERROR_CACHE_SECONDS
            write_entry(path, CacheEntry(context.file, version, now, until, until, error=text))
            raise
        entry = substitute
    write_entry(path, entry)
    sys.stderr.write(entry.warning)
    return entry.output


@dataclass(frozen=True)
class _LocalCertificates:
    """The certificates on this machine that kubectl can use if the controller issues no new one."""

    context: Context
    context_version: str
    cluster: str
    stored: CacheEntry | None
    fallback: emergency_kubeconfig.EmergencyKubeconfig | None

    @property
    def cached(self) -> CacheEntry | None:
        """The stored entry, if it has a certificate from the controller."""
        # Only an entry with the emergency certificate has a warning.
        return self.stored if self.stored and self.stored.output and not self.stored.warning else None

    @property
    def has_certificate(self) -> bool:
        """Whether there is a cached or an emergency certificate."""
        return bool(self.cached or self.fallback)

    def choose_entry(self, error: FairleadError, now: float) -> CacheEntry | None:
        """Return the entry to use after a failed request, or None. Print a warning for a cached certificate."""
        if self.fallback and is_outage(error):
            started_at = self.stored.created_at if self.stored and self.stored.warning else now
            retry_at, expires_at = _schedule_fallback(self.context, self.fallback, started_at, now)
            output = _format_credential(self.fallback.certificate, self.fallback.key, expires_at)
            warning = format_warning(error, self.cluster, self.fallback)
            return CacheEntry(
                self.context.file, self.context_version, started_at, retry_at, expires_at, output, warning=warning
            )
        cached = self.cached
        if isinstance(error, Unreachable) and cached and now < cached.expires_at:
            print_err(f"Warning: {error.message} Cluster access expires in {cached.expires_at - now:.0f} seconds.")
            return cached._replace(refresh_at=now + RETRY_SECONDS)
        return None


def _schedule_fallback(
    context: Context, fallback: emergency_kubeconfig.EmergencyKubeconfig, outage_started_at: float, now: float
) -> tuple[float, float]:
    """Return when to try the controller again, and when kubectl must stop using the emergency certificate.

    The delay grows with the outage. The access never outlasts the context's own certificate.
    """
    delay = min(max(now - outage_started_at, RETRY_SECONDS), MAX_RETRY_SECONDS)
    retry_at = now + delay
    return retry_at, min(retry_at + MAX_RETRY_SECONDS, fallback.validity.ends, lifetime(context.certificate).ends)


def _explain_failure(error: FairleadError, context: Context, access: AccessRequest, now: float) -> str:
    """Add the cluster and an alternative to an error, and return the text that the CLI prints for it."""
    is_unreachable = isinstance(error, Unreachable) and error.reason != Reason.RATE_LIMITED
    if is_unreachable and now < lifetime(context.certificate).ends:
        error.next_step += " For emergency access without the controller, use a static kubeconfig."
    error.message = f"Cannot get a credential for cluster {access.cluster}. {error.message}"
    return escape_controls(f"Error: {error.message}\n  → {error.next_step}\n")


async def _refresh_files(client: Client, access: AccessRequest, ca_path: Path, timeout: float) -> CacheEntry:
    """Request a certificate, and update the CA file and the emergency kubeconfig according to the response."""
    try:
        entry, credential = await _request_entry(client, access, timeout)
    except FairleadError as error:
        if is_user_refusal(error):
            emergency_kubeconfig.record_refusal(client.context)
        raise
    emergency_kubeconfig.clear_refusal(client.context)
    _update_ca_file(ca_path, credential.authority, access.cluster)
    emergency = emergency_kubeconfig.find_own(client.context, access.cluster)
    has_other_cas = emergency is not None and emergency.ca_bundle != credential.authority
    if claim_daily_check(client.context, time.time()) or has_other_cas:
        await maintain_recovery_files(client)
    return entry


def _format_credential(certificate: str, key: str, expires_at: float) -> str:
    status = {
        "expirationTimestamp": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(expires_at)),
        "clientCertificateData": certificate,
        "clientKeyData": key,
    }
    return json.dumps({"apiVersion": API_VERSION, "kind": "ExecCredential", "status": status}) + "\n"


async def _request_entry(
    client: Client, access: AccessRequest, timeout: float = CALL_SECONDS, include_endpoints: bool = False
) -> tuple[CacheEntry, kubeconfigs_pb2.KubernetesCredential]:
    """Request a certificate for a new private key.

    The expiry is computed from the lifetime, so it is correct even if the local clock differs from the controller's.
    """
    key = generate_key()
    now = time.time()
    version = read_file_version(client.context.file)
    request = kubeconfigs_pb2.IssueCredentialRequest(
        name=f"clusters/{access.cluster}",
        csr=build_csr(key),
        access=access.to_message(),
        include_endpoints=include_endpoints,
    )
    response = await client.call(client.kubeconfigs.IssueCredential, request, timeout)
    expires_at = now + response.credential.ttl_seconds * USABLE_FRACTION
    output = _format_credential(response.credential.certificate, encode_key_pem(key).decode(), expires_at)
    entry = CacheEntry(client.context.file, version, now, now + response.refresh_seconds, expires_at, output)
    return entry, response.credential


def _update_ca_file(path: Path, bundle: str, cluster: str) -> None:
    """Store the trusted CA certificates. kubectl has already read the file, so a change affects its next run."""
    try:
        previous = read_or_empty(path).decode(errors="replace")
        if previous != bundle:
            write_private(path, bundle.encode())
    except OSError as error:
        if os.path.exists(path):  # noqa: PTH110 - `Path` raises without permission
            print_err(f"Warning: Cannot update the CA certificate of cluster {cluster} in {path}: {error.strerror}.")
        return
    if any(certificate.strip() not in previous for certificate in bundle.split(_PEM_END)):
        print_err(f"Cluster {cluster} has a new CA. If this command fails with a certificate error, run it again.")


def _build_arguments(context: Context, access: AccessRequest) -> list[str]:
    return [COMMAND, *access.to_arguments(), f"--context={contexts.get_reference(context)}"]


def _get_ca_path(directory: Path, context: Context, access: AccessRequest) -> Path:
    """Return the CA file of a cluster. Write it only after the controller has accepted the cluster's name."""
    # A context file can have the name of a saved context for another fleet.
    owner = context.name if contexts.is_saved(context) else f".{context.fleet_id}"
    return directory / "ca" / owner / f"{access.cluster}.crt"


def _find_program() -> str:
    """Return the absolute path of the CLI, because graphical Kubernetes clients often have another PATH.

    Symbolic links are kept, so that the path stays valid after an upgrade.
    """
    candidates = (Path(sys.argv[0]), Path(sys.executable).with_name("fairlead"))
    programs = (path for path in candidates if path.stem == "fairlead" and os.access(path, os.X_OK))
    return next((str(path.absolute()) for path in programs), "fairlead")
