"""`fairlead dns` against a controller, with the real keepers in fake agents, the real DNS client, and Knot."""

import asyncio
import json
import subprocess
import sys
import time
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path

import pytest

from fairlead.agent.v1 import session_pb2
from fairlead.api.v1 import fleet_pb2
from fairlead.api.v1.fleet_pb2_grpc import FleetServiceStub
from fairlead_agent.helm_releases.container import HelmResult
from fairlead_agent.kubernetes.client import KubernetesApi
from fairlead_agent.visitors.keeper import DnsKeeper
from fairlead_agent.visitors.probes import HealthResponse
from fairlead_cli.commands import dns
from fairlead_cli.local_state import contexts
from fairlead_controller.image_recovery.holder_images import CONTROLLER_IMAGE
from fairlead_controller.model.applications import ApplicationStatus
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.notifications import Destination, NotificationSettings
from fairlead_controller.notifications import holders, notifier
from fairlead_controller.process.drill import detach_database
from fairlead_controller.reconcile.applications import ApplicationMonitor
from fairlead_controller.visitors import exchange
from fairlead_controller.visitors.client import RecordUpdater
from fairlead_controller.visitors.exchange import DnsExchange
from fairlead_controller.visitors.providers.connect import open_zone
from fairlead_controller.visitors.providers.credentials import parse_credentials
from fairlead_testing.controller.api_server import ThreadedServer, add_ready_node, open_user_channel
from fairlead_testing.controller.fake_agent import FakeAgent
from fairlead_testing.controller.restorable_fleet import RestorableFleet
from fairlead_testing.dns_failover import MemoryFile, World
from fairlead_testing.images.fake_fleet_images import FakeFleetImages, build_fleet_image
from fairlead_testing.knot import run_knot
from fairlead_wire.protocol.applications import SITE, ApplicationReport, AppReport
from fairlead_wire.protocol.dns_failover import DnsProvider, DnsResult, DnsTargets, DnsUpdate
from fairlead_wire.protocol.dns_failover_messages import decode_value, encode_value
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.visitors import Health
from fairlead_wire.security.identity import Role

pytestmark = [pytest.mark.external, pytest.mark.data_guard]  # needs Knot DNS

SHOP, NAT, MOVED = "shop.site.test", "nat.site.test", "moved.site.test"
A1, A2, A3, A4 = (f"192.0.2.{number}" for number in range(11, 15))
RECORDS = {SHOP: [A1], NAT: ["203.0.113.1"], MOVED: ["198.51.100.9"]}
CREDENTIALS = ("--provider", "rfc2136", "--credentials-file", "key")


class KeeperAgent(FakeAgent):
    """A fake agent with a real keeper. Its probes are simulated, and it runs the DNS client in this process."""

    def attach(self, lab):
        self.lab = lab
        self.file = MemoryFile()
        self.requests = 0
        clock = lab.fleet.server.clock.now
        self.keeper = DnsKeeper(self.file, KubernetesApi(self), self, lambda: self.assigned, clock, clock, self.probe)

    async def _execute_instruction(self, session, instruction):
        if not instruction.HasField("configure_dns_failover"):
            return await super()._execute_instruction(session, instruction)
        self.requests += 1
        result = await self.keeper.configure(instruction.configure_dns_failover)
        return await session.send_result(instruction, session_pb2.InstructionResult(dns_failover=result))

    async def request(self, method, target, body, content_type, accept=""):
        if target.startswith("/api/v1/nodes/"):
            return 200, "{}"
        status, document = self.lab.kubernetes.serve(method, target, json.loads(body) if body else None)
        return status, json.dumps(document)

    async def probe(self, address):
        return HealthResponse(Health.SILENT if address in self.lab.silent else Health.SERVING)

    async def prepare(self, image):
        pass

    async def run(self, image, arguments, files):
        if self.lab.is_client_broken:
            return HelmResult(1)
        update = decode_value(files[arguments[1]].decode(), DnsUpdate)
        zone = open_zone(update.provider.name, json.loads(update.provider.credentials))
        return HelmResult(0, encode_value(RecordUpdater(zone, update, lambda: 0).run()))


class Lab:
    """Time passes only in `run`, and while `dns set` waits."""

    def __init__(self, beside, fairlead, knot):
        self.beside, self.fairlead, self.knot = beside, fairlead, knot
        self.do = beside.do
        self.kubernetes = World()
        self.silent, self.stopped = set(), set()
        self.is_client_broken = False
        stack = self.do(beside.keep(AsyncExitStack()))
        self.fleet = RestorableFleet(beside.server, self.do(beside.keep(open_user_channel(beside.server))), stack)
        self._servers = [beside.server]

    def create(self, control_planes=3):
        for number in (1, 2, 3):
            self.join(number)
        addons = "addons: {ingress: {hostPorts: true}}"
        self.do(self.fleet.apply(f"controlPlane: {{count: {control_planes}}}, workers: {{}}, {addons}"))

    def join(self, number, address="", **facts):
        address = address or f"192.0.2.1{number}"
        name = f"lab-{number}"
        node, credentials = add_ready_node(self.fleet.server, name, wanted_cluster="lab", address=address)
        facts = replace(node.facts, capabilities=(*node.facts.capabilities, Capability.DNS_FAILOVER.value), **facts)
        self.fleet.agents[name] = KeeperAgent(self.fleet.server.fleet_endpoint, credentials, facts)
        self.fleet.agents[name].attach(self)
        self.do(self.fleet.start(name))
        if self.beside.store(lambda stored: stored.clusters.all()):
            self.do(self.fleet.wait_for(lambda: self.fleet.agents[name].assigned.cluster))
            self.do(self.fleet.settle())

    def cut_power(self, name):
        self.stopped.add(name)
        self.silent.add(self.fleet.agents[name].facts.address)
        self.do(self.fleet.stop(name))
        sessions = self.fleet.server.dispatch.sessions
        self.do(self.fleet.wait_for(lambda: sessions.get_session(f"id-{name}") is None))
        sessions._presence.forget(f"id-{name}")

    def restore(self, backup):
        self.do(self.fleet.restore(backup, *self.fleet.agents))
        self._servers.append(self.fleet.server)
        self.fleet.server.ahead = self._servers[0].ahead
        self.beside.server = self.fleet.server
        self.beside.context("restored", Role.ADMIN)
        contexts.use("restored", self.beside.folder)

    async def step(self):
        for server in self._servers:
            server.ahead += 5
        for name, agent in self.fleet.agents.items():
            if name not in self.stopped:
                await agent.keeper.run_round()
        deps = self.fleet.server.deps
        await DnsExchange(deps, deps.sessions, deps.instructions, deps.images).run_round()

    def run(self, seconds):
        for _ in range(seconds // 5):
            self.do(self.step())

    def set(self, *arguments):
        result = self.fairlead("dns", "set", *arguments, "-y", "-o", "json")
        assert result.code == 0, result
        self.run(20)
        return result

    def show(self):
        return json.loads(self.fairlead("dns", "show", "-o", "json").out)

    def query(self, name=SHOP):
        return self.knot.query(name)[0]

    def list_events(self):
        return [(event.kind, event.node) for event in self.fleet.server.events() if event.kind.startswith("dns-")]

    def read_stored(self):
        return self.beside.store(lambda stored: stored.dns_failovers.all())

    def find_secret_holders(self):
        return [name for name, agent in self.fleet.agents.items() if self.secret.encode() in agent.file.content]

    @property
    def secret(self):
        return self.knot.credentials.split()[-1]

    def read_concerns(self):
        """Return the concerns from the dashboard's source by code, and the metrics."""

        async def read():
            async with open_user_channel(self.fleet.server) as channel:
                watch = FleetServiceStub(channel).WatchFleet(fleet_pb2.WatchFleetRequest())
                concerns = {item.code: item for item in (await watch.read()).concerns}
                watch.cancel()
                return concerns, (await FleetServiceStub(channel).GetMetrics(fleet_pb2.GetMetricsRequest())).text

        return self.do(read())

    def read_alarm(self):
        """Return the message that the holders send if lab-1 is lost together with the controller."""
        settings = NotificationSettings((Destination("hook", "json://127.0.0.1", "json"),))
        self.beside.store(lambda stored: stored.notifications.put_settings(settings))
        get_status = self.fleet.server.deps.applications.get_status
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(notifier, "find_own_node", lambda stored: stored.nodes.get("id-lab-1"))
            inputs = self.beside.store(lambda stored: notifier._read_inputs(stored, 0, get_status))
        return holders._build_alarm(settings, inputs.fleet, (), is_planned=False).body


@pytest.fixture
def knot(tmp_path, monkeypatch, request):
    monkeypatch.chdir(tmp_path)
    with run_knot("127.0.0.1", tmp_path / "knot", "site.test", RECORDS, getattr(request, "param", 60)) as server:
        Path("key").write_text(server.credentials)
        yield server


@pytest.fixture
def empty_lab(beside: ThreadedServer, fairlead, knot, monkeypatch):
    lab = Lab(beside, fairlead, knot)
    get_failover = dns._get_failover
    wait = dns._wait_until_applied

    async def wait_with_rounds(cluster, client):
        async def step_and_get(*arguments):
            await asyncio.wrap_future(beside.begin(lab.step()))
            return await get_failover(*arguments)

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(dns, "_get_failover", step_and_get)
            return await wait(cluster, client)

    images = FakeFleetImages()
    images.add_images(build_fleet_image(CONTROLLER_IMAGE))
    sites = ApplicationStatus(ApplicationReport(sites=(AppReport(SITE, SHOP),)))
    monkeypatch.setattr(beside.server.images, "get_platform_images", images.get_platform_images)
    monkeypatch.setattr(ApplicationMonitor, "get_status", lambda *_: sites)
    monkeypatch.setattr(dns, "_wait_until_applied", wait_with_rounds)
    monkeypatch.setattr(dns, "POLL_SECONDS", 0)
    yield lab
    lab.do(lab.fleet.stop())


@pytest.fixture
def lab(empty_lab):
    empty_lab.create()
    return empty_lab


@pytest.fixture
def active(lab):
    lab.set(SHOP, *CREDENTIALS)
    return lab


def test_failover_is_previewed_set_shown_and_removed_and_its_key_stays_secret(lab, fairlead):
    assert (fairlead("dns", "show").code, lab.show()["provider"]) == (0, "")
    preview = fairlead("dns", "set", SHOP, *CREDENTIALS, "--dry-run", "-o", "json")
    assert json.loads(preview.out)["records"][0]["added_addresses"] == [A2, A3]
    assert (lab.query(), lab.read_stored(), lab.list_events()) == ({A1}, [], [])

    result = fairlead("dns", "set", SHOP, *CREDENTIALS, "-y")
    assert (result.code, lab.query()) == (0, {A1, A2, A3})
    assert [server["state"] for server in lab.show()["servers"]] == ["serving"] * 3
    assert lab.find_secret_holders() == ["lab-1", "lab-2", "lab-3"]
    shown, audit = fairlead("dns", "show"), fairlead("audit", "ls", "-o", "json")
    assert (A3 in shown.out, "SetDnsFailover" in audit.out) == (True, True)
    texts = (preview, result, shown, audit, lab.show(), fairlead("events", "-o", "json"), lab.kubernetes.lease)
    assert lab.secret not in repr(texts)
    assert lab.secret.encode() not in lab.fleet.server.store._connection.serialize()

    assert json.loads(fairlead("dns", "rm", "-o", "json").out) == {"warnings": []}
    assert (lab.query(), lab.find_secret_holders(), lab.show()["provider"]) == ({A1, A2, A3}, [], "")
    assert lab.read_stored()[0].settings.provider == DnsProvider()
    added = [("dns-address-added", "lab-2"), ("dns-address-added", "lab-3")]
    assert lab.list_events() == [("dns-failover-set", ""), *added, ("dns-failover-removed", "")]


def test_unusable_settings_are_refused(lab, fairlead, beside):
    def refuse(term, *arguments):
        result = fairlead("dns", "set", *arguments, "-y")
        assert (result.code, term in result.err, lab.secret in repr(result)) == (1, True, False), result

    refuse("--provider", SHOP)
    refuse("--credentials-file", SHOP, "--provider", "rfc2136")
    refuse(MOVED, SHOP, MOVED, *CREDENTIALS)
    refuse("--address", NAT, *CREDENTIALS)
    refuse("node ls", NAT, *CREDENTIALS, "--address", "typo=203.0.113.1")
    for credentials in (lab.knot.read_only_credentials, lab.knot.credentials.replace(lab.secret, "AAAA")):
        Path("key").write_text(credentials)
        refuse(SHOP, SHOP, *CREDENTIALS)
    old = replace(beside.store(lambda stored: stored.clusters.get("lab")), edition=Edition.ETCD_MEMBERSHIP)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("fairlead_controller.visitors.service.require_active_cluster", lambda *_: old)
        refuse("fairlead apply", SHOP, *CREDENTIALS)
    assert (lab.query(), lab.read_stored(), lab.list_events()) == ({A1}, [], [])


@pytest.mark.parametrize("knot", [3600], indirect=True)
def test_servers_behind_nat_keep_their_addresses_and_credentials_and_a_long_ttl_causes_a_warning(lab):
    result = lab.set(NAT, *CREDENTIALS, "--address", "lab-1=203.0.113.1", "--address", "lab-2=203.0.113.2")
    assert any("3600" in warning for warning in json.loads(result.out)["warnings"])
    lab.set(NAT, "--address", "lab-3=203.0.113.3")
    assert lab.knot.query(NAT) == ({"203.0.113.1", "203.0.113.2", "203.0.113.3"}, 3600)
    lab.set(NAT, "--address", "lab-3=203.0.113.4")
    assert lab.query(NAT) == {"203.0.113.1", "203.0.113.2", "203.0.113.4"}


def test_failed_server_keeps_its_address_when_the_settings_are_repeated(lab):
    second = "203.0.113.4"
    lab.join(4, addresses=(A4, second))
    open_zone("rfc2136", parse_credentials("rfc2136", lab.knot.credentials)).add(SHOP, second)
    lab.set(SHOP, *CREDENTIALS)
    lab.silent.add(A4)
    lab.run(30)
    lab.set(SHOP)
    assert lab.show()["servers"][-1]["addresses"] == [second]


def test_repeated_settings_report_only_real_changes(active):
    open_zone("rfc2136", parse_credentials("rfc2136", active.knot.credentials)).remove(SHOP, A3)
    count = len(active.list_events())
    active.silent.add(A3)
    active.set(SHOP)
    assert (active.query(), active.list_events()[count:]) == ({A1, A2}, [("dns-failover-set", "")])


def test_added_and_removed_nodes_reach_the_agents_as_new_versions(active):
    versions = [active.read_stored()[0].settings.version]
    active.join(4)
    active.run(30)
    assert (active.query(), "lab-4" in active.find_secret_holders()) == ({A1, A2, A3, A4}, False)
    versions.append(active.read_stored()[0].settings.version)
    assert active.fairlead("node", "rm", "lab-4", "-y").code == 0
    active.run(30)
    assert active.query() == {A1, A2, A3}
    assert versions[0] < versions[1] < active.read_stored()[0].settings.version
    assert active.list_events()[-2:] == [("dns-address-added", "lab-4"), ("dns-address-removed", "lab-4")]


@pytest.mark.parametrize("change", ["first", "set", "rm"])
def test_restored_controller_sends_nothing_until_confirmed_and_adopts_newer_settings(lab, fairlead, change):
    if change != "first":
        lab.set(SHOP, *CREDENTIALS)
    backup = lab.fleet.server.store.clone()
    if change == "rm":
        assert fairlead("dns", "rm").code == 0
    else:
        lab.set(NAT, *CREDENTIALS, "--address", "lab-1=203.0.113.1")
    [newest] = lab.read_stored()
    lab.restore(backup)
    requests = [agent.requests for agent in lab.fleet.agents.values()]
    lab.run(10)
    fairlead("dns", "set", SHOP, *CREDENTIALS, "-y").expect_error("fleet confirm")
    fairlead("dns", "rm").expect_error("fleet confirm")
    assert [agent.requests for agent in lab.fleet.agents.values()] == requests
    lab.do(lab.fleet.confirm())
    lab.do(lab.fleet.wait_for(lambda: len(lab.fleet.server.dispatch.sessions.get_reachable_ids()) == 3))
    lab.run(10)
    assert lab.read_stored()[0].settings == newest.settings
    assert bool(lab.find_secret_holders()) == (change != "rm")


def test_restored_spec_without_a_health_url_is_a_failure(active, monkeypatch):
    monkeypatch.setattr(exchange, "has_health_url", lambda _: False)
    active.run(5)
    assert "dns-failover-failing" in active.read_concerns()[0]


def test_upgraded_controller_keeps_the_image_until_the_registry_has_the_new_one(active, monkeypatch):
    monkeypatch.setattr(exchange, "CONTROLLER_IMAGE", "fairlead/controller:99.0.0")
    active.run(10)
    assert active.read_stored()[0].settings.image == CONTROLLER_IMAGE
    monkeypatch.setattr(active.fleet.server.images, "get_platform_images", lambda _: [object()])
    active.run(10)
    assert active.read_stored()[0].settings.image == "fairlead/controller:99.0.0"


def test_drill_has_no_settings(active):
    drill = active.fleet.server.store.clone()
    drill.now(lambda stored: detach_database(stored, stored.fleets.get(), "drill", None))
    assert drill.now(lambda stored: stored.dns_failovers.all()) == []


def test_deleted_cluster_loses_its_settings(active, fairlead):
    result = fairlead("cluster", "delete", "lab", "-y")
    assert (result.code, active.read_stored()) == (0, []), result
    active.run(5)
    assert (active.read_stored(), active.find_secret_holders(), active.query()) == ([], [], {A1, A2, A3})


def test_removed_server_and_failing_provider_are_concerns_in_the_dashboard_and_the_metrics(active, fairlead):
    def list_codes():
        concerns, metrics = active.read_concerns()
        codes = [code for code in concerns if code.startswith("dns-")]
        assert ('subject="dns-failover"} 1' in metrics) == bool(codes)
        return codes

    assert list_codes() == []
    active.silent.add(A3)
    active.run(30)
    assert (list_codes(), active.list_events()[-1]) == (["dns-address-removed"], ("dns-address-removed", "lab-3"))
    active.silent.clear()
    active.run(10)
    assert active.show()["servers"][-1]["state"] == "returning"
    active.run(30)
    assert (list_codes(), active.list_events()[-1]) == ([], ("dns-address-added", "lab-3"))

    count = len(active.list_events())
    active.is_client_broken = True
    active.silent.add(A3)
    active.run(90)
    assert (list_codes(), active.list_events()[count:]) == (["dns-failover-failing"], [("dns-update-failed", "")])
    active.is_client_broken = False
    active.run(90)
    assert list_codes() == ["dns-address-removed"]
    assert A3 in fairlead("dns", "rm").err


def test_only_a_lasting_absence_of_a_keeper_is_a_failure(active):
    active.cut_power(active.show()["keeper"])
    active.run(5)
    assert (active.show()["keeper"], active.show()["failure"]) == ("", "")
    active.stopped.update(active.fleet.agents)
    active.run(120)
    assert "dns-failover-failing" in active.read_concerns()[0]


def test_advice_names_the_records_without_failover(lab):
    assert all(term in lab.read_alarm() for term in (A1, SHOP, "dns set"))
    lab.cut_power("lab-3")
    assert all(term in lab.read_concerns()[0]["node-unreachable"].cure for term in (A3, SHOP, "dns set"))


def test_advice_asks_for_no_change_with_failover(active):
    assert (SHOP in active.read_alarm(), "yourself" in active.read_alarm()) == (True, False)
    active.cut_power("lab-3")
    active.run(30)
    cure = active.read_concerns()[0]["node-unreachable"].cure
    assert (f"removed {A3}" in cure, "dns set" in cure) == (True, False)
    assert [("lab-3" in line) for line in active.fairlead("dns", "rm").err.splitlines()] == [True, True]
    assert active.fairlead("dns", "rm").err == ""


def test_advice_ignores_a_node_that_visitors_do_not_reach(lab):
    lab.join(4, "10.0.0.4")
    lab.set(SHOP, *CREDENTIALS)
    lab.cut_power("lab-4")
    assert SHOP not in lab.read_concerns()[0]["node-unreachable"].cure


def test_single_control_plane_node_is_not_promised_to_remove_itself(empty_lab):
    empty_lab.create(control_planes=1)
    warnings = json.loads(empty_lab.set(SHOP, *CREDENTIALS).out)["warnings"]
    assert "yourself" in empty_lab.read_alarm()
    assert any("controlPlane" in warning for warning in warnings)


def test_hidden_command_updates_the_records_from_a_file(knot):
    provider = DnsProvider("rfc2136", json.dumps(parse_credentials("rfc2136", knot.credentials)))
    update = DnsUpdate(provider, (SHOP, MOVED), DnsTargets((A2,), (A2,), (A1, A2)), time.monotonic() + 60)
    Path("update.json").write_text(encode_value(update))
    command = (Path(sys.executable).with_name("fairlead-controller"), "update-dns", "update.json")
    process = subprocess.run(command, capture_output=True, text=True, timeout=90, check=True)
    records = decode_value(process.stdout, DnsResult).records
    assert [(record.addresses, bool(record.failure)) for record in records] == [((A2,), False), ((), True)]
    assert (knot.query(SHOP)[0], process.stderr) == ({A2}, "")
