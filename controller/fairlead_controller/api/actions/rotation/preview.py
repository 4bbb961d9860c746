"""Previews a rotation, and finds everything that depends on the key versions that it drops."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from functools import partial

from fairlead.api.v1 import certificates_pb2
from fairlead_controller.api.actions.live_objects import list_objects
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.resource_names import CLUSTERS, format_resource_name
from fairlead_controller.api.views.phases import convert_phases
from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.rolling_operation import RollingOperation
from fairlead_controller.model.security.keys import KeyName
from fairlead_controller.plan.operations.restore.progress import PENDING, PhaseProgress
from fairlead_controller.plan.status.keys import dependents as sources
from fairlead_controller.plan.status.keys.dependents import Dependent, KubernetesObject, Retirement
from fairlead_controller.plan.status.keys.effects import predict_effects
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import FairleadError

MAX_LISTED_DEPENDENTS = 1000
Group = certificates_pb2.KeyDependentGroup

_KUBECONFIGS = Group(
    kind="kubeconfigs",
    title="Static kubeconfigs that have not expired",
    advice="These stop working. Issue replacements with `fairlead kubeconfig CLUSTER --static` while the rotation is "
    "paused, or after it.",
)
_SNAPSHOTS = Group(
    kind="snapshots",
    title="Snapshots that need the key",
    advice="The controller keeps the key for these snapshots, so they can still be restored. If the key has leaked, "
    "delete them.",
)
_NODES = Group(
    kind="nodes",
    title="Nodes that have not switched",
    advice="The rotation waits for these nodes.",
)
_PODS = Group(
    kind="pods",
    title="Pods that may have read their token or ca.crt only once",
    advice="Restart the pods that call the Kubernetes API and do not reload these files. Do that while the rotation is "
    "paused, or after it.",
)
_TOKEN_SECRETS = Group(
    kind="token-secrets",
    title="Service account token Secrets",
    advice="The last phase updates these. Every system with a copy of `token` or `ca.crt` then needs a new copy.",
)
_UNRECORDED_IN_UNDO = {
    KeyName.CLUSTER: "Certificates from CertificateSigningRequests that the new CA signed stop working too.",
    KeyName.SERVICE_ACCOUNT: "Tokens from `kubectl create token` that the new key signed stop working too.",
}
_UNRECORDED = {
    KeyName.CLUSTER: "Kubeconfigs from older Fairlead versions, other copies of the CA certificate, and certificates "
    "from CertificateSigningRequests are not recorded. They stop working too.",
    KeyName.SERVICE_ACCOUNT: "Tokens from `kubectl create token` are not recorded. They stop working too.",
    KeyName.ETCD: "Clients that use a copy of a node's etcd certificate, such as monitoring, are not recorded. They "
    "need a new copy.",
    KeyName.FRONT_PROXY: "Extension API servers that use their own copy of the front-proxy CA are not recorded. They "
    "need a new copy.",
}


async def find_dependents(
    deps: ApiDependencies, state: ClusterState, rolling: RollingOperation
) -> certificates_pb2.KeyDependents:
    """Return the dependents of the versions that `rolling` drops. The operation need not be stored yet.

    A source that cannot be checked has a group with an error.
    """
    retirement = sources.plan_retirement(state, rolling)
    cluster = state.cluster.name
    groups = await deps.store.read(partial(_read_records, cluster=cluster, retirement=retirement, now=deps.clock.now()))
    if rolling == state.cluster.rolling:
        groups.append(_fill_group(_NODES, sources.list_unswitched_nodes(state, rolling)))
    if retirement.affects_tokens:
        groups += await _query_cluster(deps, cluster, retirement)
    unrecorded = _UNRECORDED_IN_UNDO if retirement.is_undo else _UNRECORDED
    warnings = filter(None, map(unrecorded.get, retirement.key_ids))
    return certificates_pb2.KeyDependents(
        keys=list(retirement.key_ids), groups=groups, warnings=warnings, undoing=retirement.is_undo
    )


def _read_records(repositories: Repositories, cluster: str, retirement: Retirement, now: float) -> list[Group]:
    groups: list[Group] = []
    if KeyName.CLUSTER in retirement.key_ids:
        unexpired = repositories.kubeconfigs.list_unexpired(now, cluster)
        groups.append(_fill_group(_KUBECONFIGS, sources.list_kubeconfigs(unexpired, retirement)))
    if KeyName.ENCRYPTION in retirement.key_ids:
        groups.append(_fill_group(_SNAPSHOTS, sources.list_snapshots(repositories.snapshots.all(cluster), retirement)))
    return groups


async def _query_cluster(deps: ApiDependencies, cluster: str, retirement: Retirement) -> Sequence[Group]:
    async def query(
        template: Group, resource: str, select: Callable[[Iterable[KubernetesObject]], Iterable[Dependent]]
    ) -> Group:
        try:
            return _fill_group(template, select(await list_objects(deps, cluster, resource)))
        except FairleadError as error:
            return Group(kind=template.kind, title=template.title, advice=template.advice, error=error.message)

    return await asyncio.gather(
        query(_PODS, "pods", partial(sources.list_stale_pods, retirement=retirement)),
        query(_TOKEN_SECRETS, "tokensecrets", sources.list_token_secrets),
    )


def _fill_group(template: Group, dependents: Iterable[Dependent]) -> Group:
    entries = [certificates_pb2.KeyDependent(name=item.name, detail=item.detail) for item in dependents]
    group = Group(count=len(entries), dependents=entries[:MAX_LISTED_DEPENDENTS])
    group.MergeFrom(template)
    return group


async def build_rotation_preview(
    deps: ApiDependencies, state: ClusterState, candidate: RollingOperation
) -> certificates_pb2.RotationPreview:
    """Return the preview of `candidate`, which starts a rotation or undoes the cluster's current one."""
    effects = predict_effects(state, candidate)
    return certificates_pb2.RotationPreview(
        cluster=format_resource_name(CLUSTERS, state.cluster.name),
        keys=candidate.rotation.keys,
        phases=convert_phases(
            PhaseProgress(phase.name, phase.title, PENDING, "", phase.can_roll_back) for phase in effects.phases
        ),
        restarts=[
            certificates_pb2.ComponentRestart(component=restart.component, nodes=restart.nodes, times=restart.times)
            for restart in effects.restarts
        ],
        certificates=effects.certificates,
        outage=effects.has_outage,
        dependents=await find_dependents(deps, state, candidate),
        restarted_addons=effects.addons,
        ingress_outage=effects.has_ingress_outage,
    )
