"""Generates a simulation's servers, user intents and faults from a seed."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from random import Random

from fairlead_controller.plan import catalog
from fairlead_controller.plan.pod_runtimes import RUNTIMES
from fairlead_testing.simulation.user import Intent

# All faults except the long ones end by this virtual time.
FAULTS_END_SECONDS = 60.0
# Longer than any component's start timeout, so that a replacement is rolled back before the fault ends.
LONG_FAULT_SECONDS = 320.0
# The simulated kube-scheduler fails to start with this verbosity.
FAILING_VERBOSITY = 13
_FORWARD = ("/etc/resolv.conf", "192.0.2.53")
_SPEC = """\
apiVersion: fairlead/v1
kind: Cluster
metadata: {{name: lab}}
spec:
  kubernetes: v1.37.{patch}
  controlPlane: {{nodes: [{masters}]}}
  {workers}
  {addons}
  dns: {{zones: {{example.internal: example.zone}}, forward: [{forward}]}}
  components:
    kube-scheduler: {{args: {{v: "{scheduler}"}}}}
    kube-proxy: {{config: {{oomScoreAdj: -{proxy}}}}}
"""
_ZONE = """\
$ORIGIN example.internal.
@ 3600 IN SOA ns admin {serial} 7200 3600 1209600 60
@ 3600 IN NS ns
ns 3600 IN A 192.0.2.11
"""
_ADDONS = (
    "addons: {localStorage: false, metricsServer: false, networkPolicies: false}",
    "addons: {localStorage: false, metricsServer: false}",
    "addons: {localStorage: false, networkPolicies: false}",
    "tenants: {shop: {admins: [alice]}}",
)
_WORKERS = {"none": "# no workers", "all": "workers: {match: {}}", "half": "workers: {match: {half: 'yes'}}"}


@dataclass(frozen=True)
class SpecOptions:
    """The spec settings that the simulated user changes. `masters` numbers the control plane servers.

    The field names are placeholders in the spec template.
    """

    servers: int = 1
    masters: tuple[int, ...] = (1,)
    workers: str = "all"
    scheduler: int = 1
    proxy: int = 1
    zone: int = 1
    forward: str = _FORWARD[0]
    patch: int = 2
    addons: str = _ADDONS[0]

    def to_intent(self, moment: float) -> Intent:
        masters = ", ".join(f"lab-{number}" for number in self.masters)
        spec = _SPEC.format(**{**vars(self), "workers": _WORKERS[self.workers], "masters": masters})
        return Intent(moment, spec, (("example.zone", _ZONE.format(serial=self.zone)),))

    def change_randomly(self, random: Random) -> SpecOptions:
        change = random.choice(_CHANGES)
        return change(self, random)


def _pick_control_planes(servers: int, random: Random) -> tuple[int, ...]:
    count = random.choice([count for count in (1, 3, 5) if count <= servers])
    return tuple(sorted(random.sample(range(1, servers + 1), count)))


_CHANGES: tuple[Callable[[SpecOptions, Random], SpecOptions], ...] = (
    lambda options, random: replace(options, workers=random.choice(sorted(_WORKERS))),
    lambda options, random: replace(options, scheduler=options.scheduler % 9 + 1),
    lambda options, random: replace(options, proxy=random.randint(1, 3)),
    lambda options, random: replace(options, proxy=options.proxy % 3 + 1, scheduler=random.randint(1, 3)),
    lambda options, random: replace(options, zone=options.zone + 1),
    lambda options, random: replace(options, forward=random.choice(_FORWARD)),
    lambda options, random: replace(options, patch=5 - options.patch),  # upgrade or downgrade Kubernetes
    lambda options, random: replace(options, masters=_pick_control_planes(options.servers, random)),
    lambda options, random: replace(options, addons=random.choice(_ADDONS)),
)


@dataclass(frozen=True)
class Fault:
    """A scheduled fault.

    `kind` names a method of `FaultInjector`, `seconds` is the duration and `number` is a parameter.
    """

    at: float
    kind: str
    server: int = 0
    seconds: float = 0.0
    number: int = 0
    component: str = ""


@dataclass(frozen=True)
class Schedule:
    """The inputs of one simulation. `skews` has each server's clock offset in seconds."""

    seed: int
    skews: tuple[float, ...]
    intents: tuple[Intent, ...]
    faults: tuple[Fault, ...]

    @property
    def servers(self) -> int:
        return len(self.skews)

    def __str__(self) -> str:
        intents = [f"{intent.at:6.1f} {'apply' if intent.spec_yaml else 'delete'}" for intent in self.intents]
        faults = [
            f"{fault.at:6.1f} {fault.kind} lab-{fault.server + 1} {fault.seconds:.1f}s {fault.number} {fault.component}"
            for fault in self.faults
        ]
        return "\n".join([f"seed {self.seed}, {self.servers} servers", *intents, *faults])


# The relative frequency and maximum duration in seconds of each kind of fault.
FAULT_KINDS: Mapping[str, tuple[int, float]] = {
    "kill_agent": (6, 15.0),
    "kill_agent_at": (8, 15.0),
    "kill_controller": (5, 15.0),
    "kill_controller_at": (6, 15.0),
    "drop": (6, 20.0),
    "cut": (4, 40.0),
    "slow": (3, 30.0),
    "slow_controller": (2, 30.0),
    "duplicate": (3, 40.0),
    "fill_disk": (4, 30.0),
    "fill_database": (3, 20.0),
    "crash": (5, 25.0),
    "crash_long": (1, LONG_FAULT_SECONDS),
    "remove": (6, 0.0),
    "stop": (3, 0.0),
    "edit": (3, 0.0),
    "unlink": (3, 0.0),
    "docker_away": (4, 20.0),
    "reboot": (3, 20.0),
    "unplug_registry": (3, 30.0),
}
COMPONENTS = (*catalog.CONTROL_PLANE, *RUNTIMES["docker"].node_components)


def generate_schedule(seed: int) -> Schedule:
    """Generate the schedule for a seed."""
    random = Random(seed)
    servers = random.choices((1, 2, 3, 4, 5), (46, 27, 15, 4, 8))[0]
    skews = tuple(random.choice((0.0, 0.0, random.uniform(-3000, 3000))) for _ in range(servers))
    faults = sorted(
        (_generate_fault(random, servers) for _ in range(random.randint(0, 10))), key=lambda fault: fault.at
    )
    return Schedule(seed, skews, tuple(_generate_intents(random, servers)), tuple(faults))


def _generate_fault(random: Random, servers: int) -> Fault:
    kinds = list(FAULT_KINDS)
    fault_kind = random.choices(kinds, [FAULT_KINDS[kind][0] for kind in kinds])[0]
    # Favor early times, when an operation is likely to be in progress.
    at = random.uniform(0.1, random.choice((4.0, 15.0, FAULTS_END_SECONDS * 0.8)))
    max_seconds = FAULT_KINDS[fault_kind][1]
    seconds = (
        max_seconds
        if max_seconds == LONG_FAULT_SECONDS
        else min(random.uniform(0.2, 1.0) * max_seconds, FAULTS_END_SECONDS - at)
    )
    number = random.randint(1, random.choice((20, 80, 160)))
    return Fault(at, fault_kind, random.randrange(servers), seconds, number, random.choice(COMPONENTS))


def _generate_intents(random: Random, servers: int) -> list[Intent]:
    masters = (1,) if random.random() < 0.5 else _pick_control_planes(servers, random)
    options = SpecOptions(servers, masters, workers=random.choice(("all", "all", "half", "none")))
    intents = [options.to_intent(0.2)]
    is_single_member = masters == (1,)
    for _ in range(random.choice((0, 0, 1, 1, 1, 2, 3))):
        at = intents[-1].at + random.choice((random.uniform(0.2, 3.0), random.uniform(3.0, 25.0)))
        if intents[-1].spec_yaml and random.random() < 0.15:
            # The next cluster inherits any retained data, so it must have the same etcd members.
            intents.append(Intent(at, destroy_data=not is_single_member or random.random() < 0.5))
        elif random.random() < 0.06:
            intents.append(replace(options, scheduler=FAILING_VERBOSITY).to_intent(at))
            intents.append(
                options.change_randomly(random).to_intent(at + random.choice((1.0, 20.0, LONG_FAULT_SECONDS)))
            )
        else:
            options = options.change_randomly(random)
            is_single_member = is_single_member and options.masters == (1,)
            intents.append(options.to_intent(at))
    return intents
