"""Runs the real notifier in simulated time, with given concerns and sites, a database in memory, and no network."""

from __future__ import annotations

from dataclasses import dataclass, replace
from types import SimpleNamespace

from fairlead_controller.model.applications import ApplicationStatus
from fairlead_controller.model.concern import Concern
from fairlead_controller.model.notifications import Destination, NotificationSettings, NotificationState
from fairlead_controller.notifications import notifier
from fairlead_controller.notifications.decisions.maintenance import Maintenance
from fairlead_controller.notifications.holders import HolderAlarms
from fairlead_controller.plan.status import application_concerns
from fairlead_controller.store.errors import StorageFault
from fairlead_wire.protocol.applications import SITE, ApplicationReport, AppReport, AppState, Diagnosis
from fairlead_wire.protocol.notifications import MessageKind, Outcome
from fairlead_wire.util import server_probe

ROUND_SECONDS = 10
CLUSTER = "prod"


def build_concern(code, subject="", *nodes, **fields):
    reason = f"{code} {subject or ''.join(nodes)}."
    return Concern(nodes, subject, reason, cure=f"Fix {code}.", cluster=CLUSTER, code=code, **fields)


def build_site(name, code="crash-loop", node="", state=AppState.DOWN):
    return AppReport(SITE, name, state, diagnosis=Diagnosis(code, fix=f"Fix {code}.", node=node))


@dataclass(frozen=True)
class Message:
    time: float
    destination: str
    kind: MessageKind
    title: str
    body: str
    alert_id: str

    @property
    def label(self):
        return self.title.partition("] ")[2].partition(":")[0]

    @property
    def text(self):
        return f"{self.title}\n{self.body}"


class NotifiedFleet:
    """One cluster and one other node, whose server is running. A destination's URL is its name.

    `outcomes` has the result of a delivery by destination, or by destination and kind of message.
    """

    def __init__(self, monkeypatch):
        self.now = 1_000_000.0
        self.settings = NotificationSettings((Destination("mail", "mail"),))
        self.state = NotificationState()
        spec = SimpleNamespace(spec=SimpleNamespace(tenant_namespaces={"shop": "shop", "blog": "blog"}))
        self.clusters = [SimpleNamespace(name=CLUSTER, rolling=None, phased=None, spec=spec)]
        self.record = SimpleNamespace(id="id", restored_at=0.0)
        self.maintenance = Maintenance()
        self.report = ApplicationReport()
        self.read_failures = 0
        self.connected = frozenset()
        self.is_disk_full = False
        self.outcomes = {}
        self.attempts = 0
        self.messages = []
        self._concerns = []
        self._repositories = SimpleNamespace(
            notifications=self,
            clusters=SimpleNamespace(all=lambda: self.clusters),
            nodes=SimpleNamespace(all=lambda: [SimpleNamespace(id="id-2", revoked=False, address="")]),
            claims=SimpleNamespace(all=list),
            fleets=SimpleNamespace(get=lambda: self.record),
        )
        self.core = SimpleNamespace(store=self, clock=SimpleNamespace(now=lambda: self.now))
        self.sessions = SimpleNamespace(get_connected_ids=lambda: self.connected)
        monkeypatch.setattr(notifier, "deliver", self._deliver)
        monkeypatch.setattr(notifier, "read_activities", lambda *_: [])
        monkeypatch.setattr(notifier, "find_maintenance", lambda *_: self.maintenance)
        monkeypatch.setattr(notifier, "find_own_node", lambda _: None)
        monkeypatch.setattr(server_probe, "is_server_up", self._probe_server)
        self.restart()

    def restart(self):
        alarms = HolderAlarms(self.sessions, None, None)
        self.notifier = notifier.Notifier(self.core, self._list_concerns, self._get_applications, alarms, False)

    def add_destination(self, name, **fields):
        destinations = (*self.settings.destinations, Destination(name, name, **fields))
        self.settings = replace(self.settings, destinations=destinations)

    async def run(self, seconds, *problems):
        """Let time pass with these concerns and sites, and return the labels of the new messages."""
        start = len(self.messages)
        self._concerns = [item for item in problems if isinstance(item, Concern)]
        if self.report is not None:
            sites = sorted((item for item in problems if isinstance(item, AppReport)), key=lambda site: site.name)
            self.report = replace(self.report, sites=tuple(sites))
            facts = SimpleNamespace(applications=ApplicationStatus(self.report))
            down = application_concerns.check_down_sites(facts)
            self._concerns += [replace(item, code="site-down", cluster=CLUSTER) for item in down]
        for _ in range(seconds // ROUND_SECONDS):
            self.now += ROUND_SECONDS
            await self.notifier.run_round(ROUND_SECONDS)
        return [message.label for message in self.messages[start:]]

    def get_settings(self):
        return self.settings

    def put_settings(self, settings):
        self.settings = settings

    def get_state(self):
        return self.state

    def put_state(self, state):
        self.state = state

    async def read(self, action):
        return action(self._repositories)

    async def write(self, action):
        if self.is_disk_full:
            raise StorageFault("The disk is full.", "")
        return action(self._repositories)

    async def _list_concerns(self):
        return self._concerns

    def _get_applications(self, cluster):
        return ApplicationStatus(self.report, self.read_failures)

    async def _probe_server(self, address):
        return True

    async def _deliver(self, deliveries):
        self.attempts += len(deliveries)
        outcomes = [
            self.outcomes.get((item.url, item.kind), self.outcomes.get(item.url, Outcome())) for item in deliveries
        ]
        for item, outcome in zip(deliveries, outcomes, strict=True):
            if not outcome.error:
                self.messages.append(Message(self.now, item.url, item.kind, item.title, item.body, item.alert_id))
        return outcomes
