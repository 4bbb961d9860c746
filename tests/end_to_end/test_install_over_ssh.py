"""One fleet from `fairlead install` to `fairlead uninstall`. Each test continues where the previous one ended.

The servers boot systemd. ufw allows only SSH and the traffic that Fairlead's commands request.
"""

import json
import signal

import pytest

from fairlead_cli.lab import network
from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.installed_cluster import InstalledCluster
from fairlead_testing.lab.systemd_servers import enable_ufw, get_server_address, run_on_server
from fairlead_testing.lab.workloads import eventually
from fairlead_testing.lab.workstation import open_workstation

pytestmark = pytest.mark.timeout(1800)

LAB = Lab("ssh", 4)
FIRST, SECOND, THIRD, JUMP = LAB.nodes
OPTIONS = "--sudo-password-file password -y"
INSTALL = f"fairlead install {FIRST} {SECOND} {THIRD} --bundle fairlead.tar --skip-check etcd-disk {OPTIONS}"
UNINSTALL = f"fairlead uninstall {' '.join(LAB.nodes)} {OPTIONS}"
FOREIGN_VOLUME = "/opt/local-path-provisioner/pvc-00000000-0000-0000-0000-000000000000_k3s_data"
CONTAINERS = "docker ps -aq {} | xargs -r docker inspect -f '{{{{.Name}}}} {{{{.Id}}}} {{{{.State.StartedAt}}}}' | sort"
STATE = f"""
{CONTAINERS.format("")}
docker volume ls -q
cut -d ' ' -f 5 /proc/self/mountinfo | grep -Ev '^/run/(docker|user|credentials)/'
iptables-save | grep -v '^-A ufw-user-\\|^[#*]\\|^COMMIT\\|^:[A-Z]* ACCEPT' | sed 's/ \\[.*//'
nft list tables | sed -E '/^table ip6? (filter|mangle|nat|raw)$/d'  # iptables shares these, and lists their rules
find /sys/fs/cgroup -name 'kubepods*' -prune
ip -brief link | cut -d ' ' -f 1
find /etc /home /opt /root /run /srv /tmp /usr /var \\
  -regextype egrep -regex '/(run|var/lib)/(docker|containerd|sudo|mount|xtables.lock|systemd|user)' -prune -o -print
"""


@pytest.fixture(scope="module")
def user():
    with open_workstation(LAB) as workstation:
        run_on_server(SECOND, f"hostname {SECOND.upper()}")  # the node's name must be lowercase
        enable_ufw(*LAB.nodes)
        yield workstation


@pytest.fixture(scope="module")
def cluster(user):
    return InstalledCluster(LAB, user)


def run_everywhere(script):
    return [f"{node}: {line}" for node in LAB.nodes for line in run_on_server(node, script).splitlines()]


def test_one_round_of_firewall_advice_is_enough(user, cluster):
    cluster.follow_firewall_advice(INSTALL)
    assert run_everywhere("docker ps -aq") == []
    user.run(f"{INSTALL} --dry-run")


def test_unsuitable_servers_are_named_before_anything_changes(user):
    run_on_server(SECOND, f"mkdir -p {FOREIGN_VOLUME}; docker start own || docker run -d --name own -p 8080:80 nginx")
    user.run(f"{UNINSTALL} --dry-run")  # sshd and sudo create files at the first login
    before = run_everywhere(STATE)
    (user.home / "before.json").write_text(json.dumps(before))
    assert f"nobody@{THIRD}" in user.run(f"fairlead install {FIRST} nobody@{THIRD} {OPTIONS}", 1).splitlines()[2]
    assert "--sudo-password-file" in user.run(f"fairlead install {FIRST} -y", 1)
    assert f"admin@{FIRST} (host-name)" in user.run(f"{INSTALL} admin@{FIRST}", 1)
    assert "--yes" in user.run(INSTALL.removesuffix("-y"), 1)
    assert set(run_everywhere(STATE)) ^ set(before) == set()


@pytest.mark.parametrize(
    ("step", "evidence"),
    [
        ("Images", "pgrep -f '^docker load' || docker images -q fairlead/controller"),
        ("Controller", "ls /var/lib/fairlead-controller"),
        ("Fleet registry", "find /var/lib/fairlead-controller/registry -name data"),
        ("Agent on", "ls /var/lib/fairlead"),
        ("Cluster", "docker ps -q -f name=fairlead-etcd"),
    ],
    ids=["images", "controller", "registry", "agents", "cluster"],
)
def test_install_is_killed_in_a_step(user, step, evidence):
    code = user.interrupt(INSTALL, f"… {step}", when=lambda: run_on_server(FIRST, f"{evidence} || true"))
    assert code == -signal.SIGKILL


def test_install_resumes_and_kubectl_works(user):
    assert user.interrupt(INSTALL, "✓ Cluster", signal.SIGINT) == 130
    result = user.json(INSTALL)
    control_planes = user.run("kubectl get nodes -o name -l node-role.kubernetes.io/control-plane").split()
    assert control_planes == [f"node/{node}" for node in LAB.nodes[:3]]
    user.run(f"kubectl --kubeconfig {result['emergency_kubeconfig']} apply -f nginx-test-pod.yaml")
    user.run("kubectl wait pod/nginx-test --for=condition=Ready --timeout=5m")
    key = user.run(f"sha256sum <{result['encryption_key']}").strip()
    assert key == run_on_server(FIRST, "sha256sum </var/lib/fairlead-controller/seal.key")


def test_ingress_answers_on_port_80_of_each_node(cluster):
    cluster.start_app()
    cluster.wait_for_app(FIRST, SECOND, THIRD)


def test_repeated_install_changes_nothing(user):
    before = run_everywhere(CONTAINERS.format("-f name=^fairlead")), user.run("fairlead kubeconfigs -o json")
    assert user.json(INSTALL.removesuffix("-y"))["changes"] == {}
    assert (run_everywhere(CONTAINERS.format("-f name=^fairlead")), user.run("fairlead kubeconfigs -o json")) == before
    assert f"{SECOND} (fleet)" in user.run(f"fairlead install {JUMP} {SECOND} --bundle fairlead.tar {OPTIONS}", 1)


def test_web_port_is_added_to_the_running_controller(user):
    command = f"fairlead install {FIRST} --web-port 7074 {OPTIONS}"
    user.run("fairlead metrics token", 1)
    user.run(command)
    assert user.run("fairlead metrics token")
    assert user.json(command)["changes"] == {}


def test_workstation_without_a_route_uses_a_tunnel(user):
    rule = f"INPUT -s {network.require_addresses(LAB).host} -p tcp -j REJECT"
    run_on_server(FIRST, f"iptables -I {rule}")
    try:
        other = "env FAIRLEAD_CONFIG=$HOME/other KUBECONFIG=$HOME/other/kubeconfig"
        assert user.json(f"{other} {INSTALL}")["route"] == "tunnel"
    finally:
        run_on_server(FIRST, f"iptables -D {rule}")


def test_short_join_command_joins_a_server(user, cluster):
    cluster.follow_firewall_advice(f"fairlead node add {JUMP} --dry-run {OPTIONS}")
    command = user.json("fairlead token create")["short_command"]
    assert 0 < len(command) <= 400
    run_on_server(JUMP, command)
    eventually(lambda: f"{JUMP} reachable" in " ".join(user.run("fairlead node ls").split()), f"{JUMP} has joined")
    user.run(f"fairlead node remove {JUMP} -y")
    user.run(f"fairlead uninstall {JUMP} {OPTIONS}")
    assert run_on_server(JUMP, "docker ps -aq") == ""


def test_node_add_adds_a_worker(user):
    user.run(f"fairlead node add {JUMP} {OPTIONS}")
    user.run(f"kubectl wait node/{JUMP} --for=condition=Ready --timeout=0")


def test_agent_with_an_outdated_address_is_reconnected(user):
    run_on_server(
        JUMP,
        """image=$(docker inspect -f '{{.Config.Image}}' fairlead-agent); docker rm -f fairlead-agent
        docker create --name fairlead-agent --restart always --privileged --network host --pid host --uts host \\
          --label fairlead.agent=true -v /var/run/docker.sock:/var/run/docker.sock -v /:/host:rslave \\
          -v /var/lib/fairlead:/var/lib/fairlead $image run --controller=old.invalid:7070 --host-root /host""",
    )
    eventually(lambda: "unreachable" in user.run("fairlead node ls"), f"{JUMP} is unreachable")
    assert list(user.json(f"fairlead node reconnect {SECOND} {JUMP} {OPTIONS}")["changes"]) == [JUMP]
    command = run_on_server(JUMP, "docker inspect -f '{{.Config.Cmd}}' fairlead-agent")
    assert command == f"[run --host-root /host --controller {get_server_address(LAB, FIRST)}:7070]"


def test_restore_refuses_a_file_that_is_not_a_backup(user):
    user.run(f"fairlead controller --host {FIRST} {OPTIONS} restore --from app.yaml", 1)

    eventually(
        lambda: f'"connected_nodes": {len(LAB.nodes)}' in user.read_output("fairlead fleet show -o json"),
        "all agents are connected",
    )
    assert user.json("fairlead fleet show")["restore_time"] is None


def test_uninstall_keeps_data(user):
    assert JUMP in user.run(f"fairlead uninstall {FIRST} {SECOND} {THIRD} {OPTIONS}", 1)
    assert f"{JUMP} (cluster)" in user.run(f"fairlead uninstall {JUMP} {OPTIONS}", 1)
    # The next test shows that the reset of a forgotten server with running components leaves nothing.
    run_on_server(JUMP, "docker stop fairlead-agent")
    forget = f"fairlead node forget {JUMP} --yes {JUMP}"
    eventually(
        lambda: user.run(f"sh -c '{forget} --dry-run >/dev/null; echo $?'").strip() == "0",
        "the controller no longer waits for the agent",
        300,
    )
    user.run(forget)
    assert "Kubernetes components" in user.run(f"fairlead uninstall {JUMP} {OPTIONS} --dry-run")
    backup = user.json(UNINSTALL)["backup"]
    run_on_server(FIRST, f"test -s {backup}; test -d /var/lib/etcd/data/member")
    assert len(run_everywhere("grep -rs hello /opt/local-path-provisioner || true")) == 1
    assert run_everywhere("docker ps -a --format '{{.Names}}'") == [f"{SECOND}: own"]
    assert user.run("kubectl config get-contexts -o name") == ""


def test_destroy_data_leaves_the_servers_as_they_were(user):
    user.run(f"{UNINSTALL} --destroy-data")
    assert sorted(set(run_everywhere(STATE)) ^ set(json.loads((user.home / "before.json").read_text()))) == []
