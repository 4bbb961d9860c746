"""Determines which images a spec or a fleet needs, and plans how an existing fleet gets them."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path

from fairlead_cli.bringup.steps import ReportStatus
from fairlead_cli.bundle.kubernetes_release import FLEET_IMAGES, STANDARD_IMAGES
from fairlead_cli.connection.lookup import get_cluster, get_config, list_clusters
from fairlead_cli.images.upload import list_fleet_images
from fairlead_cli.install import checks, disk_space
from fairlead_cli.install.access import FleetAccess
from fairlead_cli.install.downloads import require_downloads
from fairlead_cli.install.images import ImageSupply
from fairlead_cli.install.plans import Plan
from fairlead_cli.install.refill import wait_for_refill
from fairlead_cli.render.console import print_err
from fairlead_controller.offline.images import list_spec_images
from fairlead_controller.offline.specs import ClusterConfig, parse_spec_text
from fairlead_wire.display.formatting import get_short_name
from fairlead_wire.errors import Invalid
from fairlead_wire.images.references import normalize_reference
from fairlead_wire.images.versions import (
    format_bundle_command,
    format_version_options,
    parse_image,
)
from fairlead_wire.protocol.facts import parse_version
from fairlead_wire.util.text_files import read_text

ImageNeeds = Mapping[str, frozenset[str]]
"""The names of the images that clusters need, by Kubernetes version."""
CLUSTER_IMAGES = frozenset(STANDARD_IMAGES) - FLEET_IMAGES


def read_fleet_needs(access: FleetAccess) -> ImageNeeds:
    """Return the needs of all clusters. Without a cluster, the registry shows the version of an interrupted run."""
    if access.context is None:
        return {}
    needs: dict[str, frozenset[str]] = {}
    for item in access.run(list_clusters):
        config = access.run(partial(get_config, name=get_short_name(item.name)))
        release = config.kubernetes
        needs[release] = list_spec_images(config).union(needs.get(release, ()))
    if needs:
        return needs
    references = (image.reference.rpartition(":") for image in access.run(list_fleet_images).images)
    releases = [tag for name, _, tag in references if name == "docker.io/fairlead/kubelet"]
    return {max(releases, key=parse_version): CLUSTER_IMAGES} if releases else {}


def adopt_fleet_kubernetes_release(images: ImageSupply, needs: ImageNeeds) -> ImageSupply:
    """Switch from the default Kubernetes version to the fleet's newest. A version that the user chose stays."""
    if images.is_default_release:
        for release in sorted(needs, key=parse_version, reverse=True):
            if supply := images.switch_kubernetes_release(release):
                return supply
    return images


def select_missing(images: ImageSupply, config: ClusterConfig, access: FleetAccess) -> ImageSupply:
    """Select the images that a spec needs and the fleet does not have. No stored build is replaced."""
    if access.context:
        wait_for_refill(access, lambda status: print_err(f"The controller is {status}…"))
    listing = access.run(list_fleet_images).images if access.context else ()
    stored = {(image.reference, image.platform) for image in listing}
    needed = replace(images, names=list_spec_images(config) | FLEET_IMAGES)
    missing = (
        name
        for name, reference in needed.list_references().items()
        if any((reference, platform) not in stored for platform in images.platforms)
    )
    return replace(images, names=frozenset(missing))


def select_for_upgrade(images: ImageSupply, needs: ImageNeeds) -> ImageSupply:
    """Select the fleet's own images and those of all clusters, or every image if the clusters are unknown."""
    return (
        replace(adopt_fleet_kubernetes_release(images, needs), names=FLEET_IMAGES.union(*needs.values()))
        if needs
        else images
    )


def add_other_release_steps(plan: Plan, images: ImageSupply, access: FleetAccess, needs: ImageNeeds) -> None:
    """Add steps for the clusters that do not run `images.release`. `needs` is empty while the controller is stopped."""
    host = images.server.host.name

    def provide_discovered(report: ReportStatus) -> str:
        supplies = _list_other_supplies(plan, images, read_fleet_needs(access))
        supplies += _list_patched_supplies(plan, images, access)
        for supply in supplies:
            _check_builder(supply, access)  # after the prompt, the build itself reports a failed download
            _provide(supply, access, report)
        return ", ".join(supply.release for supply in supplies) or "none imported"

    if not needs:
        change = "" if images.has_fixed_bundle else "do the same for any other Kubernetes version that a cluster runs"
        plan.add("Other versions", provide_discovered, *plan.titles, on=host, change=change)
    for supply in _list_other_supplies(plan, images, needs):
        check_supply(supply, access)
        action = partial(_provide, supply, access)
        plan.add(f"Images of {supply.release}", action, *plan.titles, on=host, change=supply.describe())


def plan_missing_images(images: ImageSupply, access: FleetAccess, spec_file: Path) -> Plan:
    """Plan `fairlead install --images-only`."""
    if not spec_file.exists():
        raise Invalid(f"--images-only requires a spec, but {spec_file} does not exist.", "Select a spec with --file.")
    connect_controller(images, access)
    images = select_missing(images, parse_spec_text(read_text(spec_file, "#"), str(spec_file)).spec, access)
    plan = Plan()
    add_supply_steps(plan, images, access)
    plan.result["images"] = sorted(images.names)
    plan.notes.append(f"The fleet has all images. Next, run `fairlead apply -f {shlex.quote(str(spec_file))}`.")
    return plan


def connect_controller(images: ImageSupply, access: FleetAccess) -> None:
    """Connect to the controller on the supply's server. Raises `Refused` unless it runs this version of Fairlead."""
    server = images.server
    if not server.facts.controller_state:
        advice = "The server has no controller. Specify the controller's server."
        checks.require_no_failures([checks.Failure(server, "controller", advice)])
    checks.require_no_failures([*checks.check_existing_controller(server), *check_controller_version(images)])
    access.connect(server, server.facts.controller_fleet)


def add_supply_steps(plan: Plan, images: ImageSupply, access: FleetAccess) -> None:
    """Add the steps that obtain and import images for an existing fleet, and delete the build cache."""
    server = images.server
    if images.names:
        check_supply(images, access)
        images.verify()
        plan.add("Images", partial(_provide, images, access), on=server.host.name, change=images.describe())
    if server.facts.has_build or (images.names and not images.bundle):
        plan.add("Build cache", images.remove_build, *plan.titles)


def check_controller_version(images: ImageSupply) -> list[checks.Failure]:
    """Check that an existing controller uses the images of this version of Fairlead."""
    server = images.server
    if server.facts.controller_image in ("", images.controller_image):
        return []
    command = " ".join(filter(None, ("fairlead install", server.host.target, "--upgrade")))
    return [checks.Failure(server, "version", f"The controller has another version. Run `{command}` first.")]


def _list_other_supplies(plan: Plan, images: ImageSupply, needs: ImageNeeds) -> list[ImageSupply]:
    """Return a supply for each other version, and add a note for each version that is not available."""
    supplies = []
    for release in sorted(needs.keys() - {images.release}):
        if supply := images.switch_kubernetes_release(release):
            supplies.append(replace(supply, names=needs[release]))
        else:
            change = f"skip the images of Kubernetes {release}, which the fleet uses, because they need another bundle"
            plan.changes.setdefault(images.server.host.name, []).append(change)
            plan.notes.append(
                f"The images of Kubernetes {release}, which the fleet uses, were not imported. Run `fairlead images "
                f"bundle create --kubernetes {release} --out FILE` and `fairlead images bundle import FILE`."
            )
    return supplies


def _list_patched_supplies(plan: Plan, images: ImageSupply, access: FleetAccess) -> Iterator[ImageSupply]:
    """Yield a supply for each cluster's lost images whose versions are not the pinned ones, as after an update."""
    stored = {image.reference for image in access.run(list_fleet_images).images}
    for item in access.run(list_clusters):
        cluster = access.run(partial(get_cluster, name=get_short_name(item.name)))
        release = cluster.kubernetes_version
        lost = {
            name: reference
            for name, reference in cluster.images.items()
            if normalize_reference(reference) not in stored
            and format_version_options(parse_image(reference)[1], release)
        }
        stored.update(map(normalize_reference, lost.values()))
        if lost and (supply := images.switch_kubernetes_release(release)):
            yield supply.select(lost)
        elif lost:
            options = (*(f"--only={name}" for name in lost), *(f"--platform={name}" for name in images.platforms))
            create = format_bundle_command(release, lost.values(), *options)
            plan.notes.append(
                f"Cluster {get_short_name(item.name)} uses other patches than the bundle has. Run `{create}`, "
                "then `fairlead images bundle import bundle.tar`."
            )


def check_supply(images: ImageSupply, access: FleetAccess) -> None:
    """Raise `Refused` if the images must be built on a server that is unsuitable or cannot download their inputs."""
    _check_builder(images, access)
    disk_space.require_build_space(images, access)
    require_downloads(images, access)


def _check_builder(images: ImageSupply, access: FleetAccess) -> None:
    if not images.bundle:
        checks.require_no_failures(checks.check_build(images.server, images.estimate_disk_kib()), access.skipped_checks)


def _provide(images: ImageSupply, access: FleetAccess, report: ReportStatus) -> str:
    images.obtain(report)
    return images.import_into_fleet(access, report)
