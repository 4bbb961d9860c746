"""Adds and removes etcd members one at a time, and transfers leadership, through the API of this node's member.

A new member first copies the data as a non-voting learner. Each step is derived from the current member list, so any
control plane node can repeat it after any interruption.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Sequence
from typing import Any

from fairlead_agent.components.http_calls import HttpCalls
from fairlead_agent.components.http_pools import Endpoint
from fairlead_agent.effects import ApplyResult, HostFailure
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.http_client import extract_error_message
from fairlead_wire.protocol.assignment import ObjectSpec
from fairlead_wire.protocol.etcd_members import Member, MembershipChange, decode_change, encode_members

MEMBER_API_PATH = "/v3/cluster/member"
MAINTENANCE_API_PATH = "/v3/maintenance"
THREADS = 1
TRANSFER_TIMEOUT_SECONDS = 3.0
"""etcd abandons a transfer to a failed member after an election timeout, but leaves the request open."""
_log = logging.getLogger(__name__)


class EtcdMembershipClient:
    """Applies membership changes to the cluster's etcd.

    `certificate` and `ca` are host paths. The key is next to the certificate.
    """

    def __init__(
        self,
        certificate: str,
        ca: str,
        host: str = "127.0.0.1",
        port: int = 2379,
        paths: HostPaths | None = None,
    ) -> None:
        endpoint = Endpoint(host, port, ca=ca, certificate=certificate)
        self._calls = HttpCalls(endpoint, paths, "etcd-members", THREADS)
        self._transfers = HttpCalls(endpoint, paths, "etcd-leader", THREADS, TRANSFER_TIMEOUT_SECONDS)

    async def apply(self, spec: ObjectSpec) -> ApplyResult:
        """Take the next step toward the requested membership change, and report the resulting members."""
        change = decode_change(spec)
        try:
            members = await self.list_members()
            if step := choose_next_call(members, change):
                call, content = step
                await self._call_api(call, content)
                members = await self.list_members()
        except HostFailure as failure:
            return ApplyResult(False, True, f"{failure} (will retry)")
        blocker = describe_pending_change(members, change)
        return ApplyResult(not blocker, bool(blocker), blocker, encode_members(members))

    async def transfer_leadership(self) -> None:
        """If this node's member is the leader, let another voter lead. A failure is only logged.

        The loss of the leader stalls all writes until the next election, and drops those in progress.
        The voters are tried in ID order, starting after this member, so that repeated transfers reach each of them.
        """
        try:
            status = await self._call_api("status", {}, MAINTENANCE_API_PATH)
        except HostFailure:
            return  # a worker, or a member that is down
        own_id = int(status["header"]["member_id"])
        if int(status.get("leader", 0)) != own_id:
            return
        try:
            voter_ids = {int(member.id, 16) for member in await self.list_members() if member.is_voter}
        except HostFailure as failure:
            _log.warning("etcd remains the leader: %s", failure)
            return
        for target in sorted(voter_ids - {own_id}, key=lambda voter_id: (voter_id < own_id, voter_id)):
            try:
                await self._call_api(
                    "transfer-leadership", {"targetID": str(target)}, MAINTENANCE_API_PATH, self._transfers
                )
            except HostFailure as failure:
                _log.warning("etcd member %x did not become the leader: %s", target, failure)
            else:
                _log.info("transferred the leadership of etcd to member %x", target)
                return

    def close(self) -> None:
        """Stop the HTTP clients' threads and close their connections."""
        self._calls.close()
        self._transfers.close()

    async def list_members(self) -> tuple[Member, ...]:
        """Return the current members. Raises `HostFailure`, for example without quorum."""
        response = await self._call_api("list", {"linearizable": True})
        return tuple(parse_member(entry) for entry in response.get("members", ()))

    async def _call_api(
        self, call: str, content: dict[str, Any], path: str = MEMBER_API_PATH, calls: HttpCalls | None = None
    ) -> dict[str, Any]:
        """Call a method of etcd's API and return the response. Raises `HostFailure` with etcd's message."""
        body = json.dumps(content).encode()
        status, text = await (calls or self._calls).request("POST", f"{path}/{call}", body, "application/json")
        if status == 200:
            response: dict[str, Any] = json.loads(text)
            return response
        reason = extract_error_message(text).removeprefix("etcdserver: ") if status else text
        raise HostFailure(f"cannot {_CALL_DESCRIPTIONS[call]}: {reason}")


_CALL_DESCRIPTIONS = {
    "list": "list the etcd members",
    "add": "add the etcd member",
    "promote": "promote the etcd learner to a voting member",
    "remove": "remove the etcd member",
    "status": "read the status of etcd",
    "transfer-leadership": "transfer the leadership of etcd",
}


def parse_member(entry: dict[str, Any]) -> Member:
    """Convert a member from etcd's JSON, in which 64-bit numbers are strings."""
    peers: Sequence[str] = entry.get("peerURLs") or ("",)
    return Member(f"{int(entry['ID']):x}", peers[0], entry.get("name", ""), bool(entry.get("isLearner")))


def choose_next_call(members: Sequence[Member], change: MembershipChange) -> tuple[str, dict[str, Any]] | None:
    """Return the name and body of the next etcd call for a membership change, or None if there is none to make now."""
    if any(member.id == change.leave for member in members):
        return "remove", {"ID": str(int(change.leave, 16))}
    if not change.join:
        return None
    joining = _find_member_by_peer_url(members, change.join)
    if joining is None:
        return "add", {"peerURLs": [change.join], "isLearner": True}
    return ("promote", {"ID": str(int(joining.id, 16))}) if joining.learner and joining.name else None


def describe_pending_change(members: Sequence[Member], change: MembershipChange) -> str:
    """Return why a membership change is incomplete, or "" if it is complete."""
    joining = _find_member_by_peer_url(members, change.join)
    if not change.join or (joining is not None and joining.is_voter):
        return ""
    return f"waiting for the new etcd member at {change.join} to start, sync its data and become a voting member"


def _find_member_by_peer_url(members: Sequence[Member], peer: str) -> Member | None:
    return next((member for member in members if member.peer == peer), None)
