"""A fleet that the last release has installed, managed by the current CLI. Each test continues the previous one."""

from collections import Counter
from concurrent.futures import ThreadPoolExecutor, wait
from importlib.metadata import version

import pytest

from fairlead_cli.lab.names import Lab
from fairlead_cli.system.shipped_files import UNITS
from fairlead_testing.lab.installed_cluster import GREETING, INSTALL_OPTIONS, InstalledCluster
from fairlead_testing.lab.released_lab import install_release
from fairlead_testing.lab.systemd_servers import reboot, run_on_server
from fairlead_testing.lab.workloads import eventually
from fairlead_testing.lab.workstation import create_bundle, install_wheel, open_workstation, provide_wheel_and_bundle

pytestmark = pytest.mark.timeout(3600)

RELEASE, RELEASE_COMMIT, RELEASE_KUBERNETES = "0.6.0", "79a821e5", "v1.37.2"
LAB = Lab("previous", 2)
FIRST, SECOND = LAB.nodes
OPTIONS = "--sudo-password-file password -y"
UPGRADE = f"fairlead install {FIRST} --upgrade --bundle fairlead.tar {OPTIONS}"
CURRENT_IMAGE = f"fairlead/controller:{version('fairlead')}"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    def provide_both_versions(home):
        checkout = tmp_path_factory.mktemp("release")
        released = install_release(RELEASE_COMMIT, checkout) / "fairlead"
        create_bundle(released, home / "released.tar", RELEASE_KUBERNETES, ["--no-compress"])
        install_wheel(home, checkout, "released")
        provide_wheel_and_bundle(home, ["--no-compress"])

    with open_workstation(LAB, provide_both_versions) as user:
        yield InstalledCluster(LAB, user)


def list_processes(cluster):
    """Return the ID and start time of the containers of all components, and of the sample pod."""
    script = (
        "docker ps -aqf label=fairlead.component | xargs docker inspect -f '{{.Name}} {{.Id}} {{.State.StartedAt}}'"
    )
    pod = cluster.user.json("kubectl get pod nginx-test")["status"]["containerStatuses"][0]
    return [sorted(run_on_server(node, script).splitlines()) for node in LAB.nodes], pod["containerID"], pod["state"]


def list_containers(node, program, field="ID"):
    """Return a field of an agent's or a controller's container, and of any updater or previous container."""
    return run_on_server(node, f"docker ps -af label=fairlead.{program} --format '{{{{.{field}}}}}'").split()


def wait_for(description, condition):
    eventually(condition, description, 300)


def wait_for_agents(cluster, count):
    wait_for(
        f"{count} agents are connected", lambda: cluster.user.json("fairlead fleet show")["connected_nodes"] == count
    )


def fail_during_trial(cluster, command, node, program, fault):
    """Run a command, call `fault` while its new container is on trial, and return the command's errors."""
    script = f'grep -s \'"phase": "trial"\' /var/lib/fairlead-install/{program}-updater/upgrade.json || true'
    with ThreadPoolExecutor() as pool:
        result = pool.submit(cluster.user.run, command, 1)
        wait_for("the trial starts", lambda: result.done() or run_on_server(node, script))
        assert not result.done(), result.result()
        fault()
        return result.result()


def send_signal(node, container, name):
    run_on_server(node, f"kill -{name} $(docker inspect -f '{{{{.State.Pid}}}}' {container})")


def crash_during_trial(cluster, command, node, program):
    return fail_during_trial(cluster, command, node, program, lambda: send_signal(node, f"fairlead-{program}", "KILL"))


def reboot_in_current_phase():
    send_signal(FIRST, "fairlead-controller-updater", "STOP")  # a shutdown takes longer than the trial
    reboot(FIRST)


def test_release_installs_a_cluster(cluster):
    command = f"released/bin/fairlead install {FIRST} {SECOND} --bundle released.tar {INSTALL_OPTIONS}"
    cluster.user.run(command)
    cluster.run_sample_pod()
    cluster.start_app()
    cluster.wait_for_app()
    assert list_containers(FIRST, "controller", "Image") == [f"fairlead/controller:{RELEASE}"]


def test_released_agent_is_rolled_back_or_reconnected(cluster):
    command = f"fairlead node reconnect {SECOND} {OPTIONS}"
    rule = "OUTPUT -p tcp --dport 7071 -j REJECT"
    before, old = list_processes(cluster), list_containers(SECOND, "agent")
    run_on_server(SECOND, f"docker stop fairlead-agent; iptables -I {rule}")
    wait_for_agents(cluster, 1)
    assert "(firewall)" in crash_during_trial(cluster, command, SECOND, "agent")
    assert (list_containers(SECOND, "agent"), list_containers(SECOND, "agent", "State")) == (old, ["running"])

    run_on_server(SECOND, f"docker stop fairlead-agent; iptables -D {rule}")
    cluster.user.run(command)
    [new] = list_containers(SECOND, "agent")
    assert new not in old
    assert list_processes(cluster) == before


def test_failed_upgrade_returns_to_the_released_controller(cluster):
    before = list_processes(cluster), list_containers(FIRST, "controller")
    crash_during_trial(cluster, UPGRADE, FIRST, "controller")
    wait_for_agents(cluster, 2)
    assert (list_processes(cluster), list_containers(FIRST, "controller")) == before


def test_upgrade_restarts_no_component(cluster):
    before = list_processes(cluster)
    result = cluster.user.json(UPGRADE)
    run_on_server(FIRST, f"test -s {result['backup']}")
    assert list_containers(FIRST, "controller", "Image") == [CURRENT_IMAGE]
    for node in LAB.nodes:
        assert version("fairlead") in run_on_server(node, "docker exec fairlead-agent fairlead-agent version")
    cluster.run_sample_pod()
    assert list_processes(cluster) == before


def test_first_apply_after_the_upgrade_keeps_a_server_serving_and_volumes_working(cluster):
    """A node's port closes while its ingress pod is replaced, so the nodes must take turns."""
    proxies = "docker ps -qf label=fairlead.component=api-proxy"
    old = run_on_server(SECOND, proxies)
    responses = Counter()
    with ThreadPoolExecutor() as pool:
        result = pool.submit(cluster.user.run, "fairlead apply -f cluster.yaml -y --skip-check etcd-disk")
        while wait([result], timeout=0.1).not_done:
            responses[tuple(map(cluster.fetch, LAB.nodes))] += 1
        result.result()
    print(responses)
    assert responses
    assert [pair for pair in responses if GREETING not in pair] == []
    assert run_on_server(SECOND, proxies) == old != ""

    cluster.user.run("kubectl delete -f app.yaml")
    cluster.start_app()
    cluster.wait_for_app()


def test_unit_starts_the_old_image_until_an_upgrade_has_succeeded(cluster):
    old = f"{CURRENT_IMAGE}-earlier"
    unit = (UNITS / "fairlead-controller.service").read_text().replace(CURRENT_IMAGE, old)
    run_on_server(FIRST, f"printf 'FROM {CURRENT_IMAGE}\\nENV BUILD=earlier' | docker build --tag {old} -")
    run_on_server(FIRST, f"cat >/etc/systemd/system/fairlead-controller.service <<'END'\n{unit}END\n")
    run_on_server(FIRST, "systemctl enable --now fairlead-controller")

    fail_during_trial(cluster, UPGRADE, FIRST, "controller", reboot_in_current_phase)
    wait_for("the rollback completes", lambda: list_containers(FIRST, "controller", "Image") == [old])

    cluster.user.run(UPGRADE)
    run_on_server(FIRST, "systemctl restart fairlead-controller")
    assert list_containers(FIRST, "controller", "Image") == [CURRENT_IMAGE]
