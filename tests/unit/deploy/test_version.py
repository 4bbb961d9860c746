"""The version in pyproject.toml is the only source of Fairlead's version and of its image tags."""

from __future__ import annotations

import re
import runpy
import shutil
import tomllib
from importlib import metadata
from pathlib import Path

import pytest

from fairlead_cli.builder.recipe_loading import load_recipes
from fairlead_cli.system.shipped_files import RECIPES, ROOT
from fairlead_controller.api.dependencies import get_agent_image

VERSION = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]["version"]
VERSIONED_NAME = re.compile(r"fairlead(?:/agent:|/controller:|-)(\d+\.\d+\.\d+)")
FILES_WITH_COPIES = (
    "README.md",
    "docs/**/*.md",
    "docs/examples/*.*",
    "deploy/systemd/*",
    "deploy/compose/*.yaml",
    "deploy/images/*/*.*",
)


def test_installed_version_matches_pyproject() -> None:
    assert metadata.version("fairlead") == VERSION, "The virtual environment is outdated. Run `make .venv/ready`."


def test_join_command_uses_the_agent_image_that_is_built() -> None:
    assert load_recipes(ROOT).recipes["agent"].images == (get_agent_image(),)


def test_new_version_changes_only_the_agent_and_controller_tags(tmp_path: Path) -> None:
    """Component tags are part of task hashes, so a new tag would replace running containers."""
    shutil.copytree(ROOT / RECIPES, tmp_path / RECIPES)
    (tmp_path / "pyproject.toml").write_text('[project]\nversion = "9.8.7"\n')
    current, bumped = load_recipes(ROOT).recipes, load_recipes(tmp_path).recipes
    changed = {name: bumped[name].images for name in current if bumped[name] != current[name]}
    assert changed == {"agent": ("fairlead/agent:9.8.7",), "controller": ("fairlead/controller:9.8.7",)}


def test_docs_and_systemd_units_name_the_current_version() -> None:
    copies = {
        (str(path.relative_to(ROOT)), version)
        for pattern in FILES_WITH_COPIES
        for path in ROOT.glob(pattern)
        for version in VERSIONED_NAME.findall(path.read_text(encoding="utf-8"))
    }
    assert {path for path, version in copies if version != VERSION} == set()
    assert ("deploy/systemd/fairlead-agent.service", VERSION) in copies


def read_release_notes(tag: str, root: Path = ROOT) -> str:
    return str(runpy.run_path(str(ROOT / "deploy/release_notes.py"))["read_release_notes"](tag, root))


def test_changelog_has_a_section_for_the_current_version() -> None:
    notes = read_release_notes(f"v{VERSION}")
    assert notes
    assert "\n## " not in notes


@pytest.mark.parametrize(("tag", "cause"), [("v1.0.1", "pyproject.toml"), ("v1.0.0", "CHANGELOG.md")])
def test_release_requires_a_matching_tag_and_changelog(tmp_path: Path, tag: str, cause: str) -> None:
    (tmp_path / "pyproject.toml").write_text('[project]\nversion = "1.0.0"\n')
    (tmp_path / "CHANGELOG.md").write_text("## 1.0.0\n\n## 1.0.1\n\n- A change.\n")
    with pytest.raises(SystemExit, match=cause):
        read_release_notes(tag, tmp_path)
