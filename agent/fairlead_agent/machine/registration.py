"""Decides when the kubelet and flannel need a restart to register with their Node object again.

Both register only at startup: the kubelet creates the Node, and flannel annotates it. The agent remembers the uid of
the Node that each process registered with. A restart clears that uid, so a process that cannot register is left alone
and its start timeout still applies.

A Node can be deleted before the agent has seen flannel's annotations on it, for example during an etcd restore. flannel
is ready only after it has annotated a Node, so a ready flannel without annotations has lost its Node too. This takes
two probes to establish, because the first one may have read the Node just before flannel annotated it.

A flannel that is still starting when its Node is deleted keeps sending its annotations. They can reach the next Node
before that Node has a pod CIDR, and the other nodes' flannel then ignores the node permanently. Such a flannel is
restarted together with the kubelet, because a new process annotates only a Node that has a pod CIDR.
"""

from __future__ import annotations

from dataclasses import replace

from fairlead_agent.machine.outcomes import NodeStatus
from fairlead_agent.machine.view import ContainerHealth, View
from fairlead_agent.runtime.port import Container, ContainerStatus

KUBELET = "kubelet"
FLANNEL = "flannel"
# Placeholders for the uid of a ready flannel, after one and after two probes that found no annotations.
_UNCONFIRMED_UID = "(unconfirmed)"
_DELETED_UID = "(deleted)"


def record_node_status(view: View, node: NodeStatus) -> View:
    """Store the Node status from the kubelet's probe, and the Node UID that the kubelet and flannel registered with."""
    registered = {
        container.id: replace(health, node_uid=uid)
        for component in (KUBELET, FLANNEL)
        if (container := view.get_current_container(component)) is not None
        and (health := view.health.get(container.id)) is not None
        and (uid := _infer_node_uid(health, node, component)) != health.node_uid
    }
    if node == view.node and not registered:
        return view
    was_deleted = view.node is not None and bool(view.node.uid) and not node.uid
    view = replace(view, node=node, health={**view.health, **registered})
    return _interrupt_flannel_start(view) if was_deleted else view


def _interrupt_flannel_start(view: View) -> View:
    """Request a restart of flannel if it is not ready, and so may still be trying to annotate the deleted Node."""
    container = view.get_current_container(FLANNEL)
    health = view.health.get(container.id) if container else None
    if container is None or health is None or health.healthy or view.is_leaving:
        return view
    return replace(view, health={**view.health, container.id: replace(health, needs_restart=True)})


def has_lost_registration(view: View, container: Container) -> bool:
    """Return whether the container has to be restarted because its Node was deleted, recreated or overwritten."""
    node = view.node
    health = view.health.get(container.id)
    if container.component not in (KUBELET, FLANNEL) or container.status is not ContainerStatus.RUNNING:
        return False
    if node is None or health is None or not _is_confirmed_member(view):
        return False
    if container.component == FLANNEL and not node.has_pod_cidr:
        return False  # flannel would exit, and Docker waits longer before each restart
    uid = _find_registered_uid(node, container.component)
    # A process that is older than this agent may have registered with a Node that the agent never saw.
    return uid != health.node_uid if _has_registered(health) else health.adopted and not uid


def _has_registered(health: ContainerHealth) -> bool:
    return health.node_uid not in ("", _UNCONFIRMED_UID)


def _infer_node_uid(health: ContainerHealth, node: NodeStatus, component: str) -> str:
    """Return the UID of the Node that a process has registered with, a placeholder, or "" if it is still starting."""
    if _has_registered(health):
        return health.node_uid
    if uid := _find_registered_uid(node, component):
        return uid
    if component == FLANNEL and health.healthy:
        return _DELETED_UID if health.node_uid else _UNCONFIRMED_UID
    return ""


def _find_registered_uid(node: NodeStatus, component: str) -> str:
    """Return the Node's UID if the kubelet or flannel (`component`) has registered with it, or "" otherwise."""
    return node.uid if component == KUBELET or node.has_flannel_lease else ""


def _is_confirmed_member(view: View) -> bool:
    """Return whether the controller has confirmed that this node still belongs to its cluster.

    Only the controller knows whether the Node was deleted on purpose, for example by `fairlead node forget`.
    """
    is_current = view.online and view.assignment.revision >= view.announced_revision
    return is_current and not view.is_leaving and view.assignment.find_task(KUBELET) is not None
