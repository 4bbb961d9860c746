"""The versions that `fairlead update` chooses."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from fairlead.api.v1 import clusters_pb2
from fairlead_cli.bundle.reader import open_bundle
from fairlead_cli.local_state.image_origin import ImageOrigin
from fairlead_cli.update import choices, survey
from fairlead_testing.images.bundle_site import write_release_bundle
from fairlead_wire.images.versions import get_pinned_versions, get_series

PINNED = get_pinned_versions()


@pytest.mark.parametrize(("option", "expected"), [("1.37", "1.37.2"), ("v1.37.2", "1.37.2"), ("1.37.3", "1.37.3")])
def test_a_minor_upgrade_uses_the_versions_of_its_bundle(tmp_path, monkeypatch, option, expected):
    monkeypatch.setattr(survey, "_list_advice", AsyncMock(return_value=[]))
    etcd = f"{get_series(PINNED['etcd'])}.90"
    path = write_release_bundle(tmp_path / "bundle", "v1.37.2", ["kubelet", "etcd"], {"etcd": etcd})
    cluster = clusters_pb2.Cluster(kubernetes_version="v1.36.1", versions=get_pinned_versions("v1.36.1"))
    options = survey.UpdateOptions(ImageOrigin(), kubernetes=option, bundle=open_bundle(path).document)
    result = asyncio.run(survey.survey_cluster(cluster, options, Mock()))
    assert result.versions == PINNED | {"kubernetes": expected, "etcd": etcd}


def test_only_a_minor_upgrade_changes_the_series_of_a_program():
    current = {"kubernetes": "1.36.1", "traefik": "3.1.0"}
    assert choices.find_minimum_versions(current, "1.36.2")["traefik"] == "3.1.0"
    assert choices.find_minimum_versions(current, "1.37.2")["traefik"] == PINNED["traefik"]


def test_a_program_is_unpatchable_if_its_image_has_an_older_series():
    assert choices.list_unpatchable(PINNED | {"kubernetes": "1.37.2", "containerd": "2.0.1"}) == {"containerd", "runc"}
