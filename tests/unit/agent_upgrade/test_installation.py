"""How an agent reads its own container and systemd unit, and the policy and lock that protect it."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from fairlead_agent.effects import HostFailure
from fairlead_agent.policy import load_policy
from fairlead_agent.upgrade import container_settings as settings
from fairlead_agent.upgrade.state_lock import lock_state_directory
from fairlead_controller.api.dependencies import get_agent_image
from fairlead_testing.agent.fake_agent_docker import BODY
from fairlead_testing.doc_pages import ROOT
from fairlead_wire.errors import Refused


def test_settings_of_the_old_image_are_not_copied() -> None:
    image = {"Entrypoint": ["/old"], "Env": ["PATH=/old"], "Labels": {"version": "1"}}
    config = {**BODY, **image, "Env": ["PATH=/old", "SITE=north"], "Labels": {"version": "1", **BODY["Labels"]}}
    container = {"Config": config | {"Hostname": "web-1"}, "HostConfig": BODY["HostConfig"]}
    assert settings.copy_settings(container, {"Config": image}) == BODY


def test_own_container_is_found_among_the_mounts_of_other_containers() -> None:
    lines = (
        f"1 2 8:1 /containers/{'a' * 64}/hosts /host/etc/hosts rw\n2 3 8:1 /containers/{'b' * 64}/hosts /etc/hosts rw"
    )
    assert settings.find_container_id(lines) == "b" * 64
    assert settings.find_container_id("1 2 8:1 / / rw") == ""


def test_image_of_the_shipped_unit_is_a_tag_that_an_upgrade_moves() -> None:
    images = settings.list_unit_images([(ROOT / "deploy/systemd/fairlead-agent.service").read_text()])
    assert images == [get_agent_image()]
    assert settings.find_obstacle(BODY, images) == ""


@pytest.mark.parametrize(
    "image", [f"fairlead/agent@sha256:{'a' * 64}", "fairlead/agent:1-build.0123456789ab", "a" * 12]
)
def test_unit_that_pins_an_image_prevents_an_upgrade(image: str) -> None:
    unit = f"ExecStart=/usr/bin/docker run -d \\\n  {image} \\\n  run --controller fleet:7070"
    assert image in settings.find_obstacle(BODY, settings.list_unit_images([unit]))


def test_container_that_docker_does_not_restart_prevents_an_upgrade() -> None:
    assert "--restart always" in settings.find_obstacle({"HostConfig": {"RestartPolicy": {"Name": "no"}}}, [])


@pytest.mark.parametrize(
    ("keys", "is_allowed"),
    [
        ({}, True),
        ({"agent_upgrades": False}, False),
        ({"privileged": []}, False),
        ({"fleet_images": False}, False),
        ({"privileged": [], "agent_upgrades": True}, True),
    ],
)
def test_policy_allows_upgrades_by_default_only_if_the_controller_already_controls_the_server(
    tmp_path: Path, keys: dict[str, object], is_allowed: bool
) -> None:
    (tmp_path / "policy.json").write_text(json.dumps(keys))
    assert (load_policy(tmp_path / "policy.json").find_agent_upgrade_refusal() == "") == is_allowed


def test_policy_rejects_a_value_that_is_not_a_boolean(tmp_path: Path) -> None:
    (tmp_path / "policy.json").write_text('{"agent_upgrades": "false"}')
    with pytest.raises(HostFailure, match="agent_upgrades"):
        load_policy(tmp_path / "policy.json")


async def test_second_agent_cannot_use_the_state_directory_until_the_first_exits(tmp_path: Path) -> None:
    async with lock_state_directory(tmp_path / "state"):
        with pytest.raises(Refused):
            async with lock_state_directory(tmp_path / "state", timeout=0):
                pass
    async with lock_state_directory(tmp_path / "state", timeout=0):
        pass
