"""The Compose file agrees with the controller's options and version, and keeps its secrets in files."""

from __future__ import annotations

import shutil
import stat
import subprocess
from pathlib import Path

import pytest
import typer
import yaml

from fairlead_controller.api.dependencies import get_agent_image
from fairlead_controller.app import app
from fairlead_controller.store.key_sources import KeyKind, KeySource, load_key
from fairlead_controller.store.postgres.url import read_url_file

DIRECTORY = Path(__file__).parents[3] / "deploy" / "compose"
COMPOSE = yaml.safe_load((DIRECTORY / "compose.yaml").read_text())
SERVICES = COMPOSE["services"]


@pytest.mark.parametrize("name", ["init", "controller-1", "controller-2"])
def test_controller_services_use_the_current_image_and_valid_options(name: str) -> None:
    service = SERVICES[name]
    assert service["image"] == get_agent_image().replace("agent", "controller")
    verb, *options = service.get("command") or service["entrypoint"][1:]
    command = typer.main.get_group(app).commands[verb]
    assert {option.partition("=")[0] for option in options} <= {flag for item in command.params for flag in item.opts}


def test_load_balancer_checks_the_health_port_of_each_controller() -> None:
    config = (DIRECTORY / "haproxy.cfg").read_text()
    for name in ("controller-1", "controller-2"):
        [port] = [option.partition("=")[2] for option in SERVICES[name]["command"] if "--health-port" in option]
        assert f"check port {port} " in config
        assert f"server {name} {name} " in config


def test_secrets_are_private_valid_and_created_once(tmp_path: Path) -> None:
    script, secrets = shutil.copy(DIRECTORY / "create-secrets.sh", tmp_path), tmp_path / "secrets"

    def create_secrets() -> dict[str, str]:
        subprocess.run([script], check=True, capture_output=True, timeout=30)
        return {name: (tmp_path / secret["file"]).read_text() for name, secret in COMPOSE["secrets"].items()}

    contents = create_secrets()
    assert create_secrets() == contents
    assert stat.S_IMODE(secrets.stat().st_mode) == 0o700
    assert read_url_file(secrets / "database-url").parameters["password"] == contents["database-password"]
    assert load_key(KeySource(KeyKind.FILE, str(secrets / "seal.key")), b"")
    assert {name for service in SERVICES.values() for name in service.get("environment", ())} == {"PGDATA"}
