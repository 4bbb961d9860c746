"""The installer upgrades a real controller after a backup, and rolls back a failed one with its migration."""

import json
import secrets
import socket
import sqlite3
import subprocess
from contextlib import ExitStack, closing
from dataclasses import replace
from pathlib import Path

import pytest

from fairlead_agent.upgrade.record import Phase, UpgradeFiles
from fairlead_cli.bringup.processes import StepError
from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.install import hosts
from fairlead_cli.install.access import FleetAccess, wait_for_controller
from fairlead_cli.install.administration import parse_command, plan_command
from fairlead_cli.install.facts import inspect_servers
from fairlead_cli.install.images import choose_images
from fairlead_cli.install.replacement import RolledBack, set_web_port, upgrade_controller
from fairlead_controller.store.migrate import HEAD_REVISION
from fairlead_testing.install_servers import MIGRATION, render_failing_controller

pytestmark = [pytest.mark.engine, pytest.mark.root, pytest.mark.timeout(900)]

DATA = "/var/lib/fairlead-controller"
NAME = f"test-controller-{secrets.token_hex(4)}"
CONNECTION = """INSERT INTO event (at, kind, message, cluster, node, component, cause_id, principal)
VALUES (0, 'node-connected', '', '', '', '', 0, '')"""
MOVE_TO_LOAD_BALANCER = """UPDATE fleet SET enrolment_endpoint = '127.0.0.1:1', fleet_endpoint = '127.0.0.1:2',
addresses_json = json_set(addresses_json, '$.listen_ports', json(?))"""


def run_docker(line, stdin=None):
    return subprocess.check_output(["docker", *line.split()], input=stdin, text=True, timeout=300).strip()


def build_image(tag, dockerfile):
    run_docker(f"build --quiet --tag {NAME}:{tag} -", dockerfile)
    return f"{NAME}:{tag}"


def inspect_server():
    return inspect_servers([hosts.Host()])[0]


def list_containers():
    return run_docker(f"ps --all --quiet --filter name={NAME}").split()


def read_revision(database):
    with closing(sqlite3.connect(database)) as connection:
        return connection.execute("SELECT version_num FROM alembic_version").fetchone()[0]


@pytest.fixture(scope="module")
def image():
    return ImageBuilder().load(["controller"])["controller"].images[0]


@pytest.fixture(scope="module")
def data(image, tmp_path_factory):
    """The data directory of a running controller. The installer's functions use its name and paths."""
    root = tmp_path_factory.mktemp("server")
    options = f"--network host -v {root}/data:{DATA} -v {root}/data:{root}/data"
    functions = f"""{hosts._read_functions()}
        controller={NAME} controller_dir={root}/data controller_options='{options}' work_dir={root}/work"""
    with ExitStack() as stack:
        ports = [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(3)]
    old = build_image("old", f"FROM {image}\nENV BUILD=old")
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(hosts, "_read_functions", lambda: functions)
            init = f"init --address 127.0.0.1 --enroll-port {ports[0]} --fleet-port {ports[1]}"
            run_docker(f"run --rm {options} {old} {init} --context-file /dev/shm/admin.json")
            with closing(sqlite3.connect(root / "data/fairlead.db")) as database, database:
                database.execute(MOVE_TO_LOAD_BALANCER, [json.dumps(ports[:2])])
            serve = f"serve --listen 127.0.0.1 --registry-port {ports[2]}"
            run_docker(f"run --detach --name {NAME} --restart always --env SITE=north {options} {old} {serve}")
            wait_for_controller(hosts.Host(), ports[1])
            yield root / "data"
    finally:
        for container in list_containers():
            run_docker(f"rm --force {container}")
        run_docker(f"rmi --force {run_docker(f'images --quiet {NAME}')}")


@pytest.mark.parametrize("has_served", [False, True])
def test_failed_upgrade_returns_to_the_old_container_and_schema(data, image, has_served):
    script = f"{MIGRATION}; {CONNECTION}" if has_served else MIGRATION
    broken = build_image(f"broken-{has_served}", render_failing_controller(image, script))
    before, containers = inspect_server(), list_containers()
    with pytest.raises(RolledBack) as raised:
        upgrade_controller(before, broken, print)
    assert "failed after the migration" in raised.value.next_step
    assert (list_containers(), read_revision(data / "fairlead.db")) == (containers, HEAD_REVISION)
    is_restored = inspect_server().facts.controller_fleet != before.facts.controller_fleet
    assert is_restored == ("fairlead fleet confirm" in raised.value.next_step) == has_served


def test_restore_completes_a_rollback_whose_backup_is_damaged(data, image):
    before, containers = inspect_server(), list_containers()
    run_docker(f"exec {NAME} fairlead-controller backup --out {DATA}/daily.db")
    damage = f"for file in {DATA}/before-upgrade-*.db; do echo damaged >$file; done"
    broken = build_image("damaging", f"FROM {image}\nENTRYPOINT {damage}")
    with pytest.raises(StepError, match="before-upgrade-") as raised:
        upgrade_controller(before, broken, print)
    assert "fairlead fleet controller restore" in raised.value.next_step
    # On a full disk, the updater cannot store the later phases.
    files = UpgradeFiles(data.with_name("work") / "controller-updater")
    files.save(replace(files.load(), phase=Phase.SWITCH))
    kept = set(data.glob("fairlead.db.replaced-*"))
    command = parse_command(["restore", "--from", f"{DATA}/daily.db"])
    [step] = plan_command(command, choose_images(inspect_server(), None, ""), FleetAccess("")).steps
    step.action(print)
    assert inspect_server().facts.controller_state == "running"
    assert list_containers() == containers
    assert set(data.glob("fairlead.db.replaced-*")) > kept


def test_web_port_that_is_in_use_is_rolled_back(data):
    containers = list_containers()
    with socket.create_server(("127.0.0.1", 0)) as other, pytest.raises(RolledBack):
        set_web_port(inspect_server(), other.getsockname()[1], print)
    assert list_containers() == containers


def test_upgrade_creates_a_backup_and_keeps_only_the_users_settings(data, image):
    before = inspect_server()
    backup = upgrade_controller(before, image, print)
    assert read_revision(data / Path(backup).name) == HEAD_REVISION
    after = inspect_server()
    assert (after.facts.controller_image, after.facts.controller_command) == (image, before.facts.controller_command)
    assert {"SITE=north", "BUILD=old"} & set(run_docker(f"exec {NAME} env").split()) == {"SITE=north"}
    assert len(list_containers()) == 1
    assert not data.with_name("work").exists()
    assert upgrade_controller(after, image, print) == ""
