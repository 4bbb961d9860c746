"""Detects that this node's etcd member has left the cluster without the agent being notified.

After a restore without the node, its member could form a second etcd cluster with other lost members. After a
replacement, its API server could still use the other members. The evidence comes from the etcd peers. Their peer ports
report the cluster ID and members without quorum, and their certificates prove that they belong to the same cluster.

A former member may have become a worker, so only its control plane stops, unless its Node was deleted too. An
unhealthy member is checked even during a session, because the server may have returned with an outdated controller.

The peers of a quorum that omits the member are its witnesses. They can be behind, or be restored again, so the member
is released as soon as a witness lists it.
"""

from __future__ import annotations

import asyncio
import json
import re
import ssl
from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import closing
from dataclasses import dataclass
from itertools import chain, repeat
from urllib.parse import urlsplit

import urllib3

from fairlead_agent.components.http_pools import Endpoint, HttpPools, MissingFile
from fairlead_agent.config import ETCD_CA, ETCD_CERTIFICATE
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.machine.restore.stopping import ETCD
from fairlead_agent.machine.view import View
from fairlead_agent.runtime.port import ContainerStatus
from fairlead_wire.kubernetes.object_fields import get_list
from fairlead_wire.protocol.assignment import Assignment

STARTUP_INTERVAL_SECONDS, STARTUP_CHECKS, INTERVAL_SECONDS = 1.0, 60, 15.0
"""Checks are frequent after the agent starts. The first interval is the time that the controller has to respond."""
_TIMEOUT_SECONDS = 2.0
_PEER_URL_FLAG = "--initial-advertise-peer-urls="
_PROXY_CONFIG_SUFFIX = "/api-proxy/haproxy.cfg"
_PROXY_SERVER = re.compile(r"^ +server \S+ (\S+):6443\b", re.MULTILINE)


@dataclass(frozen=True)
class PeerInfo:
    """The cluster ID that an etcd member reports, and the peer URLs in its member list."""

    cluster_id: str
    voters: tuple[str, ...] = ()
    learners: tuple[str, ...] = ()

    def has_member(self, url: str) -> bool:
        """Return whether a voter or learner has this peer URL."""
        return url in (*self.voters, *self.learners)


class FormerMemberMonitor:
    """Checks periodically whether this node still belongs to the control plane.

    `query` returns what the member with a peer URL reports, or None. The other callbacks receive the evidence.
    `report_former_member` also receives the witnesses, if any. `report_membership` withdraws their evidence.
    """

    def __init__(
        self,
        get_view: Callable[[], View],
        query: Callable[[str], Awaitable[PeerInfo | None]],
        report_former_member: Callable[[str, tuple[str, ...]], None],
        report_removal: Callable[[str], None],
        report_membership: Callable[[], None],
    ) -> None:
        self._get_view, self._query = get_view, query
        self._report_former_member, self._report_removal = report_former_member, report_removal
        self._report_membership = report_membership

    async def run(self) -> None:
        """Check until canceled."""
        for seconds in chain(repeat(STARTUP_INTERVAL_SECONDS, STARTUP_CHECKS), repeat(INTERVAL_SECONDS)):
            await asyncio.sleep(seconds)
            await self.check()

    async def check(self) -> None:
        """Report the evidence that this node's etcd member, or the whole node, has left the cluster."""
        view = self._get_view()
        local_url = _find_local_url(view.assignment)
        if not local_url or (view.online and _has_healthy_member(view)):
            return
        rechecked = await self._query_all(view.persistent.witnesses)
        if self._get_view().assignment is not view.assignment:
            return
        if any(peer and peer.has_member(local_url) for peer in rechecked.values()):
            self._report_membership()
            return
        if _is_node_newly_deleted(view):
            self._report_removal("This node's etcd member and Node object were deleted from the cluster.")
        if view.is_stopped(ETCD):
            return
        responses = await self._query_members(view.assignment, local_url)
        witnesses = _find_witnesses(local_url, responses)
        evidence = _find_evidence(view, responses, witnesses)
        if evidence and self._get_view().assignment is view.assignment:
            self._report_former_member(evidence, witnesses)

    async def _query_members(self, assignment: Assignment, local_url: str) -> dict[str, PeerInfo | None]:
        """Query the members that the assignment knows, and then the further voters that those members list."""
        responses = await self._query_all({local_url, *_list_peer_urls(assignment, local_url)})
        listed = {url for peer in responses.values() if peer for url in peer.voters}
        return responses | await self._query_all(listed - responses.keys())

    async def _query_all(self, urls: Collection[str]) -> dict[str, PeerInfo | None]:
        ordered = sorted(urls)
        return dict(zip(ordered, await asyncio.gather(*map(self._query, ordered)), strict=True))


def _is_node_newly_deleted(view: View) -> bool:
    """Return whether the Node of a former member was deleted, and that is not recorded yet."""
    # A Node's pod CIDR is immutable, so a Node without one was deleted, and perhaps registered again.
    is_node_deleted = view.node is not None and not view.node.has_pod_cidr
    return is_node_deleted and bool(view.persistent.former_member) and not view.persistent.removed


def _find_evidence(view: View, responses: Mapping[str, PeerInfo | None], witnesses: Collection[str]) -> str:
    """Return why the local member must stop, or "" if it may keep running."""
    local_url = _find_local_url(view.assignment)
    local = responses[local_url]
    peers = {url: peer for url, peer in responses.items() if peer is not None and url != local_url}
    if restore := _describe_restore(local, peers):
        return restore
    if witnesses:
        return f"This node is no longer in the etcd member list of {', '.join(witnesses)}."
    if _may_need_vote(view.assignment, local, peers):
        return ""
    return view.persistent.removed


def _has_healthy_member(view: View) -> bool:
    container = view.get_current_container(ETCD)
    if container is None or container.status is not ContainerStatus.RUNNING:
        return False
    return container.id in view.health and view.health[container.id].healthy


def _find_local_url(assignment: Assignment) -> str:
    """Return the peer URL of this node's etcd member, or "" if the node has no member."""
    task = assignment.find_task(ETCD)
    flags = task.args if task is not None else ()
    return next((flag.removeprefix(_PEER_URL_FLAG) for flag in flags if flag.startswith(_PEER_URL_FLAG)), "")


def _list_peer_urls(assignment: Assignment, local_url: str) -> list[str]:
    """Return the etcd peer URLs of the control plane nodes in the API proxy's configuration.

    A removed member exits instead of listing its peers, and `--initial-cluster` omits the members that joined later.
    """
    config = next((file.content for file in assignment.files if file.path.endswith(_PROXY_CONFIG_SUFFIX)), b"")
    return [f"https://{host}:{urlsplit(local_url).port}" for host in _PROXY_SERVER.findall(config.decode())]


def _may_need_vote(assignment: Assignment, local: PeerInfo | None, peers: Mapping[str, PeerInfo]) -> bool:
    """Return whether another member may still need the local member for its quorum.

    One of two members cannot remove the other without its vote. If that peer does not respond, the local member keeps
    running, which is harmless because it has no quorum either.
    """
    local_url = _find_local_url(assignment)
    if peers:
        return any(local_url in peer.voters for peer in peers.values())
    voters = local.voters if local is not None else _list_peer_urls(assignment, local_url)
    return len(voters) == 2 and local_url in voters


def _describe_restore(local: PeerInfo | None, peers: Mapping[str, PeerInfo]) -> str:
    """Return which of the local member's peers belongs to another etcd cluster, or ""."""
    for url, peer in peers.items():
        if local is not None and url in local.voters and peer.cluster_id != local.cluster_id:
            return (
                f"The etcd member at {url} has cluster ID {peer.cluster_id}, but this node's member has "
                f"{local.cluster_id}, so the cluster was restored without this node."
            )
    return ""


def _find_witnesses(local_url: str, responses: Mapping[str, PeerInfo | None]) -> tuple[str, ...]:
    """Return the URLs of a quorum that omits the local member, unless another quorum lists the member."""
    local = responses[local_url]
    if local is not None and not local.has_member(local_url):
        return ()  # a member whose address has changed is still listed under its old URL, even in its own list
    witnesses: tuple[str, ...] = ()
    for peer in filter(None, responses.values()):
        agreeing = tuple(url for url in peer.voters if responses.get(url) == peer)
        if len(agreeing) <= len(peer.voters) // 2:
            continue
        if peer.has_member(local_url):
            return ()
        witnesses = agreeing
    return witnesses


async def query_peer(paths: HostPaths, url: str) -> PeerInfo | None:
    """Return the cluster ID and members that an etcd peer port reports, or None without a valid response."""
    return await asyncio.to_thread(_query_peer_blocking, paths, url)


def _query_peer_blocking(paths: HostPaths, url: str) -> PeerInfo | None:
    """Request the member list from an etcd peer port on the current thread."""
    try:
        address = urlsplit(url)
        endpoint = Endpoint(address.hostname or "", address.port or 0, ca=ETCD_CA, certificate=ETCD_CERTIFICATE)
        with closing(HttpPools(paths)) as pools:
            response = pools.get_pool(endpoint).request("GET", "/members", timeout=_TIMEOUT_SECONDS, redirect=False)
        members = json.loads(response.data)
    except (MissingFile, urllib3.exceptions.HTTPError, ssl.SSLError, OSError, ValueError):
        return None
    cluster_id = response.headers.get("X-Etcd-Cluster-ID", "")
    is_member_list = isinstance(members, list) and all(get_list(item, "peerURLs") for item in members)
    if response.status != 200 or cluster_id in ("", "0") or not is_member_list:
        return None
    voters = tuple(item["peerURLs"][0] for item in members if not item.get("isLearner"))
    return PeerInfo(cluster_id, voters, tuple(item["peerURLs"][0] for item in members if item.get("isLearner")))
