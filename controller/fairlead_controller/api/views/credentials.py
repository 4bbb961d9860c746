"""Collects the one list of certificates and tokens that `cluster certs ls`, the concerns and the metrics share."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import lru_cache

from cryptography import x509
from prometheus_client import Metric
from prometheus_client.core import GaugeMetricFamily

from fairlead.api.v1 import certificates_pb2
from fairlead_controller.api.access import get_caller
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.views.messages import to_timestamp
from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.fleet import FLEET
from fairlead_controller.model.security.credentials import Credential, Renewer, choose_warning_seconds
from fairlead_controller.model.security.credentials import CredentialKind as Kind
from fairlead_controller.model.security.issued_kubeconfig import KubeconfigState
from fairlead_controller.model.security.keys import KeyName
from fairlead_controller.pki.key_rings import read_rings
from fairlead_controller.pki.signing import read_expiry
from fairlead_controller.plan.status.keys.credentials import (
    describe_session,
    list_kubeconfig_credentials,
    list_pool_token_credentials,
    list_user_credentials,
)
from fairlead_controller.plan.status.keys.expiry import CA_WARNING_SECONDS
from fairlead_controller.store.port import Repositories
from fairlead_wire.security.identity import Role


async def load_credentials(deps: ApiDependencies) -> list[Credential]:
    """Return the fleet's credentials, except for those of agents and short-lived join tokens, which are numerous."""
    now = deps.clock.now()
    stored = await deps.store.read(lambda repositories: [*_read_cas(repositories), *_read_users(repositories, now)])
    return [*(item for describe in deps.listener_credentials for item in describe()), *stored]


async def load_credential_messages(deps: ApiDependencies, state: ClusterState) -> list[certificates_pb2.Credential]:
    """Return the credentials of the fleet and of one cluster. Only a fleet admin sees more than the user's own."""
    caller = get_caller()
    now = deps.clock.now()
    credentials = await load_credentials(deps)
    if deps.images.registry:
        credentials.append(Credential(Kind.FLEET_REGISTRY, "", 0, Renewer.CONTROLLER))
    credentials += await _load_join_tokens(deps, now)
    if caller.role is not Role.ADMIN or caller.clusters:
        credentials = [item for item in credentials if item.user == caller.name]
    credentials += _list_agent_certificates(state)
    return [
        certificates_pb2.Credential(
            kind=item.kind,
            name=item.name,
            user=item.user,
            expire_time=to_timestamp(item.expires_at),
            renewed_by=item.renewer,
            state=item.get_state(now),
        )
        for item in sorted(credentials, key=lambda item: [*Kind].index(item.kind))
        if item.cluster in ("", state.cluster.name)
    ]


def collect_credential_metrics(credentials: Iterable[Credential], now: float) -> list[Metric]:
    """Return the metrics of the credentials that can cause a warning."""
    labels = ["kind", "name", "cluster"]
    expiry = GaugeMetricFamily(
        "fairlead_credential_expiration_timestamp_seconds",
        "Unix time at which a long-lived context, kubeconfig, token or other certificate expires.",
        labels=labels,
    )
    expiring = GaugeMetricFamily(
        "fairlead_credential_expiring",
        "1 if the credential expires soon and has not been renewed or replaced, otherwise 0.",
        labels=labels,
    )
    for item in credentials:
        if item.warning_seconds and not item.is_superseded:
            values = [item.kind.value, item.name, item.cluster]
            expiry.add_metric(values, item.expires_at)
            expiring.add_metric(values, item.needs_warning(now))
    return [expiry, expiring]


async def _load_join_tokens(deps: ApiDependencies, now: float) -> list[Credential]:
    """Return the join tokens that are still valid, except those of node pools."""
    return [
        Credential(Kind.JOIN_TOKEN, token.id, token.expires_at, user=token.creator)
        for token in await deps.store.read(lambda repositories: repositories.tokens.all())
        if token.expires_at > now and not (token.revoked_at or token.is_used_up or token.pool)
    ]


def _list_agent_certificates(state: ClusterState) -> list[Credential]:
    """Return the certificates of the agents on a cluster's nodes."""
    members = {claim.node_id for claim in state.fleet.list_claims(state.cluster.name)}
    return [
        Credential(Kind.AGENT, node.name, node.certificate_ends, Renewer.AGENT)
        for node in state.fleet.nodes
        if node.id in members
    ]


def _read_users(repositories: Repositories, now: float) -> Iterator[Credential]:
    users = repositories.users.all()
    for user in users:
        yield from list_user_credentials(user, now)
    records = repositories.kubeconfigs.list_unexpired(now)
    cas = {name: read_rings(repositories, name).get(KeyName.CLUSTER) for name in {item.cluster for item in records}}
    valid = (item for item in records if item.get_state(cas[item.cluster], now) is KubeconfigState.VALID)
    yield from list_kubeconfig_credentials(valid, users)
    tokens = (token for token in repositories.tokens.all() if token.pool and repositories.clusters.get(token.cluster))
    yield from list_pool_token_credentials(tokens, now)
    yield from (describe_session(session) for session in repositories.web_sessions.all() if session.is_valid(now))


def _read_cas(repositories: Repositories) -> Iterator[Credential]:
    if ca := repositories.cas.get(FLEET, FLEET):
        yield Credential(Kind.FLEET_CA, "", read_expiry(ca.certificate), warning_seconds=CA_WARNING_SECONDS)
    bundles = [(Kind.REGISTRY_CA, registry.host, registry.ca_bundle) for registry in repositories.registries.all()]
    if s3 := repositories.s3_settings.get():
        bundles.append((Kind.S3_CA, "", s3.ca_bundle))
    if sso := repositories.sso_settings.get():
        bundles.append((Kind.SSO_CA, "", sso.ca_bundle))
    yield from filter(None, (_describe_bundle(*bundle) for bundle in bundles))


@lru_cache(maxsize=256)
def _describe_bundle(kind: Kind, name: str, bundle: str) -> Credential | None:
    """Describe the last CA of a user's bundle to expire, because a bundle often keeps replaced CAs."""
    try:
        last = max(x509.load_pem_x509_certificates(bundle.encode()), key=lambda ca: ca.not_valid_after_utc)
    except (ValueError, x509.InvalidVersion):
        return None
    expires_at = last.not_valid_after_utc.timestamp()
    warning = choose_warning_seconds(last.not_valid_before_utc.timestamp(), expires_at)
    return Credential(kind, name, expires_at, warning_seconds=warning)
