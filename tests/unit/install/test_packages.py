"""Docker comes from the distribution if its package is new enough, and otherwise from Docker's repository."""

import pytest

from fairlead_cli.bringup.processes import StepError
from fairlead_testing.install_servers import DirectoryHost, write_programs

DEBIAN, MINT = "VERSION_CODENAME=bookworm", "VERSION_CODENAME=wilma UBUNTU_CODENAME=noble"
DOCKER_CE, URL = "docker-ce docker-ce-cli containerd.io", "https://download.docker.com/linux"


def create_host(root, candidate, release=DEBIAN, sources="", curl=""):
    policy = f'[ "$1" = policy ] && echo "  Candidate: {candidate}" || echo docker-cli - the command'
    host = DirectoryHost(root, {"dpkg": "", "curl": curl, "apt-get": 'echo "$*"', "apt-cache": policy})
    host.put("/etc/os-release", release)
    host.put("/etc/apt/sources.list.d/own.list", sources)
    return host


def list_added_repositories(root):
    return [path.read_text().partition("] ")[2].strip() for path in root.glob("etc/apt/sources.list.d/docker.list")]


@pytest.mark.parametrize(
    ("system", "packages", "repositories"),
    [
        (["26.1.5+dfsg1-9"], "docker.io docker-cli", []),
        (["20.10.24+dfsg1-1"], DOCKER_CE, [f"{URL}/debian bookworm stable"]),
        (["(none)", MINT, f"# deb {URL}/ubuntu"], DOCKER_CE, [f"{URL}/ubuntu noble stable"]),
        (["20.10.24", DEBIAN, f"URIs: {URL}/debian"], DOCKER_CE, []),
    ],
)
def test_apt_installs_a_supported_docker(tmp_path, system, packages, repositories):
    *_, update, install = create_host(tmp_path, *system).read("install_docker").splitlines()
    assert update.endswith("update")
    assert install.endswith(f" install {packages}")
    assert "--no-remove" in install
    assert list_added_repositories(tmp_path) == repositories


def test_repository_is_not_added_without_its_key(tmp_path):
    with pytest.raises(StepError, match="Offline"):
        create_host(tmp_path, "20.10.24", curl="echo Offline >&2; exit 6").read("install_docker")
    assert list_added_repositories(tmp_path) == []


LOCKED = "echo 'E: Could not get lock /var/lib/apt/lists/lock. It is held by process 7 (apt-get)' >&2; exit 100"


def test_each_apt_command_waits_for_the_lock_and_names_its_owner(tmp_path):
    host = create_host(tmp_path, "26.1.5")
    apt = f'rm free 2>/dev/null || {{ {LOCKED}; }}; echo "$*"'
    write_programs(tmp_path / "bin", stubs={"apt-get": apt, "sleep": "touch free"})
    lines = host.read("install_docker").splitlines()
    assert ["process 7" in line for line in lines] == [True, False, True, False]
    assert lines[-1].endswith("docker.io docker-cli")


@pytest.mark.parametrize(
    ("apt", "reason", "waits"), [(LOCKED, "process 7", True), ("echo 404 >&2; false", "404", False)]
)
def test_only_a_lock_is_awaited_and_only_until_the_deadline(tmp_path, apt, reason, waits):
    host = create_host(tmp_path, "26.1.5")
    write_programs(tmp_path / "bin", stubs={"apt-get": apt, "sleep": "echo 900 >now", "date": "cat now || echo 0"})
    with pytest.raises(StepError, match=reason):
        host.read("install_docker")
    assert (tmp_path / "now").exists() == waits


@pytest.mark.parametrize(
    ("version", "modprobe", "first"),
    [("10.1", "false", "kernel-modules-extra-6.12.0"), ("10", "true", DOCKER_CE), ("9.6", "false", DOCKER_CE)],
)
def test_red_hat_10_gets_the_missing_modules_of_its_running_kernel(tmp_path, version, modprobe, first):
    stubs = {"dnf": 'echo "$*"', "curl": "", "systemctl": "", "uname": "echo 6.12.0", "modprobe": modprobe}
    host = DirectoryHost(tmp_path, stubs)
    host.put("/etc/os-release", f"ID=rocky VERSION_ID={version}")
    assert host.read("install_docker").splitlines()[0] == f"-y install {first}"
