"""`fairlead app rm`, against a namespace in memory."""

import json
from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from typer.testing import CliRunner

from fairlead.api.v1.volumes_pb2 import ListVolumesResponse
from fairlead_cli.commands import app as commands
from fairlead_cli.deploy import projects, volume_removal
from fairlead_cli.deploy.decisions.releases import CLAIM
from fairlead_testing.projects.cluster import Cluster
from fairlead_testing.projects.user import User, mount
from fairlead_wire.errors import Invalid, Unreachable
from fairlead_wire.reasons import Reason

VERIFIED = {"verify_time": {"seconds": 1}}


def build_shop(volume):
    return {"web": {"image": "shop:1", **mount(volume)}}


@pytest.fixture
def user(monkeypatch):
    """A project that has left the volumes `first` and `second`, and uses `third`."""
    user = User(Cluster(), monkeypatch)
    for volume in ("first", "second", "third"):
        assert not user.deploy(build_shop(volume), yes=True).error
    session = SimpleNamespace(
        api=user.cluster,
        access=SimpleNamespace(cluster="main"),
        context=None,
        user="ann",
        own_namespaces=(),
        has_controller=True,
        open_namespace=lambda name: user.namespace,
    )
    volumes = [
        {"claim": "shop/first", "copies": [VERIFIED]},
        {"claim": "shop/second", "copies": [{}, {**VERIFIED, "earlier_volume": True}]},
    ]
    monkeypatch.setattr(volume_removal, "read_volumes", Mock(return_value=ListVolumesResponse(volumes=volumes).volumes))
    monkeypatch.setattr(projects, "time", user.cluster.clock)
    monkeypatch.setattr(commands, "open_project", lambda *_: (session, user.namespace))
    monkeypatch.setattr(commands, "lock_project", lambda namespace, _: nullcontext(namespace))
    monkeypatch.setattr(commands, "ProjectRegistry", Mock())
    return user


def remove(*options):
    return CliRunner().invoke(commands.app, ["rm", "shop", *options, "-o", "json"])


def list_volumes(user):
    return sorted(user.cluster.objects[CLAIM])


def test_only_the_named_volumes_are_deleted_after_a_confirmation(user):
    options = ("--volume", "first", "--volume", "second")
    preview = json.loads(remove(*options, "--dry-run").stdout)
    assert isinstance(remove(*options).exception, Invalid)
    assert list_volumes(user) == ["first", "second", "third"]

    result = json.loads(remove(*options, "--yes", "shop").stdout)
    assert result.items() <= preview.items()
    assert (result["services"], result["kept_volumes"], result["restorable_volumes"]) == ([], ["third"], ["first"])
    assert (list_volumes(user), user.list_running(), user.history.current.number) == (["third"], {"web": "shop:1"}, 3)


@pytest.mark.parametrize("needed_by", ["current release", "unfinished release", "pod", "release during the prompt"])
def test_volume_in_use_is_refused(user, monkeypatch, needed_by):
    volume = "third" if needed_by == "current release" else "second"
    if needed_by == "current release":
        user.cluster.objects["Pod"].clear()
    elif needed_by == "unfinished release":
        assert user.deploy(build_shop(volume), yes=True, kill_after=1).was_killed
    elif needed_by == "pod":
        spec = {"volumes": [{"persistentVolumeClaim": {"claimName": volume}}]}
        user.cluster.objects["Pod"]["debug"] = {"metadata": {"name": "debug"}, "spec": spec}
    else:
        monkeypatch.setattr(commands, "confirm_by_name", lambda *_: user.deploy(build_shop(volume), yes=True))
    assert remove("--volume", "first", "--volume", volume, "--yes", "shop").exception.reason == Reason.VOLUME_IN_USE
    assert list_volumes(user) == ["first", "second", "third"]


def test_unknown_volume_and_both_options_are_refused(user):
    assert remove("--volume", "frist", "--yes", "shop").exception.reason == Reason.VOLUME_NOT_FOUND
    assert isinstance(remove("--volume", "first", "--volumes", "--yes", "shop").exception, Invalid)
    assert len(list_volumes(user)) == 3


@pytest.mark.parametrize(("error", "restorable"), [(None, ["first"]), (Unreachable("Down."), [])])
def test_removal_of_a_project_promises_only_the_known_copies(user, error, restorable):
    volume_removal.read_volumes.side_effect = error
    assert json.loads(remove("--volumes", "--yes", "shop").stdout)["restorable_volumes"] == restorable
    assert (list_volumes(user), user.list_running()) == ([], {})
