"""`fairlead fleet uninstall` deletes only Fairlead's data, and only the data that its plan names."""

import subprocess
import sys
from unittest.mock import Mock

import pytest

from fairlead.api.v1 import nodes_pb2
from fairlead_cli.bringup.processes import StepError
from fairlead_cli.install.access import FleetAccess
from fairlead_cli.install.removal import plan_removal
from fairlead_cli.install.reset import build_reset_archive
from fairlead_cli.kubeconfigs.kubeconfig_file import assemble_kubeconfig, merge_kubeconfigs, remove_plugin_entries
from fairlead_testing.install_servers import CONTROLLER, DirectoryHost, build_server, write_programs
from fairlead_wire.errors import Refused

BEFORE, JOINED, AFTER = 100, 200, 300
IDENTITY, ETCD = "/var/lib/fairlead/identity.json", "/var/lib/etcd/data"
PVC = "pvc-00000000-0000-0000-0000-000000000000"
VOLUME = f"/opt/local-path-provisioner/{PVC}"


@pytest.fixture
def host(tmp_path):
    host = DirectoryHost(tmp_path)
    host.put(IDENTITY, born_at=JOINED)
    return host


def uninstall(host, destroy_data):
    """Run the plan, and return the paths whose deletion it announced."""
    plan = plan_removal([build_server(host=host)], FleetAccess("fairlead fleet uninstall"), destroy_data)
    for step in plan.steps:
        step.action(print)
    return {change.partition("DELETE ")[2] for change in plan.changes[host.name]} - {""}


@pytest.mark.parametrize("keeps_first", [False, True])
def test_only_announced_data_of_this_node_is_destroyed(host, keeps_first):
    own = dict.fromkeys((ETCD, f"{VOLUME}_web", f"/srv/my volumes/{PVC}_db"), AFTER)
    own[f"/srv/my volumes/.fairlead/{PVC}_db.before-1"] = AFTER
    others = {f"{VOLUME}_k3s": BEFORE} | dict.fromkeys(("/var/lib/etcd/member", "/srv/my volumes/photos"), AFTER)
    for path, born_at in (own | others).items():
        host.put(f"{path}/file", born_at=born_at)
    host.locate(f"{VOLUME}_link").symlink_to(host.locate("/srv/my volumes/photos"))
    host.read("record_volume_directories", "/srv/my volumes")

    def list_remaining():
        return {path for path in own | others if host.locate(f"{path}/file").exists()}

    if keeps_first:
        assert uninstall(host, destroy_data=False) == set()
        assert list_remaining() == {*own, *others}
        assert not host.locate(IDENTITY).exists()
    assert uninstall(host, destroy_data=True) == set(own)
    assert list_remaining() == set(others)
    assert not host.locate("/var/lib/fairlead").exists()


@pytest.mark.parametrize(
    ("file", "content", "born_at"),
    [("identity.json", "", 0), ("journal", "", AFTER), ("kept-data", f"{JOINED} {{}}\n", AFTER)],
    ids=["no-birth-times", "never-joined", "recreated-after-uninstall"],
)
def test_data_without_proof_of_ownership_is_foreign(tmp_path, file, content, born_at):
    host = DirectoryHost(tmp_path)
    host.put(f"/var/lib/fairlead/{file}", content.format(host.locate(ETCD)), born_at)
    host.put(f"{ETCD}/file", born_at=born_at)
    assert host.read("list_data") == f"other {born_at} {ETCD}"


def test_link_is_followed_only_to_a_directory_named_after_fairlead(host):
    for name in ("shared", "fairlead"):
        host.put(f"/mnt/{name}/file")
        host.locate(f"/var/{name}").symlink_to(host.locate(f"/mnt/{name}"))
    host.read("remove_paths", "/var/fairlead")
    with pytest.raises(StepError, match="/var/shared"):
        host.read("remove_paths", "/var/shared")
    assert [path.parent.name for path in host.root.glob("mnt/*/file")] == ["shared"]


@pytest.mark.parametrize(
    "directory",
    ["/srv/volume", "/srv/my volume"],
)
def test_directory_that_contains_a_mount_is_not_deleted(host, directory):
    host.put(f"{directory}/share/file")
    mount_point = str(host.locate(f"{directory}/share")).replace(" ", r"\040")  # as the kernel does
    host.put("/proc/self/mountinfo", f"2 1 8:1 /photos {mount_point} rw\n")
    with pytest.raises(StepError, match="/share"):
        host.read("remove_paths", directory)
    assert host.locate(f"{directory}/share/file").exists()


def test_volume_jobs_can_thaw_their_pods_before_they_are_removed(host):
    docker = 'case "$*" in ps*volume-job) echo job ;; *" job") echo "$1" >>calls ;; esac'
    write_programs(host.root / "bin", "xargs", {"docker": docker})
    host.read("remove_agent", "keep")
    assert host.locate("calls").read_text().split() == ["stop", "rm"]


def test_agent_stays_while_components_exist(host):
    write_programs(host.root / "bin", stubs={"docker": "echo 0123abcd"})
    with pytest.raises(StepError, match="components"):
        host.read("remove_agent", "destroy")
    assert host.locate(IDENTITY).exists()


@pytest.mark.parametrize(("mode", "is_kept"), [("keep", True), ("", True), ("destroy", False)])
def test_controller_data_is_deleted_only_on_request(host, mode, is_kept):
    files = [f"/var/lib/fairlead-controller/{name}" for name in ("fairlead.db", "seal.key")]
    for file in files:
        host.put(file)
    host.read("remove_controller", mode)
    assert [host.locate(file).exists() for file in files] == [is_kept] * 2


@pytest.mark.parametrize(
    ("first", "second", "node", "expected"),
    [
        ({}, {"docker_version": ""}, {}, "web-2 (docker)"),
        ({}, {"has_components": 1}, {}, "web-2 (cluster)"),
        ({"has_controller_data": 1, "has_database": 1}, {}, {}, "web-1 (controller)"),
        (CONTROLLER | {"controller_state": "exited"}, {}, {}, "web-1 (controller)"),
        (CONTROLLER, {"node_fleet": "theirs"}, {}, "web-2 (fleet)"),
        (CONTROLLER, {}, {"state": nodes_pb2.NODE_STATE_REACHABLE}, "member"),
        (CONTROLLER, {"node_id": "n2"}, {"state": nodes_pb2.NODE_STATE_UNREACHABLE}, "member"),
        (CONTROLLER, {"node_id": "n2", "has_components": 1}, {"state": nodes_pb2.NODE_STATE_REACHABLE}, "web-2"),
    ],
)
def test_unsafe_removal_is_refused(first, second, node, expected):
    access = Mock(FleetAccess, run=lambda _: [nodes_pb2.Node(name="nodes/member", id="n2", **node)])
    with pytest.raises(Refused) as raised:
        plan_removal([build_server(**first), build_server(2, **second)], access, destroy_data=True)
    assert [problem.where for problem in raised.value.problems] == [expected]


FORGOTTEN = {"has_components": 1, "node_id": "n2", "node_fleet": "ours"}


@pytest.mark.parametrize(
    ("is_member", "force", "is_reset"),
    [(False, False, True), (None, False, False), (None, True, True), (True, True, False)],
    ids=["forgotten", "no-controller", "forced", "forced-member"],
)
def test_only_a_server_that_has_left_its_fleet_is_reset(monkeypatch, is_member, force, is_reset):
    monkeypatch.setattr("fairlead_cli.install.reset.probe_membership", lambda *_: is_member)
    servers = [build_server(2, **FORGOTTEN)]
    if is_reset:
        reset, agent = plan_removal(servers, FleetAccess(""), False, force).steps
        assert agent.after == (reset.name,)
    else:
        with pytest.raises(Refused):
            plan_removal(servers, FleetAccess(""), False, force)


def test_removal_of_a_fleet_resets_only_its_forgotten_servers():
    member = nodes_pb2.Node(name="nodes/web-1", id="n1", cluster="clusters/a", state=nodes_pb2.NODE_STATE_REACHABLE)
    access = Mock(FleetAccess, context=None, run=Mock(side_effect=[[member], []]))
    servers = [build_server(**CONTROLLER, has_components=1, node_id="n1"), build_server(2, **FORGOTTEN)]
    steps = {step.name: step for step in plan_removal(servers, access, destroy_data=False).steps}
    assert [title for title in steps if title.startswith("Kubernetes")] == ["Kubernetes on web-2"]
    assert steps["Preparation"].after == ("Agent state on web-2",), "a refusal must precede the first deletion"


def test_reset_runs_after_the_agent_and_the_volume_jobs_have_stopped(host):
    docker = """case "$*" in
      container*) echo image ;;
      ps*volume-job) echo job ;;
      stop*|run*) for last; do :; done; echo "$1:$last" >>calls ;;
    esac"""
    write_programs(host.root / "bin", "xargs", {"docker": docker, "cat": "", "wc": "echo 7"})
    with pytest.raises(StepError, match="interrupted"):
        host.read("reset_node", "8")
    host.read("check_reset", "7")
    assert host.locate("calls").read_text().split() == ["run:--check"]
    host.locate("calls").unlink()
    host.read("reset_node", "7")
    calls = host.locate("calls").read_text().split()
    assert calls == ["run:--check", "stop:fairlead-agent", "stop:job", "run:/reset.zip"]


def test_refused_reset_leaves_the_agent_running(host):
    docker = """case "$1" in
      container) echo image ;;
      run) echo "no journal" >&2; exit 1 ;;
      *) echo "$1" >>calls ;;
    esac"""
    write_programs(host.root / "bin", "xargs", {"docker": docker, "cat": "", "wc": "echo 7"})
    with pytest.raises(StepError, match="No journal"):
        host.read("reset_node", "7")
    assert not host.locate("calls").exists()


@pytest.mark.slow
def test_reset_archive_has_all_of_its_fairlead_modules(tmp_path):
    archive = tmp_path / "reset.zip"
    archive.write_bytes(build_reset_archive())
    script = """import sys
sys.path.insert(0, sys.argv[1])
import fairlead_agent.reset
print(*(module.__file__ or "" for name, module in sys.modules.items() if name.startswith("fairlead")))"""
    files = subprocess.check_output([sys.executable, "-c", script, archive], text=True, timeout=120).split()
    assert {file.partition(".zip/")[0] for file in files} == {str(tmp_path / "reset")}


def test_only_the_fleets_plugin_entries_leave_the_kubeconfig():
    def add(config, cluster, user):
        added = assemble_kubeconfig(cluster, "https://a.test", {}, user, {"web-1": "https://b.test"}, "")
        return merge_kubeconfigs(config, added)

    plugin = {"exec": {"args": ["--context=ours"]}}
    others = add({"users": [{"name": "eks", "user": plugin}]}, "static", {"token": "x"})
    others = add(others, "main-2", {"exec": {"args": ["--context=ours-2"]}})
    config = add(others, "main", plugin)
    assert remove_plugin_entries(config, ["ours"]) == others | {"current-context": ""}
    assert remove_plugin_entries(config | {"current-context": "fairlead-main-2"}, ["ours"]) == others
    for sparse in ({}, {"users": None}, {"users": [{"name": "fairlead-a", "user": {"exec": {"args": None}}}, {}]}):
        assert remove_plugin_entries(sparse, ["ours"]) == sparse


@pytest.mark.parametrize("processes", ["", "4242"])
def test_pod_cgroups_are_removed_unless_they_are_in_use(host, processes):
    write_programs(host.locate("/bin"), stubs={"systemctl": '[ "$*" != "stop kubepods.slice" ] || touch stopped'})
    host.put("/run/systemd/system/unit")
    host.put("/sys/fs/cgroup/memory/kubepods.slice/pod/cgroup.procs", processes)
    host.locate("/sys/fs/cgroup/cpuset/kubepods.slice/pod").mkdir(parents=True)
    uninstall(host, destroy_data=False)
    assert host.locate("stopped").exists() == (not processes)
    assert host.locate("/sys/fs/cgroup/cpuset/kubepods.slice").exists() == bool(processes)


def test_empty_nftables_tables_stay_because_their_creator_is_unknown(host):
    write_programs(host.locate("/bin"), stubs={"nft": '[ "$1" = list ] || touch changed'})
    uninstall(host, destroy_data=True)
    assert not host.locate("changed").exists()
