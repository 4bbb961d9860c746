"""The choice of each service's image, with a Docker Engine and registries in memory."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from fairlead_cli.deploy import images as images_module
from fairlead_cli.deploy.deployment import draft_release
from fairlead_cli.deploy.images import ImageOptions, ImageSupply
from fairlead_cli.deploy.translation.inputs import Inputs, Project, Target
from fairlead_cli.images.engine import EngineImages
from fairlead_cli.images.errors import ImageError
from fairlead_wire.errors import FairleadError
from fairlead_wire.reasons import Reason

SERVICES = {"db": {"image": "postgres:16"}, "backup": {"image": "postgres:16"}, "web": {"image": "ghcr.test/web"}}
DRY_RUN = ImageOptions(builds=False, pulls_missing=False)
PULL = ImageOptions(pulls_all=True)
CONTAINERD = {"DriverStatus": [["driver-type", "io.containerd.snapshotter.v1"]]}


class World(EngineImages):
    """One machine's Docker, the public registries (`tags`) and the fleet's registry. A version is an image's `Cmd`."""

    platforms = ("linux/amd64",)

    def __init__(self):
        super().__init__("unused")
        self.info = {}
        self.tags = {"postgres:16": "1", "ghcr.test/web": "1"}
        self.local = {}
        self.pulls = []
        self.stored = set()
        self.current = None

    def add_local(self, image, version, *, is_pulled):
        digests = [f"{image.partition(':')[0]}@sha256:1"] if is_pulled else []
        details = {"Id": version, "Architecture": "amd64", "Created": version, "RepoDigests": digests}
        self.local[image] = {**details, "Config": {"Cmd": [version]}, "RootFS": {"Layers": [image]}}

    def read_image(self, image, platform):
        return self.local.get(image)

    def pull(self, image, platform, on_line):
        self.pulls.append(image)
        if image not in self.tags:
            raise ImageError("denied", "Log in.")
        on_line("Status: Image is up to date")
        self.add_local(image, self.tags[image], is_pulled=True)

    def find_reference(self, image):
        return f"fleet/{image.key}" if image.key in self.stored else ""

    def deploy(self, changes=None, options=None, services=SERVICES):
        """Release the services, and return the version of each."""
        self.pulls.clear()
        specs = {name: spec | (changes or {}).get(name, {}) for name, spec in services.items()}
        self.project = Project({"name": "shop", "services": specs}, "/shop")
        supply = ImageSupply(self.project, self, options or ImageOptions())
        releases = [self.current] if self.current else []
        claims = {name: {spec.get("x-volume", name)} for name, spec in specs.items()}
        supply.choose_images(releases, self.current, claims)
        images = supply.choose_images(releases, self.current, claims)  # A deployment chooses again under the lock.
        self.notes = {(note.code, note.service) for note in supply.list_notes(images)}
        self.stored |= {image.key for image in images.values()}
        pushed = {name: replace(image, reference=self.find_reference(image)) for name, image in images.items()}
        self.current = SimpleNamespace(
            images=pushed, stores={name: claims[name] for name in specs.keys() & {"db", "postgres"}}
        )
        return {name: image.config["Cmd"][0] for name, image in images.items()}

    def list_risks(self):
        """Release the services, and return the warnings that need consent."""
        current = SimpleNamespace(images=self.current.images, objects=(), first_number=1, inputs=Inputs())
        self.deploy()
        return draft_release(
            SimpleNamespace(current=current, salt=""), self.project, self.current.images, Target()
        ).risks

    def read_failure(self, *arguments):
        with pytest.raises(FairleadError) as caught:
            self.deploy(*arguments)
        assert caught.value.next_step
        return caught.value.reason


@pytest.fixture
def world(monkeypatch):
    """Return a world in which version 1 of each image is deployed, and each tag has moved to version 2."""
    world = World()
    monkeypatch.setattr(images_module, "EngineImages", lambda: world)
    monkeypatch.setattr(images_module, "add_file_facts", lambda docker, image, targets: image)
    world.deploy()
    world.tags = dict.fromkeys(world.tags, "2")
    return world


@pytest.mark.parametrize("local", ["", "0", "1", "3"])
def test_every_machine_pulls_an_app_and_keeps_a_store(world, local, capsys):
    world.local.clear()
    for image in world.tags if local else ():
        world.add_local(image, local, is_pulled=True)
    capsys.readouterr()
    assert world.deploy() == {"db": "1", "backup": "1", "web": "2"}
    assert world.pulls == ["ghcr.test/web"]
    assert len(capsys.readouterr().err.splitlines()) == 1
    assert world.notes == {("image-kept", "db"), ("image-kept", "backup")}


def test_renamed_store_keeps_its_image(world):
    assert world.deploy(services={"postgres": {"image": "docker.io/library/postgres:16"}}) == {"postgres": "1"}


@pytest.mark.parametrize(
    ("change", "options"), [({}, PULL), ({"pull_policy": "always"}, None), ({"x-fairlead": {"role": "app"}}, None)]
)
def test_store_is_updated_on_request_with_the_services_that_share_its_image(world, change, options):
    assert world.deploy({"db": change}, options) == {"db": "2", "backup": "2", "web": "2"}
    assert sorted(world.pulls) == ["ghcr.test/web", "postgres:16"]


def test_declared_app_is_pulled_although_a_store_has_its_tag(world):
    services = {"backup": SERVICES["backup"] | {"x-fairlead": {"role": "app"}}, "db": SERVICES["db"]}
    assert world.deploy(services=services) == {"db": "1", "backup": "2"}
    assert world.deploy(options=DRY_RUN, services=services) == {"db": "1", "backup": "2"}


def test_store_is_not_replaced_because_the_registry_has_lost_its_image(world):
    world.stored.clear()
    assert world.deploy()["db"] == "1"
    world.stored.clear()
    world.add_local("postgres:16", "2", is_pulled=True)
    assert world.read_failure() == Reason.IMAGE_NOT_FOUND


def test_store_is_kept_when_another_architecture_becomes_the_most_common(world):
    world.platforms = ("linux/arm64", "linux/amd64")
    world.local.clear()
    assert world.deploy()["db"] == "1"


def test_failed_pull_fails_although_a_copy_exists(world):
    world.tags.clear()
    assert world.read_failure() == Reason.IMAGE_NOT_PULLED


def test_image_that_only_this_machine_has_is_used_without_a_pull(world):
    world.add_local("ghcr.test/web", "0", is_pulled=False)
    assert world.deploy()["web"] == "0"
    assert not world.pulls
    assert ("image-local", "web") in world.notes
    del world.tags["ghcr.test/web"]
    assert world.deploy(options=PULL) == {"db": "2", "backup": "2", "web": "0"}
    assert world.read_failure({"web": {"pull_policy": "always"}}) == Reason.IMAGE_NOT_PULLED


def test_local_image_needs_consent_only_to_replace_a_pulled_image(world):
    assert not world.list_risks()
    world.add_local("ghcr.test/web", "1", is_pulled=False)  # An earlier release has pulled the same content.
    [risk] = world.list_risks()
    assert "ghcr.test/web" in risk
    world.add_local("ghcr.test/web", "3", is_pulled=False)
    assert not world.list_risks()


def test_local_image_needs_no_consent_if_it_is_deployed_or_the_record_has_no_origin(world):
    world.add_local("ghcr.test/web", "1", is_pulled=False)
    assert not world.list_risks()
    world.current.images["web"] = replace(world.current.images["web"], is_local_only=None)
    world.add_local("ghcr.test/web", "0", is_pulled=False)
    assert not world.list_risks()


def test_image_that_is_never_pulled_must_be_on_this_machine(world):
    never = {"web": {"pull_policy": "never"}}
    assert world.deploy(never)["web"] == "1"
    world.local.clear()
    assert world.read_failure(never) == Reason.IMAGE_NOT_FOUND
    assert not world.pulls


def test_image_with_a_digest_is_pulled_only_once(world):
    pinned = {"web": {"image": "ghcr.test/web@sha256:7"}}
    world.tags["ghcr.test/web@sha256:7"] = "7"
    assert world.deploy(pinned)["web"] == "7"
    world.local.clear()
    assert world.deploy(pinned)["web"] == "7"
    assert not world.pulls


def test_dry_run_pulls_nothing_and_notes_the_unchecked_tag(world):
    world.add_local("ghcr.test/web", "0", is_pulled=True)
    assert world.deploy(options=DRY_RUN)["web"] == "1"
    assert not world.pulls
    assert ("image-not-checked", "web") in world.notes


@pytest.mark.parametrize(
    ("info", "api", "details", "is_local"),
    [
        ({}, "1.53", {"RepoDigests": ["nginx@sha256:1"]}, False),
        ({}, "1.41", {"RepoDigests": ["mirror.test/nginx@sha256:1"]}, True),
        (CONTAINERD, "1.53", {"Identity": {"Pull": [{"Repository": "docker.io/library/nginx"}]}}, False),
        (CONTAINERD, "1.53", {"RepoDigests": ["nginx@sha256:1"], "Identity": {"Build": [{"Ref": "a"}]}}, True),
        (CONTAINERD, "1.53", {"RepoDigests": ["nginx@sha256:1"]}, True),
        (CONTAINERD, "1.52", {"RepoDigests": ["nginx@sha256:1"]}, False),
    ],
)
def test_origin_of_an_image_is_read_from_both_image_stores(monkeypatch, info, api, details, is_local):
    docker = EngineImages("unused")
    docker.info = info
    monkeypatch.setattr(docker, "_run_docker", lambda *arguments, timeout: api)
    assert docker.is_local_only("nginx:1", details) == is_local


def test_stores_that_swap_their_names_keep_the_images_of_their_volumes(world):
    old, new = ({"image": "postgres:16", "x-volume": name} for name in ("old", "new"))
    world.deploy(services={"db": old})
    world.tags["postgres:16"] = "2"
    assert world.deploy(services={"db": old, "postgres": new | {"pull_policy": "always"}}) == {
        "db": "1",
        "postgres": "2",
    }
    assert world.deploy(services={"db": new, "postgres": old}) == {"db": "2", "postgres": "1"}
