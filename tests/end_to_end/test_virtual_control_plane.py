"""A virtual machine with systemd, cgroup v2 and systemd-resolved is the control plane of a single-node cluster.

The tests share one machine and run from the least to the most disruptive.
"""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest

from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.control_plane_machine import (
    NODE,
    PRIVATE_ADDRESS,
    PRIVATE_NAME,
    PUBLIC_ADDRESS,
    PUBLIC_NAME,
    STEP_TIMEOUT_SECONDS,
    ControlPlaneMachine,
    run_control_plane_machine,
)
from fairlead_testing.lab.labs import run_bare_servers
from fairlead_testing.lab.virtual_machine import build_deployment
from fairlead_testing.lab.workloads import build_object, build_pvc, wait_for_value

pytestmark = pytest.mark.usefixtures("kvm")

API_SERVICE_NAME, API_SERVICE_ADDRESS = "kubernetes.default.svc.cluster.local", "10.96.0.1"
POD, VOLUME_DATA = "keeper", "written before the restarts"
# These checks measure the speed of the machine that runs the tests, so their findings can be true there.
SPEED_CHECKS = {"etcd-disk"}


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlaneMachine]:
    """A joined server with Debian's Docker in its default configuration."""
    directory = tmp_path_factory.mktemp("machine")  # A socket path must be short.
    with (
        run_bare_servers(Lab("debian13", 1)) as fleet,
        run_control_plane_machine(fleet, directory) as server,
    ):
        server.join()
        yield server


@pytest.fixture(scope="module")
def prepared_server(server: ControlPlaneMachine) -> ControlPlaneMachine:
    """The server after the remedies of its preflight findings."""
    server.apply_remedies()
    return server


@pytest.fixture(scope="module")
def cluster(prepared_server: ControlPlaneMachine) -> ControlPlaneMachine:
    """The server as a single-node cluster."""
    prepared_server.create_cluster()
    return prepared_server


@pytest.fixture(scope="module")
def workload(cluster: ControlPlaneMachine) -> ControlPlaneMachine:
    """The cluster with a running pod that has written to its PersistentVolume."""
    container = {
        "name": "main",
        "image": "nginx",  # It has glibc's resolver, as most images do.
        "imagePullPolicy": "Never",
        "command": ["sleep", "infinity"],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    }
    volume = {"name": "data", "persistentVolumeClaim": {"claimName": POD}}
    pod = {"containers": [container], "volumes": [volume], "terminationGracePeriodSeconds": 1}
    cluster.fleet.kubectl.apply_objects(build_pvc(POD), build_deployment(POD, pod))
    cluster.fleet.kubectl.run_when_started(f"deployment/{POD}", f"echo {VOLUME_DATA} > /data/file")
    return cluster


def run_in_pod(server: ControlPlaneMachine, script: str) -> str:
    """Run a script in the pod and return its output, which is empty if the pod is not running."""
    return server.fleet.kubectl.try_run("exec", f"deployment/{POD}", "--", "sh", "-c", script).output.strip()


def resolve_in_pod(server: ControlPlaneMachine, name: str) -> str:
    """Return the IPv4 address of a name in the pod, or an empty string."""
    return run_in_pod(server, f"getent ahostsv4 {name}").partition(" ")[0]


def run_new_pod(server: ControlPlaneMachine, name: str, script: str, memory: str = "64Mi") -> str:
    """Run a script in a new pod with a memory limit, and return the reason for which its container terminated."""
    container = {
        "name": "main",
        "image": "nginx",
        "imagePullPolicy": "Never",
        "command": ["sh", "-c", script],
        "resources": {"limits": {"memory": memory}},
    }
    pod = build_object("Pod", name, containers=[container], restartPolicy="Never")
    server.fleet.kubectl("create", "-f", "-", stdin=json.dumps(pod))
    return server.fleet.kubectl.read(f"pod/{name}", ".status.containerStatuses[0].state.terminated.reason")


def wait_for_recovery(server: ControlPlaneMachine) -> None:
    """Wait until the pod resolves cluster names and the cluster is ready."""
    wait_for_value(lambda: resolve_in_pod(server, API_SERVICE_NAME), API_SERVICE_ADDRESS, STEP_TIMEOUT_SECONDS)
    server.fleet.wait_until_ready()


def list_findings(server: ControlPlaneMachine) -> set[str]:
    """Return the failed preflight checks that do not depend on the machine that runs the tests."""
    return server.fleet.findings(NODE).keys() - SPEED_CHECKS


def test_server_has_systemd_cgroup_v2_and_resolved(server: ControlPlaneMachine) -> None:
    shell = server.machine.shell
    assert shell("docker info --format '{{.CgroupDriver}} {{.CgroupVersion}}'").strip() == "systemd 2"
    assert shell("grep ^nameserver /etc/resolv.conf").split() == ["nameserver", "127.0.0.53"]
    assert shell(f"getent ahostsv4 {PRIVATE_NAME}").split()[0] == PRIVATE_ADDRESS


def test_preflight_reports_only_what_a_default_installation_is_missing(server: ControlPlaneMachine) -> None:
    assert list_findings(server) == {"inotify", "live-restore", "logging-driver", "open-files"}


def test_remedies_resolve_the_preflight_findings(prepared_server: ControlPlaneMachine) -> None:
    assert list_findings(prepared_server) == set()


def test_cluster_becomes_ready(cluster: ControlPlaneMachine) -> None:
    assert cluster.fleet.get_cluster()["state"] == "ready"
    assert cluster.list_crashed_components() == []


def test_pod_writes_to_a_volume_on_the_server(workload: ControlPlaneMachine) -> None:
    assert workload.machine.shell("cat /opt/local-path-provisioner/*/file").strip() == VOLUME_DATA


@pytest.mark.parametrize(
    ("name", "address"),
    [("kubernetes", API_SERVICE_ADDRESS), (PUBLIC_NAME, PUBLIC_ADDRESS), (PRIVATE_NAME, PRIVATE_ADDRESS)],
    ids=["cluster", "global-server", "per-link-domain"],
)
def test_pod_resolves_names(workload: ControlPlaneMachine, name: str, address: str) -> None:
    assert resolve_in_pod(workload, name) == address


def test_pod_that_exceeds_its_memory_limit_is_oom_killed(cluster: ControlPlaneMachine) -> None:
    # `tail` buffers its input until the first newline, which never comes.
    assert run_new_pod(cluster, "hungry", "exec tail /dev/zero", memory="32Mi") == "OOMKilled"


def test_nft_of_the_server_works_next_to_kube_proxy(cluster: ControlPlaneMachine) -> None:
    """Sets that nft 1.1.2 or newer has written crash older versions, such as Debian 12's."""
    assert "table ip kube-proxy" in cluster.machine.shell("nft list ruleset")
    cluster.machine.shell("echo 'table inet own { set blocked { type ipv4_addr; }; }' | nft -f -")
    cluster.machine.shell("nft add element inet own blocked '{ 192.0.2.9 }'; nft delete table inet own")


def test_preflight_has_no_findings_on_a_running_node(workload: ControlPlaneMachine) -> None:
    assert list_findings(workload) == set()


def test_docker_restart_keeps_the_pod_running(workload: ControlPlaneMachine) -> None:
    list_processes = "pgrep --full '^sleep infinity'; pgrep --exact etcd; pgrep --exact kube-apiserver"
    before = workload.machine.shell(list_processes)
    # The boot and the setup have started Docker three times, which is systemd's limit for one minute.
    workload.machine.shell("systemctl reset-failed docker.service")
    workload.machine.shell("systemctl restart docker.service", STEP_TIMEOUT_SECONDS)
    wait_for_recovery(workload)
    assert run_new_pod(workload, "after-restart", "getent hosts kubernetes") == "Completed"
    assert workload.machine.shell(list_processes) == before


def test_cluster_and_volume_survive_a_reboot(workload: ControlPlaneMachine) -> None:
    workload.machine.reboot()
    wait_for_recovery(workload)
    assert run_in_pod(workload, "cat /data/file") == VOLUME_DATA
    assert run_new_pod(workload, "after-reboot", f"getent hosts {PUBLIC_NAME}") == "Completed"
