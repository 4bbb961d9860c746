"""etcd maintenance against a fake member that behaves like etcd with a full database."""

from __future__ import annotations

import json
from dataclasses import dataclass, field

import pytest

from fairlead_agent.components.etcd_maintenance import EtcdMaintainer, is_members_turn, parse_initial_members
from fairlead_agent.components.etcd_maintenance_policy import MIB
from fairlead_agent.effects import ProbeResult
from fairlead_agent.machine.view import PersistentState
from fairlead_testing.agent.fake_runtime import FakeRuntime
from fairlead_testing.agent.tasks import build_assignment, build_service
from fairlead_wire.protocol.task import Probe

ETCD_LABELS = {"fairlead.component": "etcd", "fairlead.cluster": "lab"}
HOUR = 3600.0


@dataclass
class FakeMember:
    """A fake etcd member whose NOSPACE alarm stays active until it is disarmed.

    `live`, `history` and `fragmented` are the parts of its database, in MiB.
    """

    live: int = 10
    history: int = 0
    fragmented: int = 0
    quota: int = 100
    alarmed: bool = False
    commands: list[str] = field(default_factory=list)

    @property
    def size(self) -> int:
        return self.live + self.history + self.fragmented

    def __call__(self, component: str, argv: tuple[str, ...]) -> tuple[int, str]:
        arguments = [argument for argument in argv[1:] if not argument.startswith("--")]
        if arguments[0] != "endpoint":
            self.commands.append(" ".join(arguments))
        if arguments[0] == "compact":
            self.fragmented, self.history = self.fragmented + self.history, 0
        elif arguments[0] == "defrag":
            self.fragmented = 0
        elif arguments == ["alarm", "disarm"]:
            self.alarmed = False
        return 0, json.dumps([{"Status": self.status}])

    @property
    def status(self) -> dict[str, object]:
        sizes = {"dbSize": self.size, "dbSizeInUse": self.size - self.fragmented, "dbSizeQuota": self.quota}
        alarms = ["memberID:1 alarm:NOSPACE "] if self.alarmed else []
        return {"header": {"revision": 5}, "errors": alarms} | {name: size * MIB for name, size in sizes.items()}

    async def probe(self, probe: Probe, seconds: float = 2.0) -> ProbeResult:
        return ProbeResult(not self.alarmed)


@dataclass
class Node:
    member: FakeMember
    state: PersistentState = field(default_factory=lambda: PersistentState(build_assignment(build_service("etcd"))))
    now: float = 0.0
    events: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        runtime = FakeRuntime()
        runtime.inside = self.member
        runtime.add("fairlead-etcd", ETCD_LABELS)
        self.maintainer = EtcdMaintainer(
            runtime, self.member, lambda: self.state, lambda: self.now, lambda kind, message: self.events.append(kind)
        )

    async def advance_time(self, seconds: float) -> None:
        """Advance the clock and check for due maintenance every 10 seconds, as `EtcdMaintainer.run` does."""
        end = self.now + seconds
        while self.now < end:
            self.now += 10
            await self.maintainer.maintain_if_due()


async def test_a_full_database_takes_writes_again_within_a_minute() -> None:
    node = Node(FakeMember(live=20, history=80, alarmed=True))
    await node.advance_time(60)
    assert node.member.commands == ["compact 5", "defrag", "alarm disarm"]
    assert node.events == ["etcd-full", "etcd-writes"]
    assert (node.member.alarmed, node.member.size) == (False, 20)


async def test_alarm_stays_and_is_reported_once_until_space_is_free() -> None:
    node = Node(FakeMember(live=99, alarmed=True))
    await node.advance_time(300)
    assert node.member.alarmed
    assert node.events[:2] == ["etcd-full", "etcd-filling"]
    node.member.live, node.member.history = 30, 69  # A user deletes objects.
    await node.advance_time(60)
    assert not node.member.alarmed
    assert node.events[-1] == "etcd-writes"


async def test_only_fragmented_database_is_defragmented_hourly() -> None:
    node = Node(FakeMember(live=10, fragmented=190, quota=8192))
    await node.advance_time(HOUR)
    assert node.member.commands == ["defrag"]
    await node.advance_time(2 * HOUR)
    assert node.member.commands == ["defrag"]


async def test_node_without_etcd_runs_no_maintenance() -> None:
    node = Node(FakeMember(alarmed=True), PersistentState())
    await node.advance_time(HOUR)
    assert node.member.commands == []


@pytest.mark.parametrize("count", [1, 3, 5])
def test_members_get_disjoint_maintenance_windows(count: int) -> None:
    names = [f"n{number}" for number in range(count)]
    task = build_service(
        "etcd", args=("--initial-cluster=" + ",".join(f"{name}=https://{name}:2380" for name in names),)
    )
    for second in range(0, 3600, 10):
        assert sum(is_members_turn(parse_initial_members(task), name, second, HOUR) for name in names) == 1
