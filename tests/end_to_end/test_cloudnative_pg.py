"""The manual's CloudNativePG database loses no committed row in a reboot, a minor upgrade or the loss of a server.

The tests share one default installation and one writing client, and run in the order of this file.
"""

from __future__ import annotations

import json
import time
from base64 import b64decode
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import pytest

from fairlead_cli.lab.names import Lab
from fairlead_testing.lab import cloudnative_pg
from fairlead_testing.lab.row_writer import RowWriter
from fairlead_testing.lab.systemd_servers import cut_power, power_on, read_boot_id
from fairlead_testing.lab.workloads import build_object
from fairlead_testing.lab.workstation import open_workstation
from fairlead_testing.soak.cluster import APPLY, CLUSTER, CURRENT_VERSION, WAIT_SECONDS, Soak
from fairlead_testing.soak.preparation import install_previous_version, provide_fairlead
from fairlead_testing.soak.steps.upgrades import import_images
from fairlead_testing.soak.workload import is_ready

pytestmark = pytest.mark.timeout(3600)
LAB = Lab("postgres", 3)
NODE_PORT = 30432
ROLE = "cnpg.io/instanceRole"
OPERATOR = "-n cnpg-system deployment/cnpg-controller-manager"


@dataclass
class Database:
    """The installation with the database `db`, and its client. `survivor` is a server that is running."""

    soak: Soak
    writer: RowWriter
    survivor: str = LAB.nodes[0]

    def kubectl(self, arguments: str) -> str:
        return self.soak.user.run(f"kubectl --context fairlead-{CLUSTER}@{self.survivor} {arguments}", is_quiet=True)

    def list_ready_instances(self) -> list[dict[str, Any]]:
        pods = json.loads(self.kubectl("get pods -l cnpg.io/cluster=db,cnpg.io/podRole=instance -o json"))["items"]
        return list(filter(is_ready, pods))

    def find_instance(self, role: str) -> dict[str, Any]:
        return next(pod for pod in self.list_ready_instances() if pod["metadata"]["labels"].get(ROLE) == role)

    def has_instance_on_each_server(self) -> bool:
        return sorted(pod["spec"]["nodeName"] for pod in self.list_ready_instances()) == sorted(LAB.nodes)

    def wait_for_instances(self) -> None:
        self.soak.wait_for("each server has a ready instance", self.has_instance_on_each_server, period=3)

    def assert_no_row_is_lost(self) -> None:
        """Wait until a new row is committed, and check that the primary has every acknowledged row."""
        started = time.time()
        self.soak.wait_for("the database accepts a row", lambda: self.writer.has_written_since(started))
        assert self.writer.list_lost_rows() == []


def create_database(soak: Soak) -> None:
    """Follow the manual, and add a NodePort with the selector of the Service `db-rw`."""
    for image in cloudnative_pg.build_images():
        soak.push_image(image)
    (soak.user.home / "cnpg.json").write_text("\n".join(map(json.dumps, cloudnative_pg.read_operator_objects())))
    soak.kubectl("apply --server-side --force-conflicts -f cnpg.json")
    soak.kubectl(f"scale {OPERATOR} --replicas=2")
    soak.kubectl(f"rollout status {OPERATOR} --timeout={WAIT_SECONDS}s")
    selector = {"cnpg.io/cluster": "db", ROLE: "primary"}
    ports = [{"port": 5432, "nodePort": NODE_PORT}]
    service = build_object("Service", "db-outside", type="NodePort", selector=selector, ports=ports)
    (soak.user.home / "db.json").write_text(json.dumps(cloudnative_pg.read_database_object()))
    dry_run = "kubectl apply --dry-run=server -f db.json"
    soak.wait_for("the operator's webhook responds", lambda: "server dry run" in soak.user.read_output(dry_run))
    soak.kubectl("apply -f db.json")
    soak.apply_objects(service)
    soak.kubectl("wait clusters.postgresql.cnpg.io/db --for=condition=Ready --timeout=15m")


def describe_database(soak: Soak) -> str:
    commands = (
        "get pods,pdb,pvc --all-namespaces -o wide",
        "get clusters.postgresql.cnpg.io/db -o jsonpath={.status}",
        "events",
        "logs -l cnpg.io/cluster=db --all-containers --prefix --tail=20",
        "logs -n cnpg-system -l app.kubernetes.io/name=cloudnative-pg --prefix --tail=20",
    )
    return "\n".join(soak.user.read_output(f"kubectl {command}")[-12_000:] for command in commands)


@pytest.fixture(scope="module")
def running_database() -> Iterator[Database]:
    with open_workstation(LAB, provide_fairlead, has_jump_host=False) as user:
        soak = Soak(user, LAB)
        if not soak.is_prepared:
            install_previous_version(soak)
            soak.edit_spec(network={"firewall": {"nodePorts": ["0.0.0.0/0"]}})
            soak.user.run(APPLY)
            soak.save_model()
        try:
            create_database(soak)
        except AssertionError:
            print(describe_database(soak))
            raise
        password = b64decode(user.json("kubectl get secret db-app")["data"]["password"]).decode()
        soak.kubectl("exec service/db-rw -c postgres -- psql app -c 'drop table if exists writes'")  # of a kept lab
        writer = RowWriter(soak.list_addresses(), port=NODE_PORT, dbname="app", user="app", password=password)
        with writer.run():
            yield Database(soak, writer)


@pytest.fixture
def database(running_database: Database, request: pytest.FixtureRequest) -> Iterator[Database]:
    """The database with three ready instances, and with rows that a test can lose."""
    failures = request.session.testsfailed
    running_database.wait_for_instances()
    running_database.assert_no_row_is_lost()
    yield running_database
    writer = running_database.writer
    print(f"{len(writer.acknowledged)} rows and {len(writer.errors)} errors so far:", *writer.errors[-10:], sep="\n")
    if request.session.testsfailed > failures:
        print(describe_database(running_database.soak))


def test_rolling_reboot_warns_about_the_budget_and_loses_no_row(database: Database) -> None:
    user = database.soak.user
    command = f"fairlead node reboot --cluster {CLUSTER}"
    boot_ids = set(map(read_boot_id, LAB.nodes))
    assert "default/db-primary" in user.read_output(f"{command} --dry-run")
    user.run(f"{command} --yes")
    assert database.has_instance_on_each_server()
    assert boot_ids.isdisjoint(map(read_boot_id, LAB.nodes))
    database.assert_no_row_is_lost()


def test_minor_upgrade_loses_no_row(database: Database) -> None:
    soak = database.soak
    soak.edit_spec(kubernetes=CURRENT_VERSION)
    import_images(soak)
    soak.user.run(APPLY)
    assert database.has_instance_on_each_server()
    nodes = soak.user.json("kubectl get nodes")["items"]
    assert {node["status"]["nodeInfo"]["kubeletVersion"] for node in nodes} == {CURRENT_VERSION}
    database.assert_no_row_is_lost()


def test_loss_of_the_server_of_the_primary_loses_no_row(database: Database) -> None:
    lost = database.find_instance("primary")["spec"]["nodeName"]
    database.survivor = next(node for node in LAB.nodes if node != lost)
    cut_power(lost)
    try:
        database.assert_no_row_is_lost()
    finally:
        power_on(lost)
    database.soak.wait_until_ready()
    database.wait_for_instances()
    database.assert_no_row_is_lost()


def test_instance_without_its_volume_is_copied_from_the_primary(database: Database) -> None:
    name = database.find_instance("replica")["metadata"]["name"]
    database.kubectl(f"delete pvc/{name} pod/{name} --timeout={WAIT_SECONDS}s")
    database.wait_for_instances()
    database.assert_no_row_is_lost()
