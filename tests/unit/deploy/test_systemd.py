"""The units run exactly what the documentation and `fairlead node token create` say, and nothing else."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

import pytest

from fairlead_agent.runtime.container_spec import CLUSTER_LABEL, COMPONENT_LABEL
from fairlead_agent.runtime.port import PROTECTED_LABELS
from fairlead_controller.api.actions.join_command import build_join_command
from fairlead_controller.api.dependencies import get_agent_image
from fairlead_controller.store.location import URL_PATH_FILE
from fairlead_controller.store.sqlite.engine import DATABASE_FILE
from fairlead_controller.wiring.config import DEFAULT_DATA_DIR

ROOT = Path(__file__).parents[3]
UNITS = ROOT / "deploy" / "systemd"


def read_unit_value(name: str, key: str) -> str:
    """Return the value of a key that occurs once in the unit."""
    [line] = [line for line in (UNITS / name).read_text().splitlines() if line.startswith(f"{key}=")]
    return line.partition("=")[2]


def read_unit_command(name: str) -> list[str]:
    """Return the arguments of the unit's `docker run`, with `docker` in place of its full path."""
    arguments = shlex.split(read_unit_value(name, "ExecStart"))
    assert arguments[0] == "/usr/bin/docker"
    return ["docker", *arguments[1:]]


def read_documented_command(prefix: str) -> list[str]:
    """Return the arguments of the manual's command that begins with `prefix`, with continued lines joined."""
    text = re.sub(r" *\\\n *", " ", (ROOT / "docs/reference/manual-installation.md").read_text(encoding="utf-8"))
    [line] = [line.strip() for line in text.splitlines() if line.strip().startswith(prefix)]
    return shlex.split(line)


def test_the_agents_unit_runs_what_token_create_prints() -> None:
    printed = build_join_command("TOKEN", "${CONTROLLER}", get_agent_image()).rpartition(" && ")[2]
    assert read_unit_command("fairlead-agent.service") == [*shlex.split(printed), "$OPTIONS"], (
        "$OPTIONS is empty unless agent.env sets it"
    )


def test_the_controllers_unit_runs_what_the_documentation_says() -> None:
    *arguments, options = read_unit_command("fairlead-controller.service")
    assert options == "$OPTIONS", "empty unless the optional controller.env sets it"
    assert arguments == read_documented_command("docker run -d --name fairlead-controller")
    assert f"{DEFAULT_DATA_DIR}:{DEFAULT_DATA_DIR}" in arguments
    assert arguments[-2] == get_agent_image().replace("agent", "controller")


def test_the_controllers_unit_starts_with_either_database() -> None:
    conditions = re.findall(r"^ConditionPathExists=(.*)", (UNITS / "fairlead-controller.service").read_text(), re.M)
    assert conditions == [f"|{DEFAULT_DATA_DIR / name}" for name in (DATABASE_FILE, "database-url", URL_PATH_FILE)]


@pytest.mark.parametrize("name", ["fairlead-agent.service", "fairlead-controller.service"])
def test_unit_containers_are_labeled_protected_not_as_components(name: str) -> None:
    arguments = read_unit_command(name)
    labels = [
        arguments[index + 1].partition("=")[0] for index, argument in enumerate(arguments) if argument == "--label"
    ]
    assert len(labels) == 1
    assert set(labels) <= set(PROTECTED_LABELS)
    assert not {CLUSTER_LABEL, COMPONENT_LABEL} & set(labels)


@pytest.mark.parametrize("name", ["fairlead-agent.service", "fairlead-controller.service"])
def test_failed_start_is_retried_indefinitely(name: str) -> None:
    keys = ("Restart", "RestartSec", "StartLimitIntervalSec")
    assert [read_unit_value(name, key) for key in keys] == ["on-failure", "10", "0"]


@pytest.mark.parametrize("name", ["fairlead-agent.service", "fairlead-controller.service"])
def test_no_secret_is_in_a_unit(name: str) -> None:
    text = (UNITS / name).read_text()
    assert "FLT1" not in text
    assert "-e " not in text
    assert "--env" not in text


def test_containers_with_host_directories_are_not_confined_by_selinux() -> None:
    texts = (path.read_text(encoding="utf-8") for path in (*UNITS.glob("*.service"), *(ROOT / "docs").rglob("*.md")))
    lines = (line for text in texts for line in text.replace("\\\n", " ").splitlines())
    commands = [line for line in lines if re.search(r"(?<!fairlead )docker run .* -v [/~]", line)]
    assert commands
    assert [line for line in commands if not re.search("--privileged|--security-opt label=disable", line)] == []
