"""The versions that a revision records, and those that the next revision gets."""

from dataclasses import replace

import pytest

from fairlead_controller.model.edition import Edition
from fairlead_controller.model.fleet_image import FleetImage
from fairlead_controller.plan import catalog
from fairlead_controller.plan.desired.image_pins import choose_release, iter_pinned_builds, merge_pins, record_versions
from fairlead_controller.plan.rollout.superseded_images import ImageUse, select_superseded
from fairlead_testing.planner.world import build_cluster
from fairlead_wire.errors import Invalid
from fairlead_wire.images import versions
from fairlead_wire.images.references import normalize_reference
from fairlead_wire.images.versions import format_image, get_pinned_versions, parse_image, validate_versions

VERSION = "v1.37.2"
PINNED = get_pinned_versions(VERSION)
AHEAD = {"runc": "1.5.90", "traefik": "3.8.90"}


def build_revision(patches=None, version=VERSION):
    """Return a revision of a fleet that has no images."""
    pins = record_versions(catalog.get_patched_release(version, patches or {}), {})
    return replace(build_cluster(), image_pins=pins)


def pin(monkeypatch, **changed):
    """Simulate another release of Fairlead."""
    for name, version in changed.items():
        monkeypatch.setitem(versions.PROGRAMS, name, replace(versions.PROGRAMS[name], version=version))


def list_tags(patches):
    return set(map(normalize_reference, catalog.get_patched_release(VERSION, patches).images.values()))


@pytest.mark.parametrize("name", versions.IMAGE_TEMPLATES)
def test_a_tag_has_the_versions_of_its_programs(name):
    for values in (PINNED, PINNED | AHEAD, PINNED | {"runc": "1.5.3", "restic": "0.18.1"}):
        expected = {program: values[program] for program in versions.list_image_programs(name)}
        assert parse_image(format_image(name, values)) == (name, expected)


def test_revisions_of_released_controllers_keep_their_images():
    release = catalog.get_cluster_release(replace(build_cluster(), edition=Edition.LEAK_GUARD))
    assert [release.get_image(name) for name in ("containerd", "traefik", "etcd")] == [
        "fairlead/containerd:2.4.3-1",
        "docker.io/library/traefik:v3.8.0",
        "registry.k8s.io/etcd:3.7.3-0",
    ]


def test_newer_pins_change_no_revision_but_reach_the_next(monkeypatch):
    revision = build_revision()
    pin(monkeypatch, runc="1.5.80")
    assert catalog.get_cluster_release(revision).versions == PINNED
    assert choose_release(VERSION, revision, ()).versions == PINNED | {"runc": "1.5.80"}


def test_older_pins_downgrade_nothing(monkeypatch):
    revision = build_revision(AHEAD)
    pin(monkeypatch, runc="1.5.80", containerd="2.4.80")
    assert choose_release(VERSION, revision, ()).versions == PINNED | AHEAD | {"containerd": "2.4.80"}


def test_an_import_reaches_only_new_clusters_and_those_without_their_image():
    both = list_tags({}) | list_tags(AHEAD)
    assert choose_release(VERSION, build_revision(), both).versions == PINNED
    assert choose_release(VERSION, None, both).versions == PINNED | AHEAD
    assert choose_release(VERSION, build_revision(), list_tags(AHEAD)).versions == PINNED | AHEAD
    requested = {"runc": "1.5.80"}
    assert choose_release(VERSION, build_revision(), both, requested).versions == PINNED | requested


def test_another_minor_version_in_the_registry_is_ignored():
    tags = {"docker.io/library/traefik:v3.9.0", "registry.k8s.io/etcd:3.6.90-0"}
    assert choose_release(VERSION, None, tags).versions == PINNED


def test_a_minor_upgrade_keeps_the_patches_and_the_old_etcd():
    old = build_revision(AHEAD | {"etcd": "3.6.90"}, "v1.36.8")
    release = choose_release(VERSION, old, ())
    assert release.versions == PINNED | AHEAD
    upgrading = replace(old, image_pins=merge_pins(record_versions(release, {}), old.image_pins))
    assert catalog.get_cluster_release(upgrading, "v1.36.8").versions["etcd"] == "3.6.90"


def test_a_recorded_version_is_not_a_build():
    assert list(iter_pinned_builds(build_revision().image_pins)) == []


def test_an_image_that_is_named_like_a_patch_is_copied_as_a_users_image():
    assert not any(map(catalog.is_pushed_image, list_tags({})))
    assert not catalog.is_pushed_image("docker.io/library/traefik:v3.8.0")
    assert catalog.is_pushed_image("docker.io/library/traefik:v3.8.90")
    assert catalog.is_pushed_image("docker.io/library/traefik:v2.11.0")


def test_prune_deletes_an_older_patch_only_if_a_revision_has_recorded_it():
    users, ours = "registry.k8s.io/etcd:3.6.4-0", "registry.k8s.io/etcd:3.6.5-0"
    tags = {name: {"linux/amd64": FleetImage(name, "", "", {}, 0.0)} for name in (users, ours)}
    assert [*select_superseded(tags, ImageUse(list_tags({}), set(), {ours}))] == [ours]


@pytest.mark.parametrize(
    "requested", [{"runc": "1.6.0"}, {"runc": "1.5.9-rc.1"}, {"runc": "v1.5.9"}, {"bash": "1.0.0"}]
)
def test_only_final_patches_of_known_programs_are_accepted(requested):
    with pytest.raises(Invalid):
        validate_versions(requested)


def test_a_pin_of_another_minor_version_changes_no_earlier_revision(monkeypatch):
    revision = replace(build_revision(AHEAD), edition=Edition.APPLICATION_UPTIME)
    replaced = {"traefik": format_image("traefik", PINNED)}
    monkeypatch.setitem(catalog._IMAGES_BEFORE_EDITION, Edition.RECORDED_VERSIONS, replaced)
    pin(monkeypatch, traefik="9.0.0")
    assert catalog.get_cluster_release(revision).versions["traefik"] == AHEAD["traefik"]
