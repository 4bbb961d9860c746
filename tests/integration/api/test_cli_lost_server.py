"""`fairlead restore --lost` against a real controller. SSH, the takeover's steps and the volumes' data are fakes."""

from __future__ import annotations

import io
import json
import time
from contextlib import nullcontext
from dataclasses import replace
from functools import partial
from unittest.mock import Mock
from urllib.parse import urlsplit

import pytest

from fairlead.agent.v1 import session_pb2
from fairlead.api.v1 import clusters_pb2, dns_pb2, volumes_pb2
from fairlead_cli.bringup.wait import wait_until
from fairlead_cli.commands import recovery, volume_changes
from fairlead_cli.commands.lost_server import observations, preview, sites, steps
from fairlead_cli.connection.lookup import get_cluster
from fairlead_cli.deploy import site_checks
from fairlead_cli.install.access import FleetAccess
from fairlead_cli.install.plans import Plan
from fairlead_cli.install.takeover.steps import TakeoverPlanner
from fairlead_cli.kubeconfigs.kubeconfig_file import (
    build_kubeconfig,
    dump_kubeconfig,
    get_servers,
    read_kubeconfig,
)
from fairlead_cli.local_state import contexts
from fairlead_cli.recovery import loss, lost_node_view
from fairlead_cli.recovery.choices import Situation
from fairlead_cli.recovery.lost_node_view import LostNodeView
from fairlead_cli.recovery.site_return import RestoreOutcome
from fairlead_cli.render.volumes import _list_notable_operations
from fairlead_controller.api.actions.forget_node import RECONNECT_GRACE_SECONDS
from fairlead_controller.model.backups.volumes import VolumeRepository
from fairlead_controller.plan.catalog import RESTIC_IMAGE
from fairlead_controller.volumes.cluster.cluster_access import ClusterAccess
from fairlead_controller.volumes.execution import driver
from fairlead_controller.volumes.manager import VolumeManager
from fairlead_controller.volumes.planning.placement import VolumePlacer
from fairlead_controller.volumes.repositories.catalog import VolumeCatalog
from fairlead_testing.applications.api import FakeKubernetes
from fairlead_testing.applications.objects import HOST, build_ingress, build_service, build_site, build_workload
from fairlead_testing.applications.pods import build_pod, build_unscheduled_pod, crashing
from fairlead_testing.controller import restore_agent
from fairlead_testing.controller.cluster_client import SPEC
from fairlead_testing.controller.volume_world import BACKUP, DATA, World, resolve
from fairlead_testing.install_servers import build_server
from fairlead_wire.errors import Refused, Unreachable
from fairlead_wire.protocol.projects import LOST_NODE_ANNOTATION, RESTORED_ANNOTATION

SKIPS = ("--skip-check", "clock")  # the test advances only the controller's clock
NAMED_SPEC = f"{SPEC}  controlPlane: {{nodes: [lab-1, lab-2, lab-3]}}\n  workers: {{match: {{}}}}\n"
ZONE = "$ORIGIN example.com.\n@ 60 IN SOA ns admin 1 60 60 60 60\n"


class Sites(FakeKubernetes):
    """The Kubernetes API and the ingress. `statuses` has a hostname's next responses, and the last one remains."""

    def __init__(self):
        super().__init__(build_site())
        self.statuses = {}
        self.requested = []
        self.deleted = []
        self.fitted = []
        self.pages = {}

    def get(self, path, patience=0):
        return self.read(path)

    def send(self, method, path, *_):
        assert method == "DELETE"
        self.deleted.append(path)

    def close(self):
        pass

    def respond(self, address, url, cookies):
        hostname = urlsplit(url).hostname
        self.requested.append(hostname)
        statuses = self.statuses.get(hostname, [200])
        return site_checks._Response(statuses.pop(0) if statuses[1:] else statuses[0], self.pages.get(hostname, b""))

    def annotate(self, claim, lost_node=None):
        """Add a project's PVC, which the controller has restored after the loss of a node, or for a user."""
        namespace, name = claim.split("/")
        annotations = {RESTORED_ANNOTATION: "1"} | ({LOST_NODE_ANNOTATION: lost_node} if lost_node else {})
        metadata = {"namespace": namespace, "name": name, "annotations": annotations}
        self.objects.append({"kind": "PersistentVolumeClaim", "metadata": metadata})

    def fit(self, session, project, timeout, makes_copies):
        self.fitted.append((project, makes_copies))


@pytest.fixture
def cluster_sites(monkeypatch):
    api = Sites()
    monkeypatch.setattr(sites, "open_session", lambda *_: Mock(api=api))
    monkeypatch.setattr(site_checks, "_find_ingress_addresses", lambda _: ["ingress"])
    monkeypatch.setattr(site_checks, "_has_dns_record", lambda _: True)
    monkeypatch.setattr(site_checks, "_request", api.respond)
    monkeypatch.setattr(site_checks, "ERROR_SECONDS", 0)
    monkeypatch.setattr(sites, "POLL_SECONDS", 0)
    monkeypatch.setattr(sites, "fit_project", api.fit)
    return api


@pytest.fixture
def world(request, beside, cluster_sites, monkeypatch, tmp_path):
    """A cluster whose node lab-2 has the volume shop/data, with a backup from ten minutes ago."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
    world = World(beside, monkeypatch, tmp_path, getattr(request, "param", ""))
    world.volumes = [DATA]
    world.backups = [replace(BACKUP, created_at=time.time() - 600)]
    monkeypatch.setattr(ClusterAccess, "list_objects", lambda *_: resolve([]))
    monkeypatch.setattr(VolumePlacer, "choose_node", lambda *_: resolve("lab-1"))
    monkeypatch.setattr("fairlead_cli.commands.access.kubeconfig._choose_routes", lambda *_: resolve(None))
    monkeypatch.setattr(steps, "STALL_TIMEOUT_SECONDS", 4)
    monkeypatch.setattr(restore_agent, "add_ready_node", partial(restore_agent.add_ready_node, address="192.0.2.14"))
    monkeypatch.setattr(observations, "get_cluster", get_settled_cluster)
    monkeypatch.setattr(observations, "read_lost_node_view", lambda *_: LostNodeView("lab"))
    monkeypatch.setattr(observations, "RETRY_SECONDS", 0.01)
    return world


async def get_settled_cluster(client, name):
    """Fake agents cannot change etcd members, so a change of the control plane would never complete."""
    cluster = await get_cluster(client, name)
    if cluster.state == clusters_pb2.CLUSTER_STATE_CHANGING:
        cluster.state = clusters_pb2.CLUSTER_STATE_READY
    return cluster


@pytest.fixture
def lose(world, beside):
    def disconnect(*nodes):
        beside.do(world.lab.disconnect(*nodes))
        beside.server.ahead = RECONNECT_GRACE_SECONDS
        world.nodes_with_data = set()

    return disconnect


@pytest.fixture
def restore(fairlead, monkeypatch):
    """A function that runs the command for lab-2, and types the given answers."""

    def run(*options, answers=""):
        monkeypatch.setattr("sys.stdin", io.StringIO("".join(f"{answer}\n" for answer in answers)))
        return fairlead("restore", "--lost", "lab-2", *options)

    return run


@pytest.fixture
def takeover(monkeypatch):
    """The controller seems unreachable until the returned step has run."""
    step = Mock(return_value="")
    plan = Plan(result={"controller": "192.0.2.1:7071"})
    plan.add("Controller", step, on="lab-1", change="restore the controller")
    view = LostNodeView("lab", claims=[DATA.claim], survivors={"lab-1": "192.0.2.1"})
    monkeypatch.setattr(recovery, "_read_situation", lambda _: Situation(outage="" if step.called else "down"))
    monkeypatch.setattr(observations, "read_lost_node_view", lambda *_: view)
    monkeypatch.setattr(observations, "open_servers", lambda *_: nullcontext([build_server()]))
    monkeypatch.setattr(preview._Takeover, "build_plan", lambda self: setattr(self, "plan", plan) or plan)
    step.plan = plan
    return step


def list_roles(fairlead):
    nodes = json.loads(fairlead("node", "ls", "-o", "json").out)
    return {node["name"].removeprefix("nodes/"): node["role"] for node in nodes}


def mark_restored(world):
    world.volumes = [replace(DATA, node="lab-1")]
    world.nodes_with_data = {"lab-1"}


def test_one_confirmation_restores_the_volume_and_a_second_run_does_nothing(world, lose, restore, fairlead, tmp_path):
    servers = dict.fromkeys(world.lab.agents, "https://127.0.0.1:1")
    (tmp_path / "kubeconfig").write_text(
        dump_kubeconfig(build_kubeconfig("lab", servers["lab-2"], b"", b"", b"", servers))
    )
    lose("lab-2")
    document = json.loads(restore("--dry-run", "-o", "json").out)
    assert DATA.claim in document["changes"]["Volumes"][0]
    assert restore(answers="n").code == 1
    assert ("lab-2" in list_roles(fairlead), world.list_operations()) == (True, [])

    result = restore("-o", "json", answers="y")
    assert result.code == 0, result
    assert [item["backup"]["id"] for item in json.loads(result.out)["volumes"]["operations"]] == [BACKUP.id]
    assert len(json.loads(result.out)["dns_records"]["addresses"]) == 2
    assert "lab-2" not in list_roles(fairlead)
    assert "fairlead-lab@lab-2" not in get_servers(read_kubeconfig(tmp_path / "kubeconfig"))

    mark_restored(world)
    result = restore("-o", "json")
    assert (result.code, json.loads(result.out)["changes"]) == (0, {})


def test_run_after_an_interruption_confirms_and_restores_the_volume(world, lose, restore, fairlead):
    lose("lab-2")
    assert fairlead("node", "forget", "lab-2", "-y").code == 0
    assert (restore().code, world.list_operations()) == (1, [])
    assert restore(answers="y").code == 0
    assert [item.claim for item in world.list_operations()] == [DATA.claim]


def test_restore_names_the_image_that_it_waits_for(world, lose, restore, beside, monkeypatch):
    def list_recovering():
        has_waited = any(RESTIC_IMAGE in line for line in lines)
        return set() if has_waited else {RESTIC_IMAGE}

    async def execute(node_id, instruction, *arguments):
        if instruction.HasField("find_images"):
            return session_pb2.InstructionResult()
        return await original(node_id, instruction, *arguments)

    lines = []
    original = beside.server.deps.instructions.execute
    monkeypatch.setattr(beside.server.deps.instructions, "execute", execute)
    monkeypatch.setitem(vars(beside.server.deps.volumes._deps), "get_recovering_images", list_recovering)
    monkeypatch.setattr(driver, "RETRY_SECONDS", 0.05)
    monkeypatch.setattr("fairlead_cli.framework.volume_operations.print_err", lines.append)
    lose("lab-2")
    assert restore("-y").code == 0
    assert not list_recovering()


def test_running_server_unknown_node_and_lost_quorum_are_refused(world, lose, restore, fairlead, monkeypatch):
    assert restore("-y").code == 1
    assert fairlead("restore", "--lost", "typo", "-y").code == 1
    assert fairlead("restore", "--with", "lab-4").code == 1
    lose("lab-2")
    with monkeypatch.context() as patch:  # only the agent has stopped
        patch.setattr(observations, "read_lost_node_view", lambda *_: LostNodeView("lab", is_running=True))
        assert restore("-y").code == 1
    assert restore("-y", "--with", "lab-1").code == 1
    lose("lab-3")
    result = restore("-y")
    assert (result.code, "fairlead cluster recover lab" in result.err) == (1, True)
    assert (len(list_roles(fairlead)), world.list_operations()) == (3, [])


@pytest.mark.parametrize(("options", "answers"), [(("-y", "--allow-no-copy"), ""), ((), "y")])
def test_volume_without_a_copy_requires_consent_and_delays_no_other_site(
    world, lose, restore, cluster_sites, fairlead, options, answers
):
    blog = replace(DATA, claim="blog/data", name="pv-2", path=DATA.path.replace("shop", "blog"))
    world.volumes.append(blog)
    cluster_sites.objects += [
        build_workload(key="blog/web"),
        build_unscheduled_pod(app="blog/web"),
        build_service("blog/web"),
        build_ingress("blog/web", "blog.example.com"),
    ]
    lose("lab-2")
    assert (restore("-y").code, "lab-2" in list_roles(fairlead), world.list_operations()) == (1, True, [])
    result = restore(*options, "-o", "json", answers=answers)
    document = json.loads(result.out)
    assert (result.code, [item.claim for item in world.list_operations()]) == (2, [DATA.claim])
    assert {site["hostname"]: site["works"] for site in document["sites"]} == {HOST: True, "blog.example.com": False}
    assert blog.path in " ".join(document["notes"])
    assert restore("-y").code == 2


@pytest.mark.parametrize(("statuses", "seconds", "code"), [([500], 0, 2), ([500, 200], 60, 0), ([400], 0, 0)])
def test_command_fails_if_a_site_does_not_work(
    world, lose, restore, cluster_sites, monkeypatch, statuses, seconds, code
):
    monkeypatch.setattr(sites, "RECONNECT_SECONDS", seconds)
    cluster_sites.statuses[HOST] = list(statuses)
    cluster_sites.objects += [build_workload(0, "old/web"), build_service("old/web"), build_ingress("old/web", "old")]
    lose("lab-2")
    assert (restore("-y").code, cluster_sites.requested) == (code, [HOST] * len(statuses))


@pytest.mark.parametrize(
    ("path", "page", "code"), [("/", site_checks._NO_ROUTE, 2), ("/api", site_checks._NO_ROUTE, 0), ("/", b"{}", 0)]
)
def test_site_without_its_route_fails(world, lose, restore, cluster_sites, monkeypatch, path, page, code):
    monkeypatch.setattr(sites, "RECONNECT_SECONDS", 0)
    [ingress] = [item for item in cluster_sites.objects if item["kind"] == "Ingress"]
    ingress["spec"]["rules"][0]["http"]["paths"][0]["path"] = path
    cluster_sites.statuses[HOST] = [404]
    cluster_sites.pages[HOST] = page
    lose("lab-2")
    assert (restore("-y").code, cluster_sites.requested) == (code, [HOST])


def test_crashing_pod_is_replaced_and_awaited_with_its_cause(world, lose, restore, cluster_sites, monkeypatch):
    monkeypatch.setattr(sites, "STALL_TIMEOUT_SECONDS", 0)
    unrelated = [build_workload(key="tools/web"), build_pod(crashing(), app="tools/web")]
    cluster_sites.objects = build_site(build_pod(crashing()), *unrelated)
    lose("lab-2")
    result = restore("-y")
    assert (result.code, cluster_sites.deleted) == (2, ["/api/v1/namespaces/shop/pods/web-a"])
    assert ("Deployment shop/web" in result.out, "tools/web" in result.out) == (True, False)

    statuses = []

    def recover(status):
        statuses.append(status)
        cluster_sites.objects = build_site()

    monkeypatch.setattr(sites, "STALL_TIMEOUT_SECONDS", 60)
    assert sites.wait_for_workloads(Mock(api=cluster_sites), RestoreOutcome(), recover) == []
    assert ["web-a" in status for status in statuses] == [True]


@pytest.mark.parametrize("step", ["follow_operations", "read_outcome"])
def test_run_after_ctrl_c_knows_the_restored_namespaces(
    world, lose, restore, fairlead, cluster_sites, monkeypatch, step
):
    lose("lab-2")
    with monkeypatch.context() as patch:
        owner = volume_changes if step == "follow_operations" else observations
        patch.setattr(owner, step, Mock(side_effect=KeyboardInterrupt))
        result = restore("-y")
    assert (result.code, "`fairlead restore --lost lab-2 --yes`" in result.err) == (130, True), result
    assert fairlead("volume", "ls", "--wait").code == 0
    mark_restored(world)
    cluster_sites.annotate(DATA.claim, "lab-2")
    assert "shop" in json.loads(restore("--dry-run", "-o", "json").out)["changes"]["Projects"][0]
    assert (restore().code, cluster_sites.fitted) == (1, [])
    assert (restore("-y").code, cluster_sites.fitted, len(world.list_operations())) == (0, [("shop", True)], 1)


def test_only_the_projects_of_the_lost_node_are_fitted(world, lose, restore, cluster_sites):
    lose("lab-2")
    cluster_sites.annotate(DATA.claim, "lab-2")
    cluster_sites.annotate("earlier/data", "lab-2")
    cluster_sites.annotate("other/data", "lab-9")
    cluster_sites.annotate("undone/data")
    cluster_sites.annotate("undone/uploads", "lab-2")
    assert (restore("-y").code, cluster_sites.fitted) == (0, [("earlier", True), ("shop", False)])


def test_project_with_a_volume_from_an_earlier_loss_is_copied_first(world, lose, restore, cluster_sites):
    lose("lab-2")
    cluster_sites.annotate(DATA.claim, "lab-2")
    cluster_sites.annotate("shop/earlier", "lab-9")
    assert (restore("-y").code, cluster_sites.fitted) == (0, [("shop", True)])


def test_later_restore_by_a_user_is_not_fitted(world, lose, restore, cluster_sites):
    lose("lab-2")
    assert restore("-y").code == 0
    mark_restored(world)
    cluster_sites.annotate(DATA.claim)
    assert (restore("-y").code, cluster_sites.fitted) == (0, [])


def test_failed_migration_is_reported_and_stops_no_other_project(monkeypatch):
    fit = Mock(side_effect=[Refused("Job migrate has failed.", ""), None])
    monkeypatch.setattr(sites, "fit_project", fit)
    [failure] = sites.fit_restored_projects(Mock(), RestoreOutcome(projects={"blog", "shop"}))
    assert ("blog" in failure, fit.call_count) == (True, 2)


def test_run_after_a_second_failure_restores_the_volume(world, lose, restore):
    world.errors["stage"] = Refused("The disk of lab-1 has failed.", "")
    lose("lab-2")
    result = restore("-y")
    assert (result.code, "`fairlead restore --lost lab-2 --yes`" in result.out) == (2, True), result
    world.errors.clear()
    assert restore("-y").code == 0
    assert sorted(bool(item.error) for item in world.list_operations()) == [False, True]


def test_rollback_of_an_earlier_run_is_followed_by_a_new_restore(world, lose, restore, monkeypatch):
    def interrupt_rollback(*_):
        wait_until(lambda: world.list_operations()[0].phase == "roll-back", description="", timeout=30, advice=str)
        raise KeyboardInterrupt

    def follow_after_repair(*arguments):
        world.errors.clear()
        return follow(*arguments)

    follow = volume_changes.follow_operations
    world.errors = {"stage": Refused("The disk is full.", ""), "roll-back": Unreachable("lab-1 is unreachable.")}
    monkeypatch.setattr(driver, "RETRY_SECONDS", 0.05)
    lose("lab-2")
    monkeypatch.setattr(volume_changes, "follow_operations", interrupt_rollback)
    assert restore("-y").code == 130
    monkeypatch.setattr(volume_changes, "follow_operations", follow_after_repair)
    assert (restore("-y").code, len(world.list_operations())) == (0, 2)


@pytest.mark.parametrize("world", ["", NAMED_SPEC], indirect=True, ids=["count", "names"])
def test_new_node_joins_the_control_plane_in_a_later_run(world, lose, restore, fairlead, beside):
    lose("lab-2")
    assert restore("-y").code == 0
    mark_restored(world)
    beside.do(world.lab.connect("lab-4"))
    result = restore("--with", "lab-4", "-y", *SKIPS)
    assert result.code == 0, result
    assert list_roles(fairlead) == dict.fromkeys(("lab-1", "lab-3", "lab-4"), "control-plane")
    assert json.loads(restore("--with", "lab-4", "-o", "json").out)["changes"] == {}


@pytest.mark.parametrize("world", [NAMED_SPEC], indirect=True, ids=["names"])
def test_new_server_is_added_after_the_volumes_and_awaited_after_the_spec(
    world, lose, restore, fairlead, beside, monkeypatch
):
    def start_agent(_):
        assert world.list_operations()
        beside.do(world.lab.connect("lab-4"))
        return "connected"

    plan = Plan()
    agent = plan.add("Agent", start_agent)
    plan.add("Node", lambda _: f"revision {beside.store(lambda stored: stored.clusters.get('lab')).revision}", agent)
    monkeypatch.setattr(observations, "open_servers", lambda *_: nullcontext([build_server(hostname="lab-4")]))
    monkeypatch.setattr(steps, "plan_node_add", lambda *_: plan)
    lose("lab-2")
    result = restore("--with", "admin@new", *SKIPS, answers="y")
    assert (result.code, list_roles(fairlead)["lab-4"]) == (0, "control-plane"), result
    assert "Node: revision 2" in result.err


@pytest.mark.parametrize("world", [NAMED_SPEC], indirect=True, ids=["names"])
def test_spec_with_files_is_changed_only_if_the_files_are_unedited(world, lose, restore, fairlead, beside, tmp_path):
    (tmp_path / "cluster.yaml").write_text(f"{NAMED_SPEC}  dns: {{zones: {{example.com: zone}}}}\n")
    zone = tmp_path / "zone"
    zone.write_text(ZONE)
    result = fairlead("apply", "-y", "--no-wait")
    assert result.code == 0, result
    lose("lab-2")
    beside.do(world.lab.connect("lab-4"))
    command = ("--with", "lab-4", "-y", *SKIPS)
    zone.unlink()
    assert restore(*command).code == 1
    mark_restored(world)
    zone.write_text(f"{ZONE}edited IN A 192.0.2.9\n")
    assert restore(*command).code == 1
    assert beside.store(lambda stored: stored.clusters.get("lab")).revision == 2

    zone.write_text(ZONE)
    result = restore(*command)
    assert (result.code, list_roles(fairlead)["lab-4"]) == (0, "control-plane"), result
    assert "lab-4" in (tmp_path / "cluster.yaml").read_text()


def test_command_waits_until_a_new_controller_may_forget_the_node(world, lose, restore, beside, monkeypatch):
    monkeypatch.setattr(observations, "read_lost_node_view", lambda *_: LostNodeView())
    lose("lab-2")
    beside.server.ahead -= 5
    assert (restore("-y", "--assume-stopped").code, len(world.list_operations())) == (0, 1)


def test_node_that_is_known_to_be_stopped_gets_no_time_to_reconnect(world, lose, restore, beside, fairlead):
    lose("lab-2")
    beside.server.ahead = 0
    assert fairlead("node", "forget", "lab-2", "-y").code == 1
    assert (restore("-y").code, len(world.list_operations())) == (0, 1)


def test_another_admin_reaches_the_survivor_by_name_or_by_address(world, lose, restore, takeover, monkeypatch):
    def open_servers(targets, *_):
        tried.extend(targets)
        if targets != reachable:
            raise Refused("Cannot run commands as root on every server.", "")
        return nullcontext([build_server()])

    monkeypatch.setattr(observations, "open_servers", open_servers)
    for reachable, code in ((["lab-1"], 0), (["192.0.2.1"], 0), ([], 1)):
        tried = []
        result = restore("--dry-run")
        assert (result.code, tried[-1:]) == (code, reachable or ["192.0.2.1"])
    assert "--host USER@192.0.2.1" in result.err


def test_machine_without_recovery_files_is_told_about_both(world, restore, takeover, monkeypatch):
    monkeypatch.setattr(observations, "read_lost_node_view", lambda *_: LostNodeView())
    assert all(term in restore("--dry-run").err for term in ("emergency kubeconfig", "--key-file", "--host"))


def test_takeover_mentions_dns_records_only_without_dns_failover(world):
    access = FleetAccess("", context=contexts.find("test"))
    takeover = TakeoverPlanner(Mock(), access, ())
    assert takeover._needs_dns_change()
    access.call = lambda *_: dns_pb2.GetDnsFailoverResponse(failover={"provider": "rfc2136"})
    assert not takeover._needs_dns_change()


def test_failed_copy_is_not_listed_if_its_result_is_verified():
    volume = volumes_pb2.Volume()
    volume.operations.add(id="a", action="backup", uses_copy=True, phase="failed", create_time={"seconds": 10})
    volume.copies.add(create_time={"seconds": 9}, verify_time={"seconds": 9})
    volume.copies.add(create_time={"seconds": 11})
    assert _list_notable_operations(volume)
    volume.copies[1].verify_time.seconds = 12
    assert not _list_notable_operations(volume)


@pytest.mark.parametrize(("renewals", "is_running"), [("aa", False), ("ab", True)])
def test_emergency_kubeconfig_shows_the_volumes_and_a_running_kubelet(monkeypatch, renewals, is_running):
    def build_volume(node, phase):
        affinity = {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"values": [node]}]}]}}
        reference = {"namespace": node, "name": phase}
        return {"spec": {"nodeAffinity": affinity, "claimRef": reference}, "status": {"phase": phase}}

    node = {"metadata": {"name": "lost"}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}}
    volumes = [build_volume("lost", "Bound"), build_volume("lost", "Released"), build_volume("kept", "Bound")]
    responses = [{"items": [node]}, *({"spec": {"renewTime": item}} for item in renewals), {"items": volumes}]
    config = build_kubeconfig("main", "https://a", b"", b"", b"", {"lost": "https://a", "kept": "https://b"})
    monkeypatch.setattr(lost_node_view.emergency_kubeconfig, "list_clusters", lambda _: ["main"])
    monkeypatch.setattr(
        lost_node_view.emergency_kubeconfig, "find_own", lambda *_: Mock(config=config, is_read_only=False)
    )
    monkeypatch.setattr(lost_node_view, "list_responding", lambda *_: ["kept"])
    monkeypatch.setattr(lost_node_view, "ApiClient", lambda _: Mock(get=Mock(side_effect=responses)))
    monkeypatch.setattr(lost_node_view, "LEASE_SECONDS", 0)
    view = lost_node_view.read_lost_node_view(Mock(), "lost")
    assert view == LostNodeView("main", is_running, ["lost/Bound"], {"kept": "b"})


@pytest.mark.parametrize(("seconds", "is_running"), [(60, False), (0, True)])
def test_read_only_kubeconfig_waits_until_the_node_is_not_ready(monkeypatch, seconds, is_running):
    nodes = [{"status": {"conditions": [{"type": "Ready", "status": status}]}} for status in ("True", "Unknown")]
    monkeypatch.setattr(lost_node_view, "NOT_READY_SECONDS", seconds)
    monkeypatch.setattr(lost_node_view, "POLL_SECONDS", 0)
    assert lost_node_view._stays_ready(Mock(get=Mock(side_effect=nodes)), "lost") == is_running


def test_takeover_needs_one_confirmation_if_the_copies_are_recent(world, lose, restore, takeover):
    lose("lab-2")
    assert (restore(answers="n").code, takeover.called) == (1, False)
    result = restore(answers="y")
    assert (result.code, takeover.call_count, len(world.list_operations())) == (0, 1, 1), result


@pytest.mark.parametrize("ages", [[], [86_400]], ids=["no copy", "old copy"])
def test_worse_copies_stop_the_command_before_the_node_is_forgotten(world, lose, restore, takeover, fairlead, ages):
    world.backups = [replace(BACKUP, created_at=time.time() - age) for age in ages]
    lose("lab-2")
    assert (restore(answers="yn").code, takeover.called) == (1, True)
    assert ("lab-2" in list_roles(fairlead), world.list_operations()) == (True, [])


def test_node_that_may_still_run_requires_a_terminal_or_a_flag(world, lose, restore, fairlead, monkeypatch):
    lose("lab-2")
    read = Mock(side_effect=[LostNodeView(), LostNodeView("lab", is_running=True)])
    monkeypatch.setattr(observations, "read_lost_node_view", read)
    assert restore("-y", "--assume-stopped").code == 1
    monkeypatch.setattr(observations, "read_lost_node_view", lambda *_: LostNodeView())
    assert "Cannot check whether lab-2 still runs" in restore("--dry-run").out
    assert (restore("-y").code, restore(answers="y").code, "lab-2" in list_roles(fairlead)) == (1, 1, True)
    assert (restore("-y", "--ignore-unreachable").code, "lab-2" in list_roles(fairlead)) == (1, True)
    assert restore("-y", "--assume-stopped").code == 0


@pytest.fixture
def s3_outage(world, lose, monkeypatch):
    """lab-2 is lost, S3 is down, and lab-1 has a copy of the volume."""
    lose("lab-2")
    read = VolumeManager.get_inventory

    async def add_copies(*arguments):
        copies = VolumeRepository("volumes/lab/lab-1+data", DATA, tuple(world.backups))
        return replace(await read(*arguments), repositories=(copies,))

    monkeypatch.setattr(VolumeManager, "get_inventory", add_copies)
    monkeypatch.setattr(VolumeCatalog, "scan", lambda *_: resolve(Unreachable("S3 is down.")))


def test_restore_without_s3_requires_its_own_consent(world, s3_outage, restore):
    assert (restore("-y", "--assume-stopped").code, world.list_operations()) == (1, [])
    result = restore("-y", "--ignore-unreachable")
    assert (result.code, [item.holder for item in world.list_operations()]) == (0, ["lab-1"]), result


def test_ignoring_s3_restores_no_older_copy_than_the_previewed_one(world, s3_outage, restore, monkeypatch):
    start = steps.restore_missing_volumes

    def lose_newest_copy(*arguments):
        world.backups = [replace(BACKUP, id="b" * 64)]
        return start(*arguments)

    monkeypatch.setattr(steps, "restore_missing_volumes", lose_newest_copy)
    assert (restore("-y", "--ignore-unreachable").code, world.list_operations()) == (2, [])


def test_volume_restore_continues_without_s3_only_with_its_own_option(world, s3_outage, fairlead):
    command = ("volume", "restore", "--missing", "--ignore-unreachable", "-y")
    assert fairlead("node", "forget", "lab-2", "-y").code == 0
    assert (fairlead(*command).code, world.list_operations()) == (1, [])
    assert (fairlead(*command, "--ignore-s3").code, len(world.list_operations())) == (0, 1)


def test_shrunk_volume_returns_from_the_previewed_copy_and_the_larger_one_is_named(world, lose, restore):
    larger = replace(BACKUP, id="b" * 64, created_at=BACKUP.created_at - 3600, size=3 * BACKUP.size + (1 << 30))
    world.backups = [BACKUP, larger]
    lose("lab-2")
    result = restore("-y", "--assume-stopped")
    assert (result.code, [item.backup.id for item in world.list_operations()]) == (0, [BACKUP.id]), result
    assert f"--backup {larger.id[:12]}" in result.out


def test_warnings_about_copies_are_in_the_preview_and_need_no_second_confirmation(world, lose, restore, fairlead):
    larger = replace(BACKUP, id="b" * 64, created_at=BACKUP.created_at - 3600, size=3 * BACKUP.size + (1 << 30))
    world.backups.append(larger)
    lose("lab-2")
    assert fairlead("node", "forget", "lab-2", "-y").code == 0
    assert larger.id[:12] in restore("--dry-run").out
    assert (restore(answers="y").code, len(world.list_operations())) == (0, 1)


@pytest.mark.parametrize("has_s3", [True, False])
def test_failed_volume_listing_is_retried_and_then_refused(world, lose, restore, fairlead, monkeypatch, has_s3):
    if not has_s3:
        world.bucket = None
    lose("lab-2")
    world.outages = [Unreachable("The API server is down.")] * 100
    with monkeypatch.context() as patch:
        patch.setattr(observations, "PATIENCE_SECONDS", 0)
        assert (restore("-y", "--allow-no-copy").code, "lab-2" in list_roles(fairlead)) == (1, True)
    del world.outages[2:]
    assert DATA.claim in restore("--dry-run").out


def test_incomplete_takeover_stops_before_the_node_is_forgotten(world, lose, restore, takeover, fairlead):
    takeover.plan.exit_code = 2
    lose("lab-2")
    result = restore("-y")
    assert (result.code, "lab-2" in list_roles(fairlead), world.list_operations()) == (2, True, [])
    assert "restore --lost lab-2" in result.out


def test_new_server_with_the_lost_name_is_refused(world, lose, restore, fairlead, monkeypatch):
    monkeypatch.setattr(observations, "open_servers", lambda *_: nullcontext([build_server(hostname="lab-2")]))
    lose("lab-2")
    assert fairlead("node", "forget", "lab-2", "-y").code == 0
    assert restore("--dry-run", "--with", "admin@new").code == 1


def test_controller_that_was_only_slow_is_used_instead_of_a_refusal(world, lose, restore, takeover, monkeypatch):
    lose("lab-2")
    monkeypatch.setattr(recovery, "_read_situation", Mock(side_effect=[Situation(outage="slow"), Situation()]))
    monkeypatch.setattr(observations, "read_lost_node_view", lambda *_: LostNodeView())
    assert DATA.claim in json.loads(restore("--dry-run", "-o", "json").out)["changes"]["Volumes"][0]


def test_snapshot_restore_is_suggested_if_no_api_server_responds(world, restore, takeover, monkeypatch):
    monkeypatch.setattr(observations, "read_lost_node_view", lambda *_: LostNodeView())
    assert "backup snapshot restore" in restore("--dry-run").err
    assert "backup snapshot restore" in restore("--dry-run", "--host", "lab-1").out


def test_preview_names_the_copy_that_the_controller_has_chosen():
    listing = volumes_pb2.ListVolumesResponse(unsupported_volumes=[{"claim": "a/csi", "node": "web-1"}])
    listing.volumes.add(
        claim="a/db", node="web-1", recovery={"create_time": {"seconds": 2}}, copies=[{"create_time": {"seconds": 5}}]
    )
    assert loss.find_copies(listing, "web-1") == {"a/db": 2, "a/csi": loss.NO_COPY}


@pytest.mark.parametrize(
    ("own", "other", "new", "has_followed"),
    [
        ("b", "x", "", True),
        ("ab", "", "", False),
        ("b", "a", "", False),
        ("b", "", "new", False),
        ("bc", "", "new", True),
    ],
)
def test_dns_has_followed_without_the_lost_address_and_with_the_new_one(own, other, new, has_followed):
    failover = dns_pb2.DnsFailover(
        applied=True,
        servers=[{"node": "kept", "addresses": ["b"]}, {"node": "new", "addresses": ["c"]}],
        records=[{"addresses": [*own], "other_addresses": [*other]}],
    )
    assert loss.has_dns_followed(failover, "lost", ["a"], new) == has_followed
