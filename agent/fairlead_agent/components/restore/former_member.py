"""Detects that the cluster was restored without this node while the node could not reach the controller.

The node's etcd member then belongs to the old etcd cluster, and could form a second cluster with other lost members.
A connected agent learns this from the controller. A disconnected one compares cluster IDs with its etcd peers. Their
peer ports report the ID without quorum, and their certificates prove that they belong to the same Kubernetes cluster.
"""

from __future__ import annotations

import asyncio
import json
import ssl
from collections.abc import Awaitable, Callable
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

STARTUP_INTERVAL_SECONDS, STARTUP_CHECKS, INTERVAL_SECONDS = 2.0, 30, 15.0
"""Checks are frequent after the agent starts. The first interval is the time that the controller has to respond."""
_TIMEOUT_SECONDS = 2.0
_PEER_URL_FLAG = "--initial-advertise-peer-urls="


@dataclass(frozen=True)
class PeerInfo:
    """The cluster ID that an etcd member reports, and the peer URLs of the voting members in its member list."""

    cluster_id: str
    voters: tuple[str, ...] = ()


class FormerMemberMonitor:
    """Checks periodically, while the controller is unreachable, whether an etcd peer belongs to another etcd cluster.

    `query` returns what the member with a peer URL reports, or None. `report` receives the explanation of a finding.
    """

    def __init__(
        self,
        get_view: Callable[[], View],
        query: Callable[[str], Awaitable[PeerInfo | None]],
        report: Callable[[str], None],
    ) -> None:
        self._get_view, self._query, self._report = get_view, query, report

    async def run(self) -> None:
        """Check until canceled."""
        for seconds in chain(repeat(STARTUP_INTERVAL_SECONDS, STARTUP_CHECKS), repeat(INTERVAL_SECONDS)):
            await asyncio.sleep(seconds)
            await self.check()

    async def check(self) -> None:
        """Compare the cluster ID of this node's etcd member with that of each peer, and report a difference."""
        view = self._get_view()
        task = view.assignment.find_task(ETCD)
        if view.online or task is None or view.is_stopped(ETCD):
            return
        local_url = next(
            (flag.removeprefix(_PEER_URL_FLAG) for flag in task.args if flag.startswith(_PEER_URL_FLAG)), ""
        )
        local = await self._query(local_url) if local_url else None
        if local is None:
            return
        urls = [url for url in local.voters if url != local_url]
        for url, peer in zip(urls, await asyncio.gather(*map(self._query, urls)), strict=True):
            if peer is not None and peer.cluster_id != local.cluster_id:
                self._report(
                    f"The etcd member at {url} has cluster ID {peer.cluster_id}, but this node's member has "
                    f"{local.cluster_id}, so the cluster was restored without this node."
                )
                return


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
        cluster_id = response.headers.get("X-Etcd-Cluster-ID", "")
        if response.status != 200 or cluster_id in ("", "0"):
            return None
        members = json.loads(response.data)
        return PeerInfo(cluster_id, tuple(item["peerURLs"][0] for item in members if not item.get("isLearner")))
    except (MissingFile, urllib3.exceptions.HTTPError, ssl.SSLError, OSError, ValueError, LookupError, TypeError):
        return None
