"""Fairlead installed from a wheel or a git URL includes every file that its commands need."""

from __future__ import annotations

import hashlib
import json
import os
import shutil
import subprocess
import sys
from importlib.metadata import version
from pathlib import Path

import pytest

from fairlead_cli.system.shipped_files import ROOT

pytestmark = pytest.mark.slow

SOURCES = ("pyproject.toml", "constraints.txt", "README.md", "LICENSE", "nginx-test-pod.yaml", ".gitignore")
SOURCE_DIRS = ("proto", "controller", "agent", "cli", "deploy", "docs/examples/shop")
PIP = (sys.executable, "-m", "pip", "--disable-pip-version-check")
OFFLINE = ("--quiet", "--no-deps", "--no-build-isolation")
# Prints the inputs of the images: the cache key of each recipe, and the files and modes of the project's layer.
IMAGE_INPUTS_SCRIPT = """
import json, pathlib, sys
from fairlead_cli.builder import docker_build, python_files
from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.builder.cache import compute_tree_digest
from fairlead_cli.system.shipped_files import ROOT, find_package_dirs
builder, out = ImageBuilder(), pathlib.Path(sys.argv[1])
python_files.install_project(ROOT, find_package_dirs(), out)
docker_build.normalize_modes(out)
modes = [(str(path.relative_to(out)), path.stat().st_mode) for path in sorted(out.rglob("*"))]
keys = {name: builder.get_cache_key(name) for name in builder.recipes.recipes}
print(json.dumps({"root": str(ROOT), "keys": keys, "code": compute_tree_digest(out), "modes": modes}))
"""


def run_command(*arguments: str | Path, directory: Path, python_path: Path | None = None) -> str:
    """Run a program in a directory that is not a checkout, and return its output."""
    environment = {**os.environ, "GIT_CONFIG_GLOBAL": os.devnull, "GIT_CONFIG_SYSTEM": os.devnull, "COLUMNS": "200"}
    environment |= {"PYTHONPATH": str(python_path)} if python_path else {}
    result = subprocess.run(
        arguments, cwd=directory, env=environment, capture_output=True, text=True, timeout=110, check=False
    )
    assert result.returncode == 0, result.stderr
    return result.stdout


def wheel(directory: Path) -> str:
    """Build a wheel as a user would, and return its path."""
    run_command(*PIP, "wheel", *OFFLINE, "--wheel-dir", directory / "wheels", ROOT, directory=directory)
    [wheel_path] = (directory / "wheels").glob("*.whl")
    return str(wheel_path)


def git_url(directory: Path) -> str:
    """Commit the sources to a new repository, and return its URL."""
    clone = directory / "clone"
    clone.mkdir()
    for name in SOURCES:
        shutil.copy(ROOT / name, clone / name)
    for name in SOURCE_DIRS:
        shutil.copytree(ROOT / name, clone / name, ignore=shutil.ignore_patterns("__pycache__"))
    run_command("git", "init", "--quiet", directory=clone)
    run_command("git", "add", "--all", directory=clone)
    run_command(
        "git", "-c", "user.name=x", "-c", "user.email=x@example.com", "commit", "--quiet", "-m", "All", directory=clone
    )
    return f"git+file://{clone}"


@pytest.fixture(scope="module", params=[wheel, git_url])
def installed(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The directory into which pip installed Fairlead."""
    directory = tmp_path_factory.mktemp("installed")
    run_command(
        *PIP, "install", *OFFLINE, "--target", directory / "site", request.param(directory), directory=directory
    )
    return directory / "site"


def test_images_are_the_same_as_from_a_checkout(installed: Path, tmp_path: Path) -> None:
    from_checkout = json.loads(
        run_command(sys.executable, "-c", IMAGE_INPUTS_SCRIPT, tmp_path / "here", directory=tmp_path)
    )
    from_install = json.loads(
        run_command(
            sys.executable, "-c", IMAGE_INPUTS_SCRIPT, tmp_path / "there", directory=tmp_path, python_path=installed
        )
    )
    assert (from_checkout.pop("root"), from_install.pop("root")) == (
        str(ROOT),
        str(installed / "fairlead_cli" / "shipped"),
    )
    assert from_checkout == from_install


def test_installed_commands_find_packaged_files(installed: Path, tmp_path: Path) -> None:
    def run_fairlead(*arguments: str) -> str:
        return run_command(installed / "bin" / "fairlead", *arguments, directory=tmp_path, python_path=installed)

    assert "kube-controller-manager" in run_fairlead("images", "recipes")
    assert "image: nginx" in run_fairlead("files", "nginx-test-pod.yaml")
    [spec] = [line.split()[-1] for line in run_fairlead("files").splitlines() if line.startswith("cluster.yaml")]
    assert "cluster lab" in run_fairlead("cluster", "validate", "-f", spec)


def test_example_project_is_packaged(installed: Path, tmp_path: Path) -> None:
    script = "from fairlead_cli.system.shipped_files import COMPOSE_FILE; print(COMPOSE_FILE.parent)"
    project = Path(run_command(sys.executable, "-c", script, directory=tmp_path, python_path=installed).strip())
    assert project.is_relative_to(installed)
    assert {path.name for path in project.iterdir()} == {"compose.yaml", "Dockerfile", "index.html"}


def test_release_wheel_knows_its_bundle(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    name = f"fairlead-{version('fairlead')}-kubernetes-v1.37.2-amd64.tar.gz"
    (tmp_path / name).write_bytes(b"bundle")
    monkeypatch.setenv("FAIRLEAD_RELEASE_URL", "https://example.com/v1")
    run_command(
        sys.executable, "-m", "hatchling", "build", "--target", "wheel", "--directory", tmp_path, directory=ROOT
    )
    [wheel_path] = set(tmp_path.iterdir()) - {tmp_path / name}
    shutil.unpack_archive(wheel_path, tmp_path / "site", "zip")
    script = (
        "from fairlead_cli.bundle.download import find_released_bundle\n"
        "bundle = find_released_bundle('v1.37.2', 'linux/amd64')\n"
        "print(bundle.url, bundle.sha256)"
    )
    output = run_command(sys.executable, "-c", script, directory=tmp_path, python_path=tmp_path / "site")
    assert output.split() == [f"https://example.com/v1/{name}", hashlib.sha256(b"bundle").hexdigest()]
