"""Every lasting failure is named within its bound, whatever else happens, and the number of messages is bounded.

A seed fixes the periods of each concern and each disturbance. The judge reads only the text of the messages.
"""

import random
from dataclasses import replace

import pytest

from fairlead_controller.model.concern import Concern
from fairlead_controller.model.notifications import Silence
from fairlead_controller.notifications.decisions.maintenance import Maintenance
from fairlead_testing.notified_fleet import ROUND_SECONDS, NotifiedFleet, build_concern, build_site
from fairlead_wire.protocol.notifications import MessageKind, Outcome

MINUTE = 60
HOUR = 3_600
DURATION = 5 * HOUR
DESTINATIONS = ("mail", "chat")
REBOOT = Maintenance(frozenset({"prod"}), frozenset({"web-2"}), frozenset({"prod"}))
PREVIEWS = [build_site(f"a{number}.example.com") for number in range(21)]


def name_concern(name, code, subject, *nodes, **fields):
    return name, replace(build_concern(code, subject, *nodes, **fields), reason=f"{name} is failing.")


PROBLEMS = dict(
    [
        ("www.example.com", build_site("www.example.com")),
        ("wiki.example.com", build_site("wiki.example.com", "volume-node-not-ready", "web-2")),
        name_concern("server-3", "node-unreachable", "node", "web-3"),
        name_concern("the-quorum", "etcd-quorum-lost", "etcd", "web-3"),
        name_concern("the-addon", "addon-unhealthy", "ingress"),
        name_concern("the-worker", "workload-not-ready", "preview/worker"),
        name_concern("the-database", "workload-not-ready", "default/postgres"),
        name_concern("credential-a", "credential-expiring", "credentials", identity="a"),
        name_concern("credential-b", "credential-expiring", "credentials", identity="b"),
    ]
)
DISTURBANCES = ("reboot", "silence", "full disk", "previews", "mail refuses", "chat refuses", "chat refuses warnings")
BOUNDS = {
    "etcd-quorum-lost": 8 * MINUTE,
    "node-unreachable": 3 * MINUTE,
    "addon-unhealthy": 8 * MINUTE,
    "workload-not-ready": 11 * MINUTE,
}
LASTING = ((), ("previews",), ("credential-a", "chat refuses warnings"))
"""The things that last for the whole run, by seed."""
SECOND_FAILURES = ("server-3", "the-quorum")
WARNING_BOUND = 36 * MINUTE
MAINTENANCE_BOUND = 36 * MINUTE
SITE_DOWNTIME = 3 * MINUTE
SITE_BOUND = 5 * MINUTE
RETRY_BOUND = 10 * MINUTE + ROUND_SECONDS


def draw_periods(generator, is_disturbance):
    """Return the rounds in which something is active, as short and long periods."""
    lengths = generator.choice([(40, 90), (60, 600), (600, 5_000)])
    pauses = (1_200, 9_000) if is_disturbance else generator.choice([(60, 600), (600, 6_000)])
    rounds = set()
    start = generator.randint(0, pauses[1])
    while start < DURATION:
        end = start + generator.randint(*lengths)
        rounds.update(range(start // ROUND_SECONDS, end // ROUND_SECONDS))
        start = end + generator.randint(*pauses)
    return rounds


class Reader:
    """What one destination believes to be failing, and how long it has been kept waiting for the rest."""

    def __init__(self, name):
        self.name = name
        self.believed = set()
        self.excused_until = 0.0
        self.warnings_refused_until = 0.0
        self.ages = dict.fromkeys(PROBLEMS, 0)
        self.unplanned_ages = dict.fromkeys(PROBLEMS, 0)
        self.downtimes = {name: [] for name in PROBLEMS}
        self.deadlines = {}

    def read(self, message):
        for paragraph in message.body.split("\n\n"):
            named = {name for name in PROBLEMS if name in paragraph}
            has_ended = paragraph.startswith("Ended:") or "has ended:" in paragraph
            self.believed = self.believed - named if has_ended else self.believed | named
            for name in named:
                self.downtimes[name].clear()
                self.deadlines.pop(name, None)
        if "more" in message.body:  # a cut list
            self.believed |= {name for name, problem in PROBLEMS.items() if self.ages[name] and "example" in name}

    def excuse(self, until):
        self.excused_until = max(self.excused_until, until)
        self.ages = dict.fromkeys(PROBLEMS, 0)
        self.downtimes = {name: [] for name in PROBLEMS}
        self.deadlines.clear()

    def list_overdue(self, active, now):
        for name, problem in PROBLEMS.items():
            is_waiting = name in active and now > self.excused_until
            self.ages[name] = self.ages[name] + ROUND_SECONDS if is_waiting else 0
            is_planned = ("reboot" in active and name not in SECOND_FAILURES) or not is_waiting
            self.unplanned_ages[name] = 0 if is_planned else self.unplanned_ages[name] + ROUND_SECONDS
            if is_waiting and name not in self.believed:
                self._set_deadline(name, problem, active, now)
        return [name for name, deadline in self.deadlines.items() if now > deadline]

    def _set_deadline(self, name, problem, active, now):
        if not isinstance(problem, Concern) or problem.code == "node-unreachable":
            self.downtimes[name].append(now)
            if ROUND_SECONDS * sum(time > now - HOUR for time in self.downtimes[name]) >= SITE_DOWNTIME:
                self.deadlines.setdefault(name, now + SITE_BOUND)
        if not isinstance(problem, Concern):
            return
        bound = BOUNDS.get(problem.code, WARNING_BOUND)
        is_refused = problem.code not in BOUNDS and self.name == "chat" and now < self.warnings_refused_until
        age = self.ages[name]
        if not is_refused and (min(age, self.unplanned_ages[name]) > bound or age > max(bound, MAINTENANCE_BOUND)):
            self.deadlines.setdefault(name, now - 1)


def disturb(fleet, readers, active, restarts):
    fleet.maintenance = REBOOT if "reboot" in active else Maintenance()
    fleet.is_disk_full = "full disk" in active
    silences = (Silence("id", fleet.now + HOUR),) if "silence" in active else ()
    fleet.settings = replace(fleet.settings, silences=silences)
    fleet.outcomes = {}
    if restarts:
        fleet.restart()
    for reader in readers:
        if f"{reader.name} refuses" in active:
            fleet.outcomes[reader.name] = Outcome("Refused.")
            reader.excuse(fleet.now + RETRY_BOUND)
        if f"{reader.name} refuses warnings" in active:
            fleet.outcomes[reader.name, MessageKind.WARNING] = Outcome("Refused.")
            reader.warnings_refused_until = fleet.now + RETRY_BOUND + ROUND_SECONDS
        if silences or restarts:
            reader.excuse(fleet.now + ROUND_SECONDS)


@pytest.mark.parametrize("seed", range(12))
async def test_every_lasting_failure_is_named_in_time_and_resolved(monkeypatch, seed):
    generator = random.Random(seed)
    periods = {name: draw_periods(generator, name in DISTURBANCES) for name in (*PROBLEMS, *DISTURBANCES)}
    for name in LASTING[seed % len(LASTING)]:
        periods[name] = set(range(DURATION // ROUND_SECONDS))
    restarts = set(generator.sample(range(DURATION // ROUND_SECONDS), 3))
    fleet = NotifiedFleet(monkeypatch)
    fleet.add_destination("chat")
    readers = {name: Reader(name) for name in DESTINATIONS}

    async def run(seconds, *problems):
        count = len(fleet.messages)
        await fleet.run(seconds, *problems)
        for message in fleet.messages[count:]:
            readers[message.destination].read(message)

    for number in range(DURATION // ROUND_SECONDS):
        active = {name for name, rounds in periods.items() if number in rounds}
        # Without holders, a restart on a full disk loses the record.
        disturb(fleet, readers.values(), active, number in restarts and not fleet.is_disk_full)
        previews = PREVIEWS if "previews" in active else []
        await run(ROUND_SECONDS, *(PROBLEMS[name] for name in PROBLEMS if name in active), *previews)
        assert [(reader.name, reader.list_overdue(active, fleet.now)) for reader in readers.values()] == [
            (name, []) for name in DESTINATIONS
        ], f"after {number * ROUND_SECONDS} s"

    disturb(fleet, readers.values(), set(), False)
    await run(13 * HOUR)
    assert not any(alert for alert in fleet.state.alerts if not alert.ended_at or len(alert.notified) < len(readers))
    starts = sum(number - 1 not in periods[name] for name in (*PROBLEMS, "previews") for number in periods[name])
    for name in DESTINATIONS:
        count = sum(message.destination == name for message in fleet.messages)
        assert 0 < count <= min(2 * starts, 12 * (len(PROBLEMS) + 1))
