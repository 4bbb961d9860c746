"""A model of etcd clusters and their data. Members replicate only within the cluster that their data belongs to.

A database file has the JSON format of `FakeEtcdutl`: the content, and the flags from which the cluster ID follows.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass, field, replace
from itertools import count
from pathlib import Path
from typing import Any

from fairlead_testing.planner.fake_etcd import FakeEtcd
from fairlead_wire.protocol.etcd_members import Member

_MEMBER_IDS_PER_CLUSTER = 0x1000


@dataclass(frozen=True)
class Content:
    """The keys in a database. `writes` numbers the users' writes. `objects` is an index into `EtcdModel.objects`."""

    revision: int = 1
    writes: tuple[int, ...] = ()
    objects: int = 0


@dataclass(frozen=True)
class ClusterId:
    """The inputs from which etcd derives a cluster ID. `members` has the format of `--initial-cluster`."""

    token: str
    members: str

    @classmethod
    def from_flags(cls, flags: Mapping[str, str]) -> ClusterId:
        return cls(flags["initial-cluster-token"], ",".join(sorted(flags["initial-cluster"].split(","))))

    @property
    def peers(self) -> dict[str, str]:
        """The peer URL of each member, by name."""
        return dict(entry.split("=", 1) for entry in self.members.split(","))


@dataclass(frozen=True)
class Database:
    """The database file of one member."""

    cluster_id: ClusterId
    content: Content

    @classmethod
    def read(cls, path: Path) -> Database | None:
        """Read a database or snapshot file, or return None if it does not exist."""
        if not path.exists():
            return None
        fields = json.JSONDecoder().raw_decode(path.read_text("latin-1"))[0]
        content = Content(fields["revision"], tuple(fields["writes"]), fields["objects"])
        return cls(ClusterId.from_flags(fields["flags"]), content)

    def write(self, path: Path) -> None:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(json.dumps(self.to_json()))

    def to_json(self) -> dict[str, Any]:
        flags = {"initial-cluster-token": self.cluster_id.token, "initial-cluster": self.cluster_id.members}
        return {**asdict(self.content), "flags": flags}


class RestoredMembership(FakeEtcd):
    """The members that `etcdutl snapshot restore` has written. All count as started, and have new IDs."""

    def __init__(self, cluster_id: ClusterId, first_id: int) -> None:
        super().__init__()
        self._ids = count(first_id)
        self.members = {url: Member(f"{next(self._ids):x}", url, name) for name, url in cluster_id.peers.items()}
        self._started_ids = {member.id for member in self.members.values()}


@dataclass(eq=False)
class EtcdCluster:
    """One etcd cluster. It started with `initial`, and has committed everything in `content`."""

    id: ClusterId
    membership: FakeEtcd
    initial: Content
    content: Content

    def has_quorum(self, running_peers: Iterable[str]) -> bool:
        voters = {peer for peer, member in self.membership.members.items() if member.is_voter}
        return 2 * len(voters.intersection(running_peers)) > len(voters)


@dataclass
class EtcdModel:
    """All etcd clusters that have existed, oldest first. `objects` has each version of the Kubernetes objects."""

    clusters: dict[ClusterId, EtcdCluster] = field(default_factory=dict)
    objects: list[dict[str, str]] = field(default_factory=lambda: [{}])
    write_count: int = 0

    def find_or_create(self, database: Database) -> EtcdCluster:
        """Return the cluster that a database belongs to. Every cluster after the first one comes from a restore."""
        cluster_id, content = database.cluster_id, database.content
        if cluster_id not in self.clusters:
            first_id = len(self.clusters) * _MEMBER_IDS_PER_CLUSTER
            membership = RestoredMembership(cluster_id, first_id) if self.clusters else FakeEtcd()
            self.clusters[cluster_id] = EtcdCluster(cluster_id, membership, content, content)
        return self.clusters[cluster_id]

    def commit_write(self, cluster: EtcdCluster, objects: Mapping[str, str]) -> None:
        """Commit one write of a user, together with the current Kubernetes objects."""
        if objects != self.objects[-1]:
            self.objects.append(dict(objects))
        self.write_count += 1
        content = cluster.content
        cluster.content = replace(
            content,
            revision=content.revision + 1,
            writes=(*content.writes, self.write_count),
            objects=len(self.objects) - 1,
        )
