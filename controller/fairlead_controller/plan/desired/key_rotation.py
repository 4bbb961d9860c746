"""The parts of a cluster's desired state that follow the versions of its keys.

A stamp is a digest of key IDs. It is empty while a cluster has only its original keys, so that nothing changes until
the first rotation. A changed stamp restarts a component that reads its keys only at startup. No component reports a
reload, so only a restart proves that the component has the new keys.

A renewal needs no restart, because all components reread their certificates. A suffix of the serial number proves a
renewal without a clock. Old and new CAs cannot cross-sign, because their path length is 0.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any

from fairlead_controller.model.cluster_state import Cluster, ClusterPki
from fairlead_controller.model.security.keys import KeyName
from fairlead_controller.plan import catalog
from fairlead_controller.plan.catalog import APISERVER, CONTROLLER_MANAGER, ETCD, KUBELET
from fairlead_controller.plan.desired.certificates import APISERVER_SERVING
from fairlead_controller.plan.k8s_objects import Document
from fairlead_controller.plan.rolling_tables import get_phase
from fairlead_wire.protocol.actions import Action, ActionKind
from fairlead_wire.protocol.assignment import CertificateSpec, ObjectSpec
from fairlead_wire.protocol.facts import Capability, Facts
from fairlead_wire.protocol.object_targets import PatchedObject
from fairlead_wire.protocol.task import TaskSpec, Variable, compute_digest, to_canonical_json

STAMP_VARIABLE = "FAIRLEAD_KEY_VERSIONS"
STAMP_ANNOTATION = "fairlead.dev/key-versions"
_AUTHENTICATION_CONFIG_MAP = "extension-apiserver-authentication"
_REWRITES = {KeyName.ENCRYPTION: ActionKind.REWRITE_SECRETS, KeyName.SERVICE_ACCOUNT: ActionKind.RENEW_TOKEN_SECRETS}


@dataclass(frozen=True)
class _Readers:
    """The components that must reload a key when its `trusted` versions change, and when its `active` version does."""

    trusted: tuple[str, ...]
    active: tuple[str, ...]


_API_CLIENTS = (catalog.SCHEDULER, KUBELET, catalog.KUBE_PROXY, catalog.FLANNEL, catalog.COREDNS)
_READERS: Mapping[KeyName, _Readers] = {
    # Clients restart once. They have both CAs by then, because the API server's certificate changes later.
    KeyName.CLUSTER: _Readers(
        trusted=(APISERVER, CONTROLLER_MANAGER, catalog.API_PROXY),
        active=(APISERVER, CONTROLLER_MANAGER, catalog.API_PROXY, *_API_CLIENTS, catalog.NETWORK_POLICIES),
    ),
    KeyName.FRONT_PROXY: _Readers(trusted=(APISERVER,), active=(APISERVER,)),
    # etcd and its clients read their own certificates for each connection.
    KeyName.ETCD: _Readers(trusted=(ETCD, APISERVER), active=()),
    # A kubelet requests new tokens for all its pods when it starts.
    KeyName.SERVICE_ACCOUNT: _Readers(trusted=(APISERVER,), active=(APISERVER, CONTROLLER_MANAGER, KUBELET)),
    KeyName.ENCRYPTION: _Readers(trusted=(APISERVER,), active=(APISERVER,)),
}


def compute_stamp(pki: ClusterPki, component: str, is_undo: bool = False) -> str:
    """Return the stamp of the key versions that a component reads at startup.

    An undo also restarts the components that the rotation had not restarted yet. They may already have reloaded a
    certificate, or requested a token, from the new version.
    """
    parts: list[str] = []
    for name, ring in sorted(pki.rings.items()):
        if component in _READERS[name].trusted and ring.trusted[1:]:
            parts += sorted(f"trusted {version.id}" for version in ring.trusted)
        elif component in _READERS[name].trusted and ring.active.id != ring.original.id:
            parts.append(f"trusted {ring.active.id}")
        if component in _READERS[name].active and ring.active.id != ring.original.id:
            parts.append(f"active {ring.active.id}")
        if component in _READERS[name].active and is_undo and ring.next is not None:
            parts.append(f"undone {ring.next.id}")
    return _digest(parts)


def stamp_task(task: TaskSpec, pki: ClusterPki, is_undo: bool = False) -> TaskSpec:
    """Return a task that is replaced when its keys change. api-proxy is reloaded through its configuration instead."""
    stamp = compute_stamp(pki, task.component, is_undo) if task.component != catalog.API_PROXY else ""
    return replace(task, env=(*task.env, Variable(STAMP_VARIABLE, stamp))) if stamp else task


def stamp_workload(document: Document, pki: ClusterPki) -> Document:
    """Return an add-on's Deployment or DaemonSet with pods that are replaced once when the cluster CA changes."""
    ring = pki.rings.get(KeyName.CLUSTER)
    if ring is None or ring.active.id == ring.original.id or document["kind"] not in ("Deployment", "DaemonSet"):
        return document
    spec: Any = document["spec"]
    metadata = spec["template"].get("metadata", {})
    annotations = {**metadata.get("annotations", {}), STAMP_ANNOTATION: _digest([ring.active.id])}
    template = {**spec["template"], "metadata": {**metadata, "annotations": annotations}}
    return {**document, "spec": {**spec, "template": template}}


def assign_issuer(spec: CertificateSpec, cluster: Cluster, pki: ClusterPki, facts: Facts) -> CertificateSpec:
    """Return a certificate spec with the CA version that must sign it, and with the proof that a renewal requires.

    The API server's serving certificate changes last, so that old kubeconfigs work until the rotation is approved.
    A renewal has no new CA to check for, so it marks the serial numbers. Older agents can only check the issue time.
    """
    issuer = pki.issuers.get(spec.authority, "")
    rolling = cluster.rolling
    if rolling is None:
        return replace(spec, issuer=issuer) if issuer else spec
    ring = pki.rings.get(KeyName.CLUSTER)
    if spec.path == APISERVER_SERVING and ring and ring.previous and get_phase(rolling).holds_serving_certificate:
        issuer = ring.previous.id
    if rolling.rotation.min_not_before and Capability.SERIAL_NUMBERS in facts.capabilities:
        return replace(spec, issuer=issuer, serial_suffix=_digest([rolling.id]))
    return replace(spec, issuer=issuer, min_not_before=rolling.rotation.min_not_before)


def build_trust_patches(cluster: Cluster, pki: ClusterPki) -> tuple[ObjectSpec, ...]:
    """Build the patch that removes old CAs from the ConfigMap that metrics-server and other extensions trust.

    API servers only add CAs to that ConfigMap, and a restore can bring old ones back. The annotation changes with the
    phase, so that the patch is applied again after the last API server has dropped the old CA.
    """
    keys = {"client-ca-file": KeyName.CLUSTER, "requestheader-client-ca-file": KeyName.FRONT_PROXY}
    rings = {key: pki.rings[name] for key, name in keys.items() if name in pki.rings}
    data = {key: ring.bundle.decode() for key, ring in rings.items() if ring.first is not None}
    if not data:
        return ()
    phase = cluster.rolling.phase if cluster.rolling and cluster.rolling.rotation.keys else ""
    manifest = {"metadata": {"annotations": {STAMP_ANNOTATION: _digest([phase, *data.values()])}}, "data": data}
    name = PatchedObject(f"configmap/kube-system/{_AUTHENTICATION_CONFIG_MAP}").name
    path = f"/api/v1/namespaces/kube-system/configmaps/{_AUTHENTICATION_CONFIG_MAP}"
    return (ObjectSpec.from_manifest(name, path, to_canonical_json(manifest)),)


def build_rewrite_actions(cluster: Cluster, pki: ClusterPki) -> tuple[Action, ...]:
    """Build the actions with which one control plane node rewrites the Secrets that depend on the rotated keys."""
    rolling = cluster.rolling
    name = get_phase(rolling).rewrites if rolling else None
    if rolling is None or name is None or name not in rolling.rotation.keys:
        return ()
    # The time makes an agent repeat the action if the phase is resumed or entered again.
    attempt = f"{rolling.id}/{rolling.phase}/{rolling.phase_started_at}"
    return (Action(_REWRITES[name], attempt, key_id=pki.rings[name].active.id),)


def _digest(parts: Iterable[str]) -> str:
    text = "\n".join(parts)
    return compute_digest(text.encode())[:16] if text else ""
