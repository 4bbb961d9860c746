"""The Docker permission level that results from a node's policy file."""

from __future__ import annotations

from pathlib import Path

import pytest

from fairlead_agent.policy import DenyAllPolicy, load_policy
from fairlead_agent.wiring.subsystems import get_docker_permission


@pytest.mark.parametrize(
    ("content", "level"), [(None, "read"), ("{}", "read"), ('{"docker": "off"}', "off"), ('{"docker": "full"}', "full")]
)
def test_permission_level_is_read_from_policy_file(tmp_path: Path, content: str | None, level: str) -> None:
    file = tmp_path / "policy.json"
    if content is not None:
        file.write_text(content)
    assert get_docker_permission(load_policy(file), file).level == level


def test_unreadable_policy_file_sets_level_off(tmp_path: Path) -> None:
    permission = get_docker_permission(DenyAllPolicy("invalid JSON"), tmp_path / "policy.json")
    assert (permission.level, permission.load_error) == ("off", "invalid JSON")
