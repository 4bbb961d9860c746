import pytest

from fairlead_testing.lab.deploy_lab import open_deploy_lab


@pytest.fixture(scope="session")
def deploy_lab(tmp_path_factory):
    with open_deploy_lab(tmp_path_factory.mktemp("deploy")) as lab:
        yield lab
