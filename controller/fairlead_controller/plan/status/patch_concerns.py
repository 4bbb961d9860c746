"""Warns about the end of life of a cluster's Kubernetes version, old image builds, and newer patches."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from datetime import UTC, datetime

from fairlead_controller.model.concern import Concern
from fairlead_controller.plan import catalog
from fairlead_controller.plan.desired.running_images import list_cluster_images
from fairlead_controller.plan.desired.spec_images import list_cluster_versions
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.status.facts import ClusterFacts, FleetFacts
from fairlead_wire.images.labels import KEY_LABEL
from fairlead_wire.images.versions import find_newest_patch

DAY_SECONDS = 86_400
END_OF_LIFE_WARNING_DAYS = 90
MAX_IMAGE_AGE_DAYS = 90
MAX_FAILURE_DAYS = 3


def check_end_of_life(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn from 90 days before the end of life of a cluster's Kubernetes minor version."""
    minor = catalog.get_minor_version(facts.cluster.spec.spec.kubernetes)
    end = catalog.END_OF_LIFE.get(minor)
    if end is None:
        return
    days_left = (end - datetime.fromtimestamp(facts.now, UTC).date()).days
    if days_left > END_OF_LIFE_WARNING_DAYS:
        return
    next_minor = catalog.get_next_minor_version(minor)
    command = f"`fairlead update {facts.cluster.name} --kubernetes {next_minor.removeprefix('v')}`"
    if catalog.list_minor_releases(next_minor):
        remedy = f"Run {command}."
    else:
        remedy = f"Upgrade Fairlead to a release that supports Kubernetes {next_minor}, then run {command}."
    # Each subject is notified once.
    subject, verb = ("end-of-life-soon", "reaches") if days_left >= 0 else ("end-of-life", "reached")
    reason = f"Cluster {facts.cluster.name} runs Kubernetes {minor}, which {verb} its end of life on {end}."
    yield Concern((), subject, reason, "The Kubernetes project publishes no security fixes after that date.", remedy)


def check_image_age(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn about Debian-based images that Fairlead built, and that were imported more than 90 days ago.

    Builds have fixed timestamps, so the import is the only evidence of their age. Static and upstream images are
    exempt, because only a newer patch changes them. A rebuild always changes a Debian-based image's ID.
    """
    if facts.lookup_image is None:
        return
    cluster = facts.cluster
    platforms = {node.platform for node in facts.nodes}
    old: dict[str, float] = {}
    for running in list_cluster_images(cluster, platforms):
        if running.name in catalog.DEBIAN_BASED_IMAGES:
            image = facts.lookup_image(running.reference).get(running.platform)
            if image and KEY_LABEL in image.labels and facts.now - image.put_at > MAX_IMAGE_AGE_DAYS * DAY_SECONDS:
                old[running.name] = min(image.put_at, old.get(running.name, image.put_at))
    if old:
        yield Concern(
            (),
            "old-images",
            f"Cluster {cluster.name} uses image builds that are older than {MAX_IMAGE_AGE_DAYS} days: "
            f"{join_names(sorted(old))}.",
            f"The oldest has none of Debian's security updates since {_format_date(min(old.values()))}.",
            f"Run `fairlead update {cluster.name} --rebuild`.",
        )


def check_newer_patches(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn about newer patches of a cluster's programs, if the daily check is enabled."""
    if facts.patch_check is None:
        return
    current = list_cluster_versions(facts.cluster)
    known = facts.patch_check.newest
    newest = {name: find_newest_patch(version, known.get(name, ())) for name, version in sorted(current.items())}
    if patches := [f"{name} {version}" for name, version in newest.items() if version != current[name]]:
        # Each subject is notified once. A new patch changes this one, but an update of some programs does not.
        digest = hashlib.sha256(repr(newest).encode()).hexdigest()[:8]
        yield Concern(
            (),
            f"patches-{digest}",
            f"Cluster {facts.cluster.name} can be updated to newer patches: {', '.join(patches)}.",
            cure=f"Run `fairlead update {facts.cluster.name}`.",
        )


def check_daily_lookups(facts: FleetFacts) -> Iterator[Concern]:
    """Warn if the daily check for newer patches has never succeeded, or has failed for 3 days."""
    check = facts.patch_check
    if check is None or not check.failure:
        return
    has_succeeded = bool(check.newest)
    if not has_succeeded or check.checked_at - check.failing_since >= MAX_FAILURE_DAYS * DAY_SECONDS:
        yield Concern(
            (),
            "daily-check",
            f"The daily check for newer patches has failed since {_format_date(check.failing_since)}.",
            check.failure,
            "The controller does not use your machine's GOPROXY. Allow its server to reach proxy.golang.org, directly "
            "or through `fairlead images proxy set`. Then run `fairlead update --daily-check` to check again. To stop "
            "checking, run `fairlead update --no-daily-check`.",
            check.failing_since,
        )


def _format_date(time: float) -> str:
    return f"{datetime.fromtimestamp(time, UTC):%Y-%m-%d}"
