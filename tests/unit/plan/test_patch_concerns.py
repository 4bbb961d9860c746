"""The warnings about the end of life, old image builds and newer patches."""

from dataclasses import replace
from datetime import datetime

import pytest

from fairlead_cli.builder.recipe_loading import load_recipes
from fairlead_cli.system import shipped_files
from fairlead_controller.model.notifications import PatchCheck
from fairlead_controller.plan import catalog
from fairlead_controller.plan.desired.image_pins import choose_pins
from fairlead_controller.plan.desired.running_images import list_cluster_images
from fairlead_controller.plan.desired.spec_images import list_cluster_versions
from fairlead_controller.updates.decisions.patch_check import is_check_due, record_lookups
from fairlead_testing.images.fake_fleet_images import FakeFleetImages, build_fleet_image
from fairlead_testing.planner.concerns import list_cluster_warnings, list_fleet_concerns
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.images.labels import KEY_LABEL
from fairlead_wire.images.platforms import ARM64

DAY = 86_400
NOW = 1_800_000_000.0
RELEASE = catalog.get_kubernetes_release("v1.37.2")


@pytest.fixture
def _omit_end_of_life():
    """Override the fixture of all tests, so that these tests have the real dates."""


def create_world(kubernetes="v1.37.2"):
    return World((build_node(),), build_cluster(kubernetes=kubernetes))


def test_every_supported_minor_version_has_an_end_of_life():
    assert set(catalog.END_OF_LIFE) == set(map(catalog.get_minor_version, catalog.RELEASES))


def test_the_debian_based_images_are_those_of_the_recipes():
    recipes = load_recipes(shipped_files.ROOT).recipes
    own = (name for name in RELEASE.images if not recipes[name].upstream)
    assert {name for name in own if recipes[name].kind != "static"} == catalog.DEBIAN_BASED_IMAGES


def list_end_of_life(version, time):
    now = datetime.fromisoformat(f"{time}Z").timestamp()
    return list_cluster_warnings(create_world(version).snapshot(), "kubernetes-end-of-life", now=now)


@pytest.mark.parametrize(
    ("time", "subjects"),
    [
        ("2027-03-29T23:59", []),
        ("2027-03-30T00:00", ["end-of-life-soon"]),
        ("2027-06-28T23:59", ["end-of-life-soon"]),
        ("2027-06-29T00:00", ["end-of-life"]),
    ],
)
def test_the_end_of_life_is_reported_from_90_days_before(time, subjects):
    concerns = list_end_of_life("v1.36.8", time)
    assert [concern.subject for concern in concerns] == subjects
    assert all(concern.warning and "--kubernetes 1.37`" in concern.cure for concern in concerns)


def test_the_newest_minor_version_requires_another_fairlead():
    [newest] = list_end_of_life(list(catalog.RELEASES)[-1], "2040-01-01T00:00")
    [oldest] = list_end_of_life(next(iter(catalog.RELEASES)), "2040-01-01T00:00")
    assert ["Upgrade Fairlead" in concern.cure for concern in (newest, oldest)] == [True, False]


class Fleet:
    def __init__(self):
        self.images = FakeFleetImages()
        self.world = create_world()
        self.world.run()

    def add(self, names, days_old, is_built=True, **options):
        labels = {KEY_LABEL: "key"} if is_built else {}
        for name in names:
            image = build_fleet_image(RELEASE.get_image(name), build=str(days_old), **options)
            self.images.add_images(replace(image, put_at=NOW - days_old * DAY, labels=labels))

    def apply(self):
        pins = choose_pins(RELEASE, self.world.cluster, self.images.get_platform_images)
        self.world.cluster = replace(self.world.cluster, image_pins=pins)

    def has_old_images(self):
        lookup = self.images.get_platform_images
        return bool(list_cluster_warnings(self.world.snapshot(), "images-old", now=NOW, lookup_image=lookup))


def test_a_rollout_of_rebuilt_debian_based_images_ends_the_warning():
    fleet = Fleet()
    fleet.add(RELEASE.images, 91)
    fleet.apply()
    assert fleet.has_old_images()
    fleet.add(catalog.DEBIAN_BASED_IMAGES, 90)
    assert fleet.has_old_images()
    fleet.apply()
    assert not fleet.has_old_images()


def test_restic_runs_the_current_build_although_the_revision_pins_one():
    fleet = Fleet()
    fleet.add(RELEASE.images, 1)
    fleet.apply()
    images = list_cluster_images(fleet.world.cluster, [build_node().platform])
    references = {image.name: image.reference for image in images}
    assert (references[catalog.RESTIC], "-build." in references[catalog.KUBELET]) == (catalog.RESTIC_IMAGE, True)


def test_pulled_and_unused_images_are_never_too_old():
    fleet = Fleet()
    fleet.add([catalog.KUBE_PROXY, catalog.API_PROXY], 400, is_built=False)
    fleet.add([catalog.KEEPALIVED], 400)
    fleet.add([catalog.KUBELET], 400, platform=ARM64)
    fleet.apply()
    assert not fleet.has_old_images()


def list_patch_subjects(kubernetes, check):
    concerns = list_cluster_warnings(create_world(kubernetes).snapshot(), "patches-available", patch_check=check)
    return [concern.subject for concern in concerns]


def test_only_a_new_patch_changes_the_one_concern_of_a_cluster():
    check = PatchCheck(NOW, {"kubernetes": ("1.36.99", "1.37.3"), "etcd": ("3.7.99",)})
    [subject] = list_patch_subjects("v1.37.2", check)
    assert list_patch_subjects("v1.37.3", check) == [subject]
    [later] = list_patch_subjects("v1.37.3", replace(check, newest={**check.newest, "etcd": ("3.7.100",)}))
    assert later != subject


def test_other_series_and_unused_programs_are_not_reported():
    assert "metallb" not in list_cluster_versions(build_cluster())
    assert list_patch_subjects("v1.37.2", PatchCheck(NOW, {"kubernetes": ("1.36.99",), "metallb": ("0.16.99",)})) == []
    assert list_patch_subjects("v1.37.2", None) == []


def test_a_failure_keeps_the_result_and_is_reported_after_three_days():
    used = {"etcd": {"3.6.18", "3.7.3"}}
    found = {"etcd": ["3.5.30", "3.6.18", "3.7.4", "3.7.5"]}
    check = record_lookups(PatchCheck(), used, found, {}, NOW)
    assert [is_check_due(check, NOW + seconds) for seconds in (-1, DAY - 1, DAY)] == [True, False, True]
    reported = []
    for days in (1, 3, 4):
        check = record_lookups(check, used, {}, {"etcd": "Failed."}, NOW + days * DAY)
        reported.append(len(list_fleet_concerns("patch-check-failing", patch_check=check)))
    assert (reported, check.newest) == ([0, 0, 1], {"etcd": ("3.6.18", "3.7.5")})
    assert is_check_due(check, check.checked_at + 3_600)
    check = record_lookups(check, used, found, {}, NOW + 5 * DAY)
    assert not list_fleet_concerns("patch-check-failing", patch_check=check)


def test_a_check_that_has_never_succeeded_is_reported_at_once():
    check = record_lookups(PatchCheck(), {"etcd": {"3.7.3"}}, {}, {"etcd": "Failed."}, NOW)
    assert len(list_fleet_concerns("patch-check-failing", patch_check=check)) == 1
