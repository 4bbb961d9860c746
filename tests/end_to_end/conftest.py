"""The labs that the end-to-end tests share, and the report of a lab's state after a failure."""

from __future__ import annotations

from collections.abc import Generator, Iterator

import pytest

from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.cluster import SAMPLE_POD, LabCluster
from fairlead_testing.lab.fresh_clone import install_as_in_readme
from fairlead_testing.lab.installed_cluster import InstalledCluster
from fairlead_testing.lab.kubectl import Kubectl
from fairlead_testing.lab.labs import UP_TIMEOUT_SECONDS, lab_command
from fairlead_testing.lab.virtual_machine import require_kvm
from fairlead_testing.pebble import Pebble

INSTALLED_LAB = Lab("installed", 3)


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Extend short timeouts, because any test can be the one that waits for a lab to start."""
    minimum = UP_TIMEOUT_SECONDS + 300
    for item in items:
        if "end_to_end" not in item.path.parts:
            continue
        marker = item.get_closest_marker("timeout")
        if marker is None or marker.args[0] < minimum:
            item.add_marker(pytest.mark.timeout(minimum), append=False)
        # A controller keeps running after the call that started it.
        item.add_marker(pytest.mark.filterwarnings("ignore:subprocess .* is still running:ResourceWarning"))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Function) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Add the state of a failed test's lab to its report."""
    report = yield
    if report.failed and report.when != "teardown":
        clusters = {value.name: value for value in item.funcargs.values() if isinstance(value, LabCluster)}
        report.sections += [(f"State of the lab {name}", cluster.describe()) for name, cluster in clusters.items()]
    return report


@pytest.fixture(scope="session")
def lab() -> LabCluster:
    """The default three-node lab. It keeps running after the session, so that the next run can reuse it."""
    result = lab_command("up")
    assert result.returncode == 0, result.stdout + result.stderr
    return LabCluster(Lab())


@pytest.fixture(scope="session")
def readme_installation(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[InstalledCluster, Pebble]]:
    with install_as_in_readme(INSTALLED_LAB, tmp_path_factory.mktemp("upstream")) as installation:
        yield installation


@pytest.fixture(scope="session")
def installed(readme_installation: tuple[InstalledCluster, Pebble]) -> InstalledCluster:
    """Three servers with systemd and ufw after the README's `./install.sh`, removed at the end of the session."""
    return readme_installation[0]


@pytest.fixture(scope="session")
def pebble(readme_installation: tuple[InstalledCluster, Pebble]) -> Pebble:
    """The ACME server of `installed`."""
    return readme_installation[1]


@pytest.fixture(scope="session")
def admin(installed: InstalledCluster) -> Kubectl:
    """kubectl for the installation with a static kubeconfig, which saves a start of the credential plugin per call."""
    path = installed.directory / "admin.kubeconfig"
    installed.run("kubeconfig", installed.name, "--static", "--out", str(path))
    return installed.kubectl.with_kubeconfig(path)


@pytest.fixture(scope="session")
def sample_pod(installed: InstalledCluster) -> str:
    """The name of the pod of nginx-test-pod.yaml, which runs on the installation."""
    installed.run_sample_pod()
    return SAMPLE_POD


@pytest.fixture
def pod(lab: LabCluster) -> Iterator[str]:
    """The name of a running nginx pod, deleted after the test."""
    name = "tested"
    lab.kubectl("delete", "pod", name, "--ignore-not-found")
    lab.kubectl("run", name, "--image=nginx", "--port=80", f"--labels=app={name}")
    lab.kubectl("wait", "--for=condition=Ready", f"pod/{name}", "--timeout=60s")
    yield name
    lab.kubectl("delete", "pod", name)


@pytest.fixture(scope="session")
def kvm() -> None:
    """Fail before any lab or disk is created if this machine cannot run virtual machines."""
    require_kvm()
