"""Every server of a default installation is lost. Four commands restore the app and its volume from S3.

The second test continues after the first.
"""

from dataclasses import replace

import pytest

from fairlead_cli.lab import network
from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.installed_cluster import GREETING, INSTALL_OPTIONS, InstalledCluster
from fairlead_testing.lab.lost_server import SSH_OPTIONS
from fairlead_testing.lab.systemd_servers import cut_power, enable_ufw, get_server_address, run_on_server
from fairlead_testing.lab.workloads import eventually
from fairlead_testing.lab.workstation import open_workstation, provide_wheel_and_bundle
from fairlead_testing.s3_server import run_s3_server

LAB = Lab("loss", 4)
LOST_FIRST, LOST_SECOND, NEW_FIRST, NEW_SECOND = LAB.nodes
NEW_FAIRLEAD = "FAIRLEAD_CONFIG=$HOME/new fairlead"
"""The command on a workstation without contexts."""


@pytest.fixture(scope="module")
def cluster():
    """The first two servers, before the installation."""
    with open_workstation(LAB, lambda home: provide_wheel_and_bundle(home, ["--no-compress"])) as user:
        enable_ufw(*LAB.nodes)
        yield InstalledCluster(replace(LAB, servers=2), user)


@pytest.fixture(scope="module")
def s3(cluster, tmp_path_factory):
    with run_s3_server(str(network.require_addresses(LAB).host), tmp_path_factory.mktemp("s3")) as server:
        (cluster.user.home / "credentials").write_text(server.credentials_file.read_text())
        yield server


def install_with_app(cluster):
    """Install the cluster, start the app with its volume on the worker, and return the result of `install`."""
    command = f"fairlead install {LOST_FIRST} {LOST_SECOND} --bundle fairlead.tar {INSTALL_OPTIONS}"
    cluster.follow_firewall_advice(command)
    result = cluster.user.json(command)
    cluster.user.run(f"kubectl cordon {LOST_FIRST}")
    cluster.start_app()
    cluster.user.run(f"kubectl uncordon {LOST_FIRST}")
    return result


def back_up_everything(user, s3):
    def is_uploaded():
        newest = user.json("fairlead snapshot ls main")["snapshots"][0]
        return any(copy["location"] == "s3" for copy in newest["copies"])

    user.run(f"fairlead backup set-s3 {s3.build_url('fleet')} --endpoint {s3.endpoint} --credentials-file credentials")
    user.run("fairlead volume backup --all -y")
    user.run("fairlead backup create")
    user.run("fairlead snapshot create main")
    eventually(is_uploaded, "the snapshot is in S3")


def test_four_commands_restore_the_app_and_its_data_on_new_servers(cluster, s3):
    user = cluster.user
    key = install_with_app(cluster)["encryption_key"]
    back_up_everything(user, s3)
    cut_power(LOST_FIRST, LOST_SECOND)

    restore = (
        f"{NEW_FAIRLEAD} controller --host {NEW_FIRST} --bundle fairlead.tar {SSH_OPTIONS} restore "
        f"--from {s3.build_url('fleet')} --key-file {key} --s3-endpoint {s3.endpoint} "
        f"--s3-credentials-file credentials --address {get_server_address(LAB, NEW_FIRST)}"
    )
    add_nodes = f"{NEW_FAIRLEAD} node add {NEW_FIRST} {NEW_SECOND} {SSH_OPTIONS}"
    cluster.follow_firewall_advice(restore)
    user.run(restore)
    try:
        user.run(f"{NEW_FAIRLEAD} cluster rebuild main --control-plane {NEW_FIRST} -y")
        cluster.follow_firewall_advice(add_nodes)
        user.run(add_nodes)
        user.run(f"{NEW_FAIRLEAD} volume restore --missing -y")
        InstalledCluster(LAB, user).wait_for_app(NEW_FIRST, NEW_SECOND)
        user.run(f"{NEW_FAIRLEAD} rollout confirm main -y")
    finally:
        for command in ("status", "why", "events", "volume ls"):
            print(user.read_output(f"env {NEW_FAIRLEAD} {command}"))


@pytest.mark.usefixtures("s3")
def test_uninstall_keeps_the_restored_data(cluster):
    backup = cluster.user.json(f"{NEW_FAIRLEAD} uninstall {NEW_FIRST} {NEW_SECOND} {SSH_OPTIONS}")["backup"]

    run_on_server(NEW_FIRST, f"test -s {backup}; test -d /var/lib/etcd/data/member")
    search = f"grep -rls {GREETING} /opt/local-path-provisioner || true"
    assert any(run_on_server(node, search) for node in (NEW_FIRST, NEW_SECOND))
    assert [run_on_server(node, "docker ps -aq") for node in (NEW_FIRST, NEW_SECOND)] == ["", ""]
