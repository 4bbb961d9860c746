"""`fairlead node provision` against a running controller."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest
import yaml

from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import Run


def test_provisioning_file_is_private_and_has_a_multi_server_token(fairlead: Run, tmp_path: Path) -> None:
    path = tmp_path / "new" / "prod.yaml"
    result = fairlead(
        "provision", "cloud-init", "--cluster", "prod", "--label", "zone=a", "--count", "12", "--out", str(path)
    )
    assert (result.code, result.out) == (0, "")
    assert path.stat().st_mode & 0o777 == 0o600
    identifier = re.search(r"^Wrote .* 12 servers .* `fairlead node token revoke (\w+)`", result.err)
    assert identifier, result.err
    assert re.search(rf"^{identifier[1]} +prod +zone=a .* 12 of 12 ", fairlead("token", "ls").out, re.MULTILINE)
    script = yaml.safe_load(path.read_text())["write_files"][0]["content"]
    assert re.search(r"echo 'FLT1-\w{52}-\w{26}' > /var/lib/fairlead/join", script)


@pytest.mark.parametrize("form", ["cloud-init", "ignition", "script"])
def test_provision_prints_only_the_document_to_stdout(fairlead: Run, form: str) -> None:
    result = fairlead("provision", form)
    assert result.code == 0
    assert result.out.startswith({"cloud-init": "#cloud-config\n", "ignition": "{\n", "script": "#!/bin/sh\n"}[form])
    assert "cannot join until" not in result.out


def test_provision_warns_if_the_agent_image_is_unavailable(fairlead: Run, beside: ThreadedServer) -> None:
    result = fairlead("provision", "script")
    assert "cannot join until" in result.err
    assert "fairlead images bundle load" in result.err


@pytest.mark.parametrize("words", [("kickstart",), ("script", "--count", "0"), ("script", "--ttl", "8d")])
def test_invalid_provision_arguments_create_no_token(fairlead: Run, words: tuple[str, ...]) -> None:
    assert fairlead("provision", *words).code != 0
    assert json.loads(fairlead("token", "ls", "-o", "json").out) == []


def test_provision_warns_of_a_token_that_needs_no_approval(fairlead: Run) -> None:
    assert "--approve" in fairlead("provision", "script").err
    approved = fairlead("provision", "script", "--approve")
    assert (approved.code, "--approve" in approved.err) == (0, False)
