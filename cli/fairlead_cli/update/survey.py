"""Finds what is outdated in a cluster: its programs, its Debian packages, Fairlead itself and its servers."""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from importlib.metadata import version

from fairlead.api.v1 import clusters_pb2, fleet_pb2
from fairlead_cli.builder.recipe_catalog import RecipeCatalog
from fairlead_cli.builder.recipe_loading import load_recipes
from fairlead_cli.bundle.build_comparison import find_rebuilds
from fairlead_cli.bundle.document import BundleDocument
from fairlead_cli.bundle.kubernetes_release import FAIRLEAD_IMAGES
from fairlead_cli.connection.client import Client
from fairlead_cli.connection.lookup import list_nodes
from fairlead_cli.images.running import list_running_images
from fairlead_cli.local_state.image_origin import ImageOrigin
from fairlead_cli.system import shipped_files
from fairlead_cli.update import choices
from fairlead_cli.update.debian import DebianUpdates, find_debian_updates
from fairlead_cli.update.published import find_published_patches
from fairlead_wire.display.formatting import get_short_name
from fairlead_wire.images.patch_listing import PatchListing, list_patches
from fairlead_wire.images.versions import (
    KUBERNETES,
    Versions,
    get_pinned_versions,
    get_series,
    list_image_programs,
    read_image_versions,
)
from fairlead_wire.protocol.facts import parse_version


@dataclass(frozen=True)
class UpdateOptions:
    """The selection on the command line. With a `bundle`, its images are the only candidates."""

    origin: ImageOrigin
    program: str = "fairlead"
    kubernetes: str = ""
    only: Sequence[str] = ()
    rebuild: bool = False
    bundle: BundleDocument | None = None


@dataclass(frozen=True)
class Advice:
    """A step that `fairlead update` does not take itself. `code` is for programs."""

    code: str
    reason: str
    command: str


@dataclass(frozen=True)
class Survey:
    """The result of a search for updates.

    - `versions`: the versions after the update, with that of Kubernetes.
    - `rebuilds`: the images to build again under the same tag, each with its outdated Debian packages.
    - `failures`: why a program, or Debian, could not be checked.
    - `has_bundle`: whether a bundle has the `rebuilds`.
    """

    cluster: str
    versions: Versions
    changes: Sequence[choices.VersionChange]
    rebuilds: Mapping[str, Sequence[str]] = field(default_factory=dict)
    failures: Mapping[str, str] = field(default_factory=dict)
    advice: Sequence[Advice] = ()
    has_bundle: bool = False

    @property
    def has_updates(self) -> bool:
        """Whether `fairlead update` would change the cluster."""
        return bool(self.changes or self.rebuilds)


@dataclass(frozen=True)
class _Selection:
    """The programs that the options select, before any search for patches.

    - `minimum`: the versions after an update that finds no patch, with that of Kubernetes.
    - `only`: the selected programs, and possibly Debian. An empty selection includes all.
    - `unpatchable`: the programs whose patches this release cannot build.
    - `searched`: the part of `minimum` whose newer patches are looked up.
    """

    minimum: Versions
    only: Sequence[str]
    unpatchable: set[str]
    searched: Versions


async def survey_cluster(cluster: clusters_pb2.Cluster, options: UpdateOptions, client: Client) -> Survey:
    """Ask upstream and the controller in parallel. Raises `Invalid` for an option that does not suit the cluster."""
    name = get_short_name(cluster.name)
    recipes = load_recipes(shipped_files.ROOT)
    tested = [release.removeprefix("v") for release in recipes.releases]
    current = {**cluster.versions, KUBERNETES: cluster.kubernetes_version.removeprefix("v")}
    selection = _select_programs(current, tested, options)
    kubernetes = selection.minimum[KUBERNETES]
    listing, debian, advice = await asyncio.gather(
        asyncio.to_thread(_list_offered, selection.searched, kubernetes, options),
        _find_new_builds(client, cluster, options.bundle, selection.only),
        _list_advice(client, name, options),
    )
    versions = choices.choose_versions(selection.minimum, listing.newer, selection.only)
    rebuilds = _choose_rebuilds(cluster, debian, recipes, selection.unpatchable, options)
    advice += _advise_apply(selection.unpatchable, options)
    if not any(item.code == "fairlead" for item in advice):
        advice += _advise_fairlead_rebuild(debian, options)
    advice += _advise_minor_upgrade(name, kubernetes, tested, options)
    failures = dict(listing.failures)
    if debian.failure:
        failures[choices.DEBIAN] = debian.failure
    changes = choices.list_changes(current, versions, tested)
    return Survey(name, versions, changes, rebuilds, failures, advice, options.bundle is not None)


def _select_programs(current: Versions, tested: Sequence[str], options: UpdateOptions) -> _Selection:
    """Resolve --only and --kubernetes. `tested` are this release's Kubernetes versions. Raises `Invalid`."""
    choices.validate_selection(options.only, current)
    kubernetes = current[KUBERNETES]
    is_exact = False
    if options.kubernetes:
        releases = _prefer_bundled_release(tested, options.bundle)
        kubernetes, is_exact = choices.parse_kubernetes_option(options.kubernetes, kubernetes, releases)
    minimum = choices.find_minimum_versions(current, kubernetes)
    only = options.only
    if options.kubernetes:
        # A minor upgrade also raises other programs, and a bundle has only one version of each.
        is_minor_upgrade = get_series(kubernetes) != get_series(current[KUBERNETES])
        only = [*minimum] if options.bundle and is_minor_upgrade else [KUBERNETES]
    unpatchable = choices.list_unpatchable(minimum)
    fixed = {*unpatchable, KUBERNETES} if is_exact else unpatchable
    searched = {key: value for key, value in minimum.items() if (key in only or not only) and key not in fixed}
    return _Selection(minimum, only, unpatchable, searched)


def _choose_rebuilds(
    cluster: clusters_pb2.Cluster,
    debian: DebianUpdates,
    recipes: RecipeCatalog,
    unpatchable: set[str],
    options: UpdateOptions,
) -> dict[str, Sequence[str]]:
    """Return the cluster's images to build again, each with its outdated Debian packages."""
    rebuilds = {image: packages for image, packages in debian.packages.items() if image in cluster.images}
    if options.rebuild:
        built = (image for image in cluster.images if recipes.recipes[image].kind == "dockerfile")
        is_source = options.origin.source == "source"
        rebuilds = {image: () for image in built if is_source or not recipes.recipes[image].upstream} | rebuilds
    return {image: item for image, item in rebuilds.items() if unpatchable.isdisjoint(list_image_programs(image))}


def _advise_apply(unpatchable: set[str], options: UpdateOptions) -> Iterator[Advice]:
    if unpatchable:
        programs = ", ".join(sorted(unpatchable))
        reason = f"Patches of {programs} require the minor versions of this Fairlead release, which an apply installs."
        yield Advice("apply", reason, f"{options.program} apply -f FILE")


def _advise_fairlead_rebuild(debian: DebianUpdates, options: UpdateOptions) -> Iterator[Advice]:
    if not debian.packages.keys().isdisjoint(FAIRLEAD_IMAGES):
        reason = "Debian has security updates for Fairlead's controller and agent images."
        yield Advice("fairlead", reason, _format_upgrade_command(options.origin, "upstream"))


def _advise_minor_upgrade(
    cluster: str, kubernetes: str, tested: Sequence[str], options: UpdateOptions
) -> Iterator[Advice]:
    if newer := [item for item in tested if parse_version(get_series(item)) > parse_version(get_series(kubernetes))]:
        minor = get_series(newer[0])
        command = f"{options.program} update {cluster} --kubernetes {minor}"
        yield Advice("kubernetes", f"Kubernetes {minor} is available.", command)


def _prefer_bundled_release(tested: Sequence[str], bundle: BundleDocument | None) -> Sequence[str]:
    """Return the Kubernetes versions, with that of the bundle as the only patch of its minor version."""
    if bundle is None or not bundle.find_image("kubelet"):
        return tested
    release = bundle.release.removeprefix("v")
    return [release if get_series(item) == get_series(release) else item for item in tested]


async def _find_new_builds(
    client: Client, cluster: clusters_pb2.Cluster, bundle: BundleDocument | None, only: Sequence[str]
) -> DebianUpdates:
    """Return the images that get another build under the same tag, from Debian's security archive or the bundle."""
    if only and choices.DEBIAN not in only:
        return DebianUpdates()
    name = get_short_name(cluster.name)
    if bundle is None:
        return await find_debian_updates(client, name)
    running = await list_running_images(client, name, show_debian_packages=True)
    rebuilds = find_rebuilds(bundle.images, [image for image in running if image.name in cluster.images])
    return DebianUpdates({image: packages for image, packages in rebuilds.items() if packages or not only})


def _list_offered(versions: Versions, kubernetes: str, options: UpdateOptions) -> PatchListing:
    if bundle := options.bundle:
        offered = read_image_versions(reference for entry in bundle.images for reference in entry.references)
        if bundle.find_image("kubelet"):
            offered[KUBERNETES] = bundle.release.removeprefix("v")
        return PatchListing({name: (offered[name],) for name in versions.keys() & offered.keys()}, {})
    listing = list_patches(versions)
    if options.origin.source != "source":
        listing = find_published_patches(listing, versions)
    pinned = get_pinned_versions(f"v{kubernetes}")  # these are known without a network
    candidates = {name: (*listing.newer.get(name, ()), pinned.get(name, "")) for name in versions}
    return PatchListing(candidates, listing.failures)


async def _list_advice(client: Client, cluster: str, options: UpdateOptions) -> list[Advice]:
    response, nodes = await asyncio.gather(
        client.call(client.fleet.GetFleet, fleet_pb2.GetFleetRequest()), list_nodes(client, cluster)
    )
    controller = response.fleet.controller_version
    advice = []
    if parse_version(controller) < parse_version(version("fairlead")):
        reason = f"The controller runs Fairlead {controller}, and this CLI is version {version('fairlead')}."
        advice.append(Advice("fairlead", reason, _format_upgrade_command(options.origin)))
    elif old := [node for node in nodes if parse_version(node.agent_version) < parse_version(controller)]:
        reason = f"These agents are older than the controller: {', '.join(get_short_name(node.name) for node in old)}."
        advice.append(Advice("agents", reason, f"{options.program} fleet agents upgrade"))
    if rebooting := [get_short_name(node.name) for node in nodes if node.reboot_required and not node.leaving]:
        reason = f"These servers require a reboot: {', '.join(rebooting)}."
        advice.append(Advice("reboot", reason, f"{options.program} node reboot --cluster {cluster} --if-required"))
    return advice


def _format_upgrade_command(origin: ImageOrigin, default_source: str = "") -> str:
    """Return the command that upgrades Fairlead. Later Debian packages need a build instead of a bundle."""
    source = origin.source or default_source
    options = ["--bundle", "FILE"] if origin.bundle else ["--from", source] if source else []
    config = ["--ssh-config", origin.ssh_config] if origin.ssh_config else []
    host = "HOST" if origin.host is None else origin.host
    return shlex.join(filter(None, ("fairlead", "install", host, "--upgrade", *options, *config)))
