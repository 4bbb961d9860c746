"""The acme add-on: an issuer that obtains certificates for the hostnames of Ingresses.

The issuer has its own namespace, so that it can write Secrets and Ingresses there and read no other Secret. Disabling
the add-on keeps that namespace with the account and the certificates, because new ones count toward rate limits.
Traefik's own resolver fails with several pods, because a challenge can reach another instance.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import replace

from fairlead_controller.model import addons
from fairlead_controller.model.acme import LETS_ENCRYPT_DIRECTORY, Acme
from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.impact import Impact, ImpactKind
from fairlead_controller.model.security.pem import has_only_certificates
from fairlead_controller.plan.desired.addons import ingress, traefik_config
from fairlead_controller.plan.desired.addons.definition import AddonDefinition
from fairlead_controller.plan.desired.addons.workload import Workload, build_http_probes, build_namespace
from fairlead_controller.plan.desired.context import ClusterContext, NodeContext
from fairlead_controller.plan.k8s_objects import (
    Document,
    add_annotations,
    build_document,
    build_role_and_binding,
    build_rule,
)
from fairlead_wire.errors import Problem
from fairlead_wire.images.proxy import ProxySettings, build_no_proxy, build_proxy_environment
from fairlead_wire.kubernetes.prune_rules import PRUNE
from fairlead_wire.protocol.acme import NAMESPACE as NAMESPACE
from fairlead_wire.protocol.acme import STATUS_CONFIG_MAP
from fairlead_wire.protocol.task import compute_digest

ISSUER = "acme-issuer"
_PORT = 8089
_CA_DIRECTORY = "/etc/acme"
_CA_FILE = "ca.crt"
_POD = {"terminationGracePeriodSeconds": 30}
"""Enough for a typical order to complete. An interrupted order is retried only after a backoff."""
_CLUSTER_RULES = (
    build_rule("list", "namespaces"),
    build_rule("list watch", "ingresses", "networking.k8s.io"),
    build_rule("list", "httproutes grpcroutes", ingress.GATEWAY_GROUP),
    build_rule("create", "events"),
)
_NAMESPACE_RULES = (
    build_rule("get list watch create patch delete", "secrets"),
    build_rule("get create patch", "configmaps"),
    build_rule("create update delete", "ingresses", "networking.k8s.io"),
)
_REDIRECTS = f"{traefik_config.NAMESPACE}/{traefik_config.ACME_REDIRECTS}"
_REDIRECTS_RULE = {**build_rule("get patch", "configmaps"), "resourceNames": [traefik_config.ACME_REDIRECTS]}
_CLUSTER_IP_BACKEND = {"traefik.ingress.kubernetes.io/service.nativelb": "true"}
"""Traefik otherwise drops the routes of a Service without ready pods, so redirects would stop with the issuer."""
_FIELD = "spec.addons.ingress.acme"
_MAX_EMAIL_LENGTH = 254
_MAX_CA_KIB = 128
_MAX_PORT = 65535
_EMAIL = re.compile(r"[A-Za-z0-9_+'=-]+(\.[A-Za-z0-9_+'=-]+)*@[A-Za-z0-9-]+(\.[A-Za-z0-9-]+)+")
"""Omits the characters that a mailto URL must escape."""
_DIRECTORY = re.compile(r"https://([A-Za-z0-9.-]+|\[[0-9A-Fa-f:]+\])(:(?P<port>[0-9]{1,5}))?(/[A-Za-z0-9._~/%+:,=-]*)?")
_RESERVED_EMAIL = re.compile(r"(?i).*[@.](example\.(com|net|org)|example|test|invalid|local|localhost|internal)")
_COLLIDING_TENANT = "fairlead"
"""Traefik joins namespaces and names with a hyphen, so this tenant's objects could replace those in fairlead-acme."""


def build(cluster: ClusterContext, nodes: Sequence[NodeContext]) -> Iterator[Document]:
    """Yield the Kubernetes objects of the acme add-on."""
    spec = cluster.spec.spec
    settings = addons.get_acme_settings(spec)
    if settings is None:
        return
    is_behind_proxy = traefik_config.mounts_acme_redirects(cluster.cluster)
    container = {
        "args": [*_build_flags(settings, is_behind_proxy)],
        "env": _build_proxy_variables(spec),
        **build_http_probes(_PORT, "/ready", "/live"),
    }
    issuer = Workload(NAMESPACE, ISSUER, cluster.get_addon_image(ISSUER), container, _POD)
    yield add_annotations(build_namespace(NAMESPACE), {PRUNE: "false"})
    # The issuer writes the data. This object also owns the issuer's Ingresses, which are deleted with it.
    yield build_document("v1", "ConfigMap", f"{NAMESPACE}/{STATUS_CONFIG_MAP}")
    if settings.certificate_authority:
        # Named for its content, so that a change replaces the pod.
        name = f"ca-{compute_digest(settings.certificate_authority.encode())[:8]}"
        yield build_document("v1", "ConfigMap", f"{NAMESPACE}/{name}", data={_CA_FILE: settings.certificate_authority})
        issuer = _mount_ca(issuer, name)
    yield from issuer.build_rbac(_CLUSTER_RULES, _NAMESPACE_RULES)
    if is_behind_proxy:
        yield build_document("v1", "ConfigMap", _REDIRECTS)  # The issuer writes the data.
        yield from build_role_and_binding(_REDIRECTS, issuer.service_account, _REDIRECTS_RULE)
    service = {"selector": issuer.labels, "ports": [{"name": "http", "port": _PORT}]}
    yield add_annotations(build_document("v1", "Service", issuer.full_name, spec=service), _CLUSTER_IP_BACKEND)
    yield issuer.build_deployment()


def _build_flags(settings: Acme, is_behind_proxy: bool) -> Iterator[str]:
    yield f"--namespace={NAMESPACE}"
    yield f"--listen=:{_PORT}"
    yield f"--email={settings.email}"
    yield f"--directory={settings.directory}"
    yield f"--ingress-host={traefik_config.TRAEFIK}.{traefik_config.NAMESPACE}"
    if settings.certificate_authority:
        yield f"--ca-file={_CA_DIRECTORY}/{_CA_FILE}"
    if settings.redirect:
        yield f"--redirect-middleware={traefik_config.REDIRECT_MIDDLEWARE}@file"
    if is_behind_proxy:
        yield f"--redirect-config-map={_REDIRECTS}"
        yield f"--redirect-condition={traefik_config.IS_PLAIN_HTTP}"


def _build_proxy_variables(spec: ClusterConfig) -> list[Document]:
    """Return the environment for the spec's HTTP proxy, which the issuer uses only for the ACME server."""
    if spec.proxy is None:
        return []
    proxy = ProxySettings(spec.proxy.url, no_proxy=build_no_proxy(spec.proxy.no_proxy, spec.network.domain))
    return [{"name": name, "value": value} for name, value in build_proxy_environment(proxy).items()]


def _mount_ca(issuer: Workload, config_map: str) -> Workload:
    return replace(
        issuer,
        container={**issuer.container, "volumeMounts": [{"name": "ca", "mountPath": _CA_DIRECTORY}]},
        pod={**issuer.pod, "volumes": [{"name": "ca", "configMap": {"name": config_map}}]},
    )


def _check_settings(spec: ClusterConfig) -> Iterator[Problem]:
    """Yield the problems of the ACME settings, if they are in use."""
    settings = addons.get_acme_settings(spec)
    if settings is None:
        return
    if not is_email_address(settings.email):
        yield Problem(f"{_FIELD}.email", "is not an email address. Use one address, such as ops@example.com.")
    url = _DIRECTORY.fullmatch(settings.directory)
    if url is None or int(url["port"] or 0) > _MAX_PORT:
        yield Problem(
            f"{_FIELD}.directory",
            "is not an https URL without credentials or a query. Use the URL of an ACME directory, such as "
            "https://acme-staging-v02.api.letsencrypt.org/directory.",
        )
    ca = settings.certificate_authority
    if ca and (len(ca) > _MAX_CA_KIB * 1024 or not has_only_certificates(ca)):
        yield Problem(
            f"{_FIELD}.certificateAuthority",
            f"must contain only certificates in PEM format, up to {_MAX_CA_KIB} KiB. Paste the content of the CA's "
            "certificate file, not its path or its private key.",
        )
    if _COLLIDING_TENANT in spec.tenant_namespaces:
        yield Problem(
            f"spec.tenants.{_COLLIDING_TENANT}",
            f"cannot be used with {_FIELD}, because this tenant could take over the issuer's routes. Choose a "
            "different tenant name.",
        )


def is_email_address(text: str) -> bool:
    """Return whether a text is one email address that an ACME server accepts as a contact."""
    return len(text) <= _MAX_EMAIL_LENGTH and _EMAIL.fullmatch(text) is not None


def list_acme_notes(spec: ClusterConfig) -> Iterator[str]:
    """Yield a note about an email address that was copied from an example."""
    settings = addons.get_acme_settings(spec)
    if settings is not None and ".letsencrypt.org/" in settings.directory and _RESERVED_EMAIL.fullmatch(settings.email):
        yield (
            f"Let's Encrypt rejects the domain of {settings.email}, so no certificate will be issued. Set {_FIELD} to "
            "your own email address."
        )


def list_certificate_changes(old: Cluster, new: Cluster) -> Iterator[Impact]:
    """Yield the effect on existing Ingresses of enabling or disabling ACME, or of changing its directory."""
    if addons.INGRESS not in addons.get_enabled_addons(old) & addons.get_enabled_addons(new):
        return
    before = addons.get_acme_settings(old.spec.spec)
    after = addons.get_acme_settings(new.spec.spec)
    if before is not None and after is None:
        is_outage = True
        message = (
            "Traefik stops serving the certificates from ACME, so browsers reject HTTPS for their hostnames. Name "
            f"another TLS Secret in each Ingress first. The certificates stay in namespace {NAMESPACE}."
        )
    elif before is None and after is not None:
        is_outage = False
        redirect = ", and are redirected to HTTPS" if after.redirect else ""
        message = (
            f"The hostnames of existing Ingresses get certificates from {after.directory}{redirect}. A public CA "
            "publishes these names. To exclude an Ingress, first annotate it with fairlead.dev/acme=false."
        )
    elif before is not None and after is not None and before.directory != after.directory:
        is_outage = after.directory != LETS_ENCRYPT_DIRECTORY
        message = (
            f"Every certificate from ACME is deleted and replaced with one from {after.directory}. Check that your "
            "clients trust that CA. Switching back needs new certificates, which count toward rate limits."
        )
    else:
        return
    yield Impact(ImpactKind.CERTIFICATES_CHANGED, f"deployment/{NAMESPACE}/{ISSUER}", message, is_outage)


DEFINITION = AddonDefinition(
    name=addons.ACME,
    build=build,
    namespace=NAMESPACE,
    images=(ISSUER,),
    setting_descriptions={
        "Acme": {
            "email": "Contact address of the ACME account. Setting it accepts the terms of service of the CA.",
            "directory": "URL of the ACME directory. The default is Let's Encrypt.",
            "certificateAuthority": (
                "CA certificates in PEM format that verify a private ACME directory's HTTPS server. With this setting, "
                "private hostnames such as those under `.internal` also get certificates."
            ),
            "redirect": "Whether HTTP requests for a hostname with a certificate are redirected to HTTPS.",
        },
    },
    rules=(_check_settings,),
    notes=(list_acme_notes,),
    impacts=(list_certificate_changes,),
)
