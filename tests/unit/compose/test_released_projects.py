"""The projects that version 0.6.0 has deployed keep their history, their data and their running databases."""

import base64
import gzip
import json
import os
import shutil

import pytest

from fairlead_cli.deploy.compose import ComposeOptions, open_compose
from fairlead_cli.deploy.deployment import draft_release
from fairlead_cli.deploy.translation.inputs import Target
from fairlead_cli.deploy.translation.objects import SERVICE_LABEL, get_label, get_name
from fairlead_cli.system.shipped_files import ROOT
from fairlead_testing.programs import ensure_compose
from fairlead_testing.projects.cluster import Cluster
from fairlead_testing.projects.user import User

PROJECTS = ROOT / "tests/released/0.6.0/projects"


def open_project(name, monkeypatch):
    """Return the user of a cluster that has the recorded Secrets and volumes, and runs the current release."""
    objects = json.loads((PROJECTS / name / "objects.json").read_text())
    cluster = Cluster()
    cluster.load(item for item in objects if item["kind"] in ("Secret", "PersistentVolumeClaim"))
    user = User(cluster, monkeypatch, name)
    record = cluster.objects["Secret"][f"fairlead-release.{user.history.current.number}"]
    for stage in json.loads(gzip.decompress(base64.b64decode(record["data"]["release"])))["stages"]:
        for item in (item for item in stage if item["kind"] in ("Deployment", "CronJob", "Service", "Ingress")):
            user.namespace.apply(item)
    cluster.run_for(30)
    return user


@pytest.fixture
def shop(monkeypatch):
    user = open_project("shop", monkeypatch)
    yield user
    user.cluster.run_for(20)
    assert user.cluster.violations == []


def list_store_pods(user):
    pods = user.cluster.objects["Pod"].values()
    return {get_name(pod) for pod in pods if get_label(pod, SERVICE_LABEL) in ("db", "cache")}


def deploy(user, tmp_path, monkeypatch, edit=lambda text: text, **options):
    """Deploy the recorded source with the real Docker Compose."""
    shutil.copytree(PROJECTS / "shop/source", tmp_path / "shop", dirs_exist_ok=True)
    monkeypatch.chdir(tmp_path / "shop")
    monkeypatch.setenv("PATH", str(ensure_compose().parent), prepend=os.pathsep)
    (tmp_path / "shop/compose.yaml").write_text(edit((tmp_path / "shop/compose.yaml").read_text()))
    current = user.history.current
    with open_compose(ComposeOptions()) as compose:
        project = compose.recall(user.history.inputs).read_project(print)
    images = {name: current.images.get(name, current.images["db"]) for name in project.services}
    target = Target(current.hosts)
    return user.release(lambda stored, _: draft_release(stored, project, images, target), **options)


def test_history_opens_with_roles(shop):
    states = [release.state.value for release in shop.history.releases]
    assert states[:4] == ["deployed", "deployed", "failed", "deployed"]
    assert sorted(shop.history.current.stores) == ["cache", "db"]


def test_rollback_restarts_no_store_and_gives_it_one_writer(shop):
    pods = list_store_pods(shop)
    assert (shop.roll_back(2).state, list_store_pods(shop)) == ("deployed", pods)
    for name in pods:
        shop.cluster.delete("Pod", name)


def test_unfinished_release_can_be_undone(monkeypatch):
    user = open_project("reports", monkeypatch)
    assert user.history.is_interrupted
    assert (user.roll_back().state, list(user.list_running())) == ("deployed", ["report"])


@pytest.mark.engine
@pytest.mark.parametrize("kill_after", [None, *range(8, 18, 2), 9, 11])
def test_unchanged_project_restarts_no_store(shop, tmp_path, monkeypatch, kill_after):
    pods = list_store_pods(shop)
    if kill_after:
        assert deploy(shop, tmp_path, monkeypatch, kill_after=kill_after).was_killed
        shop.cluster.run_for(10)
    assert (deploy(shop, tmp_path, monkeypatch).state, list_store_pods(shop)) == ("deployed", pods)
    assert "correct-horse" not in str(shop.cluster.objects["Deployment"])
    assert (deploy(shop, tmp_path, monkeypatch).state, list_store_pods(shop)) == ("unchanged", pods)
    for name in pods:
        shop.cluster.delete("Pod", name)


@pytest.mark.engine
def test_undo_waits_for_a_pod_that_has_no_guard_against_a_second_writer(shop, tmp_path, monkeypatch):
    def rename(text):
        return text.replace("\n  db:\n    image", "\n  postgres:\n    image").replace("db: {cond", "postgres: {cond")

    shop.cluster.stuck_pods = list_store_pods(shop)
    result = deploy(shop, tmp_path, monkeypatch, rename, yes=True)
    assert (result.failure["code"], result.restored_release) == ("still-running", None)
