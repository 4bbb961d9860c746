"""Docker comes from the distribution if its package is new enough, and otherwise from Docker's repository."""

import pytest

from fairlead_cli.bringup.processes import StepError
from fairlead_testing.install_servers import DirectoryHost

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
