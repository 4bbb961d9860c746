"""A fleet that a released version created on SQLite moves to PostgreSQL and to a new address."""

from __future__ import annotations

import json
import shutil
from dataclasses import replace
from pathlib import Path
from typing import Any

from fairlead_cli.bringup.processes import run_checked, start_detached
from fairlead_cli.lab import network, product_cli
from fairlead_cli.lab.controller import group, postgres, process
from fairlead_cli.lab.images.image_source import SERVER_IMAGES, ImageSource
from fairlead_testing.lab.controller_process import stop_controller
from fairlead_testing.lab.released_lab import MixedLab, install_release, run_released_fleet
from fairlead_testing.lab.workloads import build_pod, eventually

NAME = "migrated"


def read_node_endpoints(lab: MixedLab) -> dict[str, Any]:
    [node] = json.loads(lab.run("fleet", "endpoints", "--output=json"))["nodes"]
    return dict(node)


def test_released_fleet_moves_to_postgres_and_a_new_address_without_restarts(tmp_path: Path) -> None:
    with run_released_fleet(NAME, install_release("19ac166", tmp_path)) as lab:
        user, addresses = lab.kubectl, network.require_addresses(lab.lab)
        user.apply_objects(build_pod("stays"))
        runs, pod = lab.wait_for_health(), user.read("pod/stays", ".status.containerStatuses")
        (audit := tmp_path / "audit.jsonl").write_text(lab.run("audit", "ls", "--all", "--output=json"))
        new = group.list_members(replace(lab.lab, controllers=2), addresses)[0]
        postgres.ensure_server(lab.lab, addresses)
        group.prepare_files([new])

        # The released agent reconnects to the migrated controller at the old address.
        program, data = product_cli.find_executable("fairlead-controller"), lab.lab.controller_data
        stop_controller(lab.lab)
        source = ("--from", data / "fairlead.db", "--database-url-file", new.url_file)
        run_checked([program, "restore", "--data", data, *source], timeout=120, advice="")
        options = ("--listen", str(addresses.host), "--shared-dir", lab.lab.shared_directory)
        start_detached([program, "serve", "--data", data, *options], process.get_log_path(lab.lab))
        assert lab.wait_for_health() == runs
        assert json.loads(lab.run("fleet", "show", "--output=json"))["high_availability"]["database"] == "postgresql"
        assert read_node_endpoints(lab)["state"] == "agent_too_old"

        # A standby at the new address takes over, and the old address is never used again.
        lab.run_agent(lab.newer_agent)
        shutil.copy(data / "seal.key", lab.lab.key_file)
        [server] = ImageSource().build([SERVER_IMAGES[lab.lab.docker]], print)
        group.assign_addresses(new.lab, addresses, server.images[0])
        new.start()
        lab.run("fleet", "set-endpoints", str(new.address))
        eventually(lambda: read_node_endpoints(lab)["state"] == "stored", "the agent stores the new address")
        lab.shell(lab.node, "docker stop fairlead-agent")
        stop_controller(lab.lab)
        lab.shell(lab.node, "docker start fairlead-agent")
        group.wait_for_leader([new])
        eventually(lambda: read_node_endpoints(lab)["state"] == "current", "the agent uses the new address")

        assert (lab.wait_for_health(), user.read("pod/stays", ".status.containerStatuses")) == (runs, pod)
        assert f"{new.address}:{process.ENROLL_PORT}" in lab.run("token", "create")
        lab.run("snapshot", "create", NAME)
        lab.run("audit", "verify", "--file", str(audit))
