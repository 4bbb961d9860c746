"""Simulates etcd cluster membership, with the real rules for adding, removing, promoting and starting members."""

from __future__ import annotations

from collections.abc import Set
from dataclasses import replace

from fairlead_agent.components.etcd_members import choose_next_call, describe_pending_change
from fairlead_agent.effects import ApplyResult
from fairlead_wire.protocol.assignment import ObjectSpec
from fairlead_wire.protocol.etcd_members import Member, decode_change, encode_members
from fairlead_wire.protocol.task import TaskSpec

BOOTSTRAPPED = "member 1f has already been bootstrapped"
OUT_OF_RANGE = "tocommit(5) is out of range [lastIndex(0)]. Was the raft log corrupted, truncated, or lost?"


class FakeEtcd:
    """A simulated etcd cluster. `members` is keyed by peer URL. The caller tracks the data directories."""

    def __init__(self) -> None:
        self.members: dict[str, Member] = {}
        self._founders: set[str] = set()
        self._token = ""
        self._started_ids: set[str] = set()
        self._last_id = 0xF

    def start(self, task: TaskSpec, has_data: bool) -> str:
        """Start the member of this task. Return the startup error, or "" on success."""
        flags = dict(arg.lstrip("-").split("=", 1) for arg in task.args if "=" in arg)
        name, peer = flags["name"], flags["initial-advertise-peer-urls"]
        initial_cluster = dict(entry.split("=", 1) for entry in flags["initial-cluster"].split(","))
        is_new_cluster = flags["initial-cluster-state"] == "new"
        founding = set(initial_cluster.values()), flags["initial-cluster-token"]
        # A founding member that was removed before its first start learns that from its peers and creates no cluster.
        has_founding_peers = founding == (self._founders, self._token) and bool(self._founders & set(self.members))
        if not has_data and is_new_cluster and peer not in self.members and not has_founding_peers:
            self.members = {url: Member(self._allocate_id(), url) for url in initial_cluster.values()}
            self._founders, self._token = founding
        member = self.members.get(peer)
        if member is None:
            return "the member has been permanently removed from the cluster"
        if has_data:
            return ""
        if member.id in self._started_ids:
            return BOOTSTRAPPED if is_new_cluster else OUT_OF_RANGE
        # A founding member that starts late learns later membership changes from the log.
        if set(initial_cluster.values()) != (self._founders if is_new_cluster else set(self.members)):
            return "error validating peerURLs: member count is unequal"
        self._started_ids.add(member.id)
        self.members[peer] = replace(member, name=name)
        return ""

    def restore(self, initial_cluster: str) -> None:
        """Replace all members with those of a restored snapshot."""
        peers = dict(entry.split("=", 1) for entry in initial_cluster.split(","))
        self.members = {url: Member(self._allocate_id(), url, name) for name, url in peers.items()}
        self._started_ids |= {member.id for member in self.members.values()}

    def apply(self, spec: ObjectSpec, running_peers: Set[str]) -> ApplyResult:
        """Apply a membership change as an agent does. `running_peers` contains the URLs of the running members."""
        change = decode_change(spec)
        voters = [peer for peer, member in self.members.items() if member.is_voter]
        if 2 * len([peer for peer in voters if peer in running_peers]) <= len(voters):
            return ApplyResult(False, True, "etcdserver: request timed out")
        step = choose_next_call(tuple(self.members.values()), change)
        if step is not None and (error := self._execute_call(*step, running_peers)):
            return ApplyResult(False, True, error)
        members = tuple(self.members.values())
        blocker = describe_pending_change(members, change)
        return ApplyResult(not blocker, bool(blocker), blocker, encode_members(members))

    def _execute_call(self, call: str, content: dict[str, object], running_peers: Set[str]) -> str:
        """Execute a member add, remove or promote call. Return etcd's error, or "" on success."""
        if call == "add":
            if not {peer for peer, member in self.members.items() if member.is_voter} <= running_peers:
                return "etcdserver: unhealthy cluster"
            peers = content["peerURLs"]
            assert isinstance(peers, list)
            self.members[peers[0]] = Member(self._allocate_id(), peers[0], learner=True)
            return ""
        [member] = [candidate for candidate in self.members.values() if candidate.id == f"{int(str(content['ID'])):x}"]
        if call == "remove":
            remaining = {peer for peer, other in self.members.items() if other.is_voter and other != member}
            if member.is_voter and 2 * len(remaining & running_peers) <= len(remaining):
                return "etcdserver: re-configuration failed due to not enough started members"
            del self.members[member.peer]
            return ""
        if member.peer not in running_peers:
            return "etcdserver: can only promote a learner member which is in sync with leader"
        self.members[member.peer] = replace(member, learner=False)
        return ""

    def _allocate_id(self) -> str:
        self._last_id += 1
        return f"{self._last_id:x}"
