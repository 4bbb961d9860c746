"""deploy/environment.sh selects a Python, repairs the virtual environment and follows pip's configuration."""

from __future__ import annotations

import re
import shutil
import subprocess
import venv
from pathlib import Path

import pytest

from fairlead_cli.builder.python_files import read_runtime_lock

ROOT = Path(__file__).parents[3]
OLD_PYTHON = '[ "$1" = --version ] && echo Python 3.10.12'
SUITABLE_PYTHON = """
case "$1 $2" in
"-I -c") echo "$0" ;;
"-m venv") mkdir -p "$3/bin" && cp "$0" "$3/bin/python" && echo "$0" >"$3/pyvenv.cfg" ;;
esac
"""
INTEL_PYTHON = f'case "$*" in *platform.machine*) echo x86_64; exit ;; esac{SUITABLE_PYTHON}'
FAKE_PIP = """
import os, sys
print(os.environ.get("SETTINGS", "") if "config" in sys.argv else " ".join(["pip", *sys.argv[1:]]))
"""
PIP_INSTALLS_LOCK = re.compile(r"^pip install .*--require-hashes -r constraints.txt$", re.MULTILINE)


class Checkout:
    """A directory in which the script finds only basic tools and the programs that a test adds."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.venv = root / ".venv"
        self.add_program("bin/id", "echo 1000")
        for name in ("cp", "grep", "head", "mkdir", "rm", "sed"):
            (root / "bin" / name).symlink_to(str(shutil.which(name)))
        (root / "constraints.txt").symlink_to(ROOT / "constraints.txt")
        (root / "proto").symlink_to(ROOT / "proto")

    def add_program(self, name: str, body: str) -> Path:
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"#!/bin/sh\n{body}\n")
        path.chmod(0o755)
        return path

    def add_apt(self, versions: dict[str, str]) -> None:
        cases = "".join(f"{package}) echo '  Candidate: {version}' ;;\n" for package, version in versions.items())
        self.add_program("bin/apt-cache", f"case $2 in\n{cases}esac")

    def create_venv(self) -> None:
        """Create a real virtual environment whose pip and uv only print how they were called."""
        venv.create(self.venv, symlinks=True)
        (next(self.venv.glob("lib/*/site-packages")) / "pip.py").write_text(FAKE_PIP)
        (self.venv / "bin/pip").write_text(f"#!{self.venv}/bin/python\n")
        self.add_program(".venv/bin/uv", 'echo "uv $UV_DEFAULT_INDEX $SSL_CERT_FILE $*"; exit ${UV_EXIT_CODE:-0}')

    def run(self, *arguments: str, exit_code: int = 0, **variables: str) -> str:
        result = subprocess.run(
            [ROOT / "deploy/environment.sh", *arguments],
            cwd=self.root,
            env={"PATH": f"{self.root}/bin:{self.root}/later bin", **variables},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        assert result.returncode == exit_code, result.stdout
        return result.stdout


@pytest.fixture
def checkout(tmp_path: Path) -> Checkout:
    checkout = Checkout(tmp_path)
    checkout.add_program("bin/python3", OLD_PYTHON)
    return checkout


@pytest.mark.parametrize("name", ["bin/python3.12", "later bin/python3"])
def test_suitable_python_is_found_behind_an_old_one(checkout: Checkout, name: str) -> None:
    python = checkout.add_program(name, SUITABLE_PYTHON)
    checkout.run(".venv")
    assert (checkout.venv / "pyvenv.cfg").read_text().strip() == str(python)


@pytest.mark.parametrize(
    ("versions", "command"),
    [
        ({}, "apt-get install python3-venv"),
        ({"python3-venv": "3.13.5-1"}, "apt-get install python3-venv"),
        ({"python3-venv": "3.10.6-1", "python3.11-venv": "3.11.0-1"}, "apt-get install python3.11-venv"),
        ({"python3-venv": "3.9.2-3"}, "conda create"),
    ],
)
def test_first_lines_name_the_package_to_install(checkout: Checkout, versions: dict[str, str], command: str) -> None:
    checkout.add_apt(versions)
    problem, advice, *_ = checkout.run(".venv", exit_code=1).splitlines()
    assert "3.10.12" in problem
    assert command in advice


@pytest.mark.parametrize(("packaged", "exit_code"), [(SUITABLE_PYTHON, 0), (OLD_PYTHON, 1)], ids=["suitable", "old"])
def test_root_installs_python_and_checks_it_again(checkout: Checkout, packaged: str, exit_code: int) -> None:
    checkout.add_apt({})
    checkout.add_program("bin/id", "echo 0")
    checkout.add_program("packaged", packaged)
    checkout.add_program("bin/apt-get", '[ "$1" = update ] || cp packaged bin/python3')
    assert ("conda create" in checkout.run(".venv", exit_code=exit_code)) == bool(exit_code)
    assert checkout.venv.exists() != bool(exit_code)


def add_mac(checkout: Checkout, is_apple_silicon: bool) -> None:
    """Turn the checkout into a Mac whose first Python is for Intel."""
    checkout.add_program("bin/uname", "echo Darwin")
    checkout.add_program("bin/sysctl", "echo 1" if is_apple_silicon else "exit 1")
    checkout.add_program("bin/python3", INTEL_PYTHON)


@pytest.mark.parametrize(("is_apple_silicon", "advice"), [(False, "Linux"), (True, "arm64")])
@pytest.mark.parametrize("variables", [{}, {"FAIRLEAD_PYTHON": "python3"}])
def test_intel_python_on_macos_is_refused_before_any_installation(
    checkout: Checkout, is_apple_silicon: bool, advice: str, variables: dict[str, str]
) -> None:
    add_mac(checkout, is_apple_silicon)
    [line] = checkout.run(".venv", exit_code=1, **variables).splitlines()
    assert advice in line
    assert not checkout.venv.exists()


def test_arm64_python_replaces_an_intel_environment(checkout: Checkout) -> None:
    add_mac(checkout, is_apple_silicon=True)
    checkout.add_program(".venv/bin/python", INTEL_PYTHON)
    checkout.add_program(".venv/bin/pip", f"# {checkout.venv}/bin/python")
    python = checkout.add_program("later bin/python3", SUITABLE_PYTHON)
    checkout.run("--check", ".venv", exit_code=1)
    checkout.run(".venv")
    assert (checkout.venv / "pyvenv.cfg").read_text().strip() == str(python)


def test_first_line_names_only_the_missing_module(checkout: Checkout) -> None:
    checkout.add_program("bin/python3", 'case "$*" in *ensurepip*) exit 1 ;; esac')
    output = checkout.run(".venv", exit_code=1)
    assert "ensurepip" in output.splitlines()[0]
    assert "sqlite3" not in output


def test_unsuitable_requested_python_fails_and_keeps_the_environment(checkout: Checkout) -> None:
    checkout.create_venv()
    checkout.add_program("bin/python3.12", SUITABLE_PYTHON)
    checkout.run(".venv", exit_code=1, FAIRLEAD_PYTHON="python3")
    checkout.run("--check", ".venv", FAIRLEAD_PYTHON=".venv/bin/python")


@pytest.mark.parametrize("missing", ["bin/pip", "bin/python", "lib/*/site-packages/pip.py"])
def test_broken_environment_is_recreated(checkout: Checkout, missing: str) -> None:
    checkout.create_venv()
    checkout.add_program("bin/python3", SUITABLE_PYTHON)
    next(checkout.venv.glob(missing)).unlink()
    checkout.run("--check", ".venv", exit_code=1)
    checkout.run(".venv")
    assert not (checkout.venv / "lib").exists()


def test_moved_environment_fails_the_check(checkout: Checkout) -> None:
    checkout.create_venv()
    checkout.venv.rename(checkout.root / "moved")
    checkout.run("--check", "moved", exit_code=1)


def test_other_directory_is_not_deleted(checkout: Checkout) -> None:
    checkout.add_program("bin/python3", SUITABLE_PYTHON)
    user_file = checkout.add_program("work/script", "")
    checkout.run("work")
    assert user_file.exists()


def test_pinned_uv_uses_the_index_and_certificate_of_pip(checkout: Checkout) -> None:
    checkout.create_venv()
    settings = "global.index-url='https://a.invalid'\n:env:.index-url='https://b.invalid'\ninstall.cert='/ca.pem'"
    output = checkout.run(".venv", SETTINGS=settings)
    assert re.search(r"uv https://b.invalid /ca.pem pip install .*--require-hashes", output)
    assert not PIP_INSTALLS_LOCK.search(output)
    pin = (checkout.venv / "uv-requirements.txt").read_text()
    assert re.findall(r"(\S+)==", pin) == ["uv"]
    assert "--hash=sha256:" in pin


@pytest.mark.parametrize(("settings", "uv_exit_code"), [("global.no-index='true'", "0"), ("", "2")])
def test_pip_installs_the_lock_if_uv_cannot(checkout: Checkout, settings: str, uv_exit_code: str) -> None:
    checkout.create_venv()
    assert PIP_INSTALLS_LOCK.search(checkout.run(".venv", SETTINGS=settings, UV_EXIT_CODE=uv_exit_code))


def test_cli_environment_omits_large_tools_and_keeps_every_runtime_hash(checkout: Checkout) -> None:
    checkout.create_venv()
    assert "--require-hashes --no-deps -r .venv/cli-requirements.txt" in checkout.run("--cli", ".venv")
    lock = (checkout.venv / "cli-requirements.txt").read_text()
    assert set(read_runtime_lock(ROOT).splitlines()) <= set(lock.splitlines())
    assert "\nplaywright==" not in lock


def test_packages_in_the_images_do_not_depend_on_the_python_of_the_host() -> None:
    """pip evaluates markers for the running interpreter, even with `--python-version`."""
    assert not re.findall(r".*python_(?:full_)?version.*", read_runtime_lock(ROOT))
