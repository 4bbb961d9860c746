"""Keeps a store from returning to an older image.

A database upgrades its files when it starts, and its older version then refuses or damages them. The volume identifies
a store, because the service can be renamed. An image that has only crashed does not count, because that is how a
database refuses the files of another major version.
"""

from __future__ import annotations

import copy
import re
from collections.abc import Iterable, Iterator, Mapping, Set
from dataclasses import replace

from fairlead_cli.deploy.decisions.marks import is_restored, read_mark
from fairlead_cli.deploy.decisions.releases import (
    CLAIM,
    DataImages,
    Observation,
    ProjectRelease,
    Releases,
    index_objects,
    is_store,
)
from fairlead_cli.deploy.decisions.workload_status import get_image, get_version, has_started
from fairlead_cli.deploy.translation.inputs import Document, Image
from fairlead_cli.deploy.translation.objects import (
    SERVICE_LABEL,
    TEMPLATE_LABEL,
    compute_hash,
    get_label,
    get_name,
    get_pod_template,
    to_object_name,
)
from fairlead_cli.deploy.translation.writers import list_written_claims, map_writers
from fairlead_wire.protocol.projects import DataMark

_VERSION = re.compile(r":(?!(?=[0-9]*[a-f])[0-9a-f]{7,}(?:[_-]|$))[a-z]{0,3}([0-9]{1,9}(?:\.[0-9]{1,9})*)[^/:]*$")
"""The version at the start of a tag. A commit's hash is not a version."""


def find_data_images(history: Releases, observed: Observation) -> DataImages:
    """Return the images that have last run on the volumes. An interrupted or a failed release can have started one."""
    images: dict[str, Mapping[str, str]] = {}
    for release in history.active:
        images |= release.data_images
        if release is history.current:
            _add_images(images, release, set(map(_identify, release.objects)))
    images |= _find_restored_images(observed)
    pods = observed.select("Pod")
    started = {_identify(item) for item in observed.select("Deployment") if has_started(item, pods, observed.now)}
    for release in history.active:
        _add_images(images, release, started)
    return {claim: entries for claim, entries in images.items() if entries and (CLAIM, claim) in observed.live}


def _find_restored_images(observed: Observation) -> DataImages:
    """Return the images that have written the restored volumes on which no service has been able to start since."""
    running = (item for item in observed.select("Deployment") if item["spec"]["replicas"])
    in_use = {claim for item in running for claim in list_written_claims(item)}
    restored = (item for item in observed.select(CLAIM) if is_restored(item) and get_name(item) not in in_use)
    images = {get_name(claim): dict((read_mark(claim) or DataMark()).stores) for claim in restored}
    return {name: found for name, found in images.items() if found and observed.lost_images.isdisjoint(found.values())}


def _add_images(images: dict[str, Mapping[str, str]], release: ProjectRelease, started: Set[tuple[str, str]]) -> None:
    """Record the started stores of a release. They replace the stores that the release does not have."""
    deployments = [item for item in release.objects if item["kind"] == "Deployment"]
    stores = map_writers(filter(is_store, deployments))
    for deployment in (item for item in deployments if _identify(item) in started):
        for claim in list_written_claims(deployment):
            if is_store(deployment):
                others = {
                    name: image
                    for name, image in images.get(claim, {}).items()
                    if ("Deployment", name) in stores[claim]
                }
                images[claim] = {**others, get_name(deployment): get_image(deployment)}
            elif not stores[claim]:  # The user has changed the role.
                images[claim] = {}


def _identify(deployment: Document) -> tuple[str, str]:
    return get_name(deployment), get_version(deployment)


def list_other_images(release: ProjectRelease, data: DataImages) -> Iterator[tuple[Document, str, str]]:
    """Yield each Deployment whose volume another image has used, with that image's service and reference."""
    deployments = [item for item in release.objects if item["kind"] == "Deployment"]
    stores = map_writers(filter(is_store, deployments))
    for deployment in deployments:
        name = get_name(deployment)
        found: dict[str, str] = {}
        for claim in sorted(list_written_claims(deployment)):
            entries = data.get(claim, {})
            is_renamed = stores[claim] == {("Deployment", name)} and len(entries) == 1
            found |= {other: image for other, image in entries.items() if is_renamed or other == name}
        if others := [(other, image) for other, image in found.items() if image != get_image(deployment)]:
            yield deployment, *others[0]


def keep_store_images(release: ProjectRelease, history: Releases, data: DataImages) -> tuple[ProjectRelease, list[str]]:
    """Return an earlier release in which each store has the image of its data, and the names of the changed stores."""
    replacements = []
    secrets: list[Document] = []
    images = dict(release.images)
    for deployment, service, reference in list_other_images(release, data):
        name = get_name(deployment)
        [key] = (key for key in images if to_object_name(key) == name)
        newer = _find_release(history, service, reference)
        images[key] = _find_image(history, reference) or replace(images[key], reference=reference, key="")
        version = index_objects(newer.objects)["Deployment", service] if newer else {}
        if newer and service == name and list_written_claims(version) == list_written_claims(deployment):
            replacements.append(version)  # A new image can need other variables and mounts.
            secrets += _list_secrets(newer, name)
        else:
            replacements.append(_replace_image(deployment, reference))
    changed = index_objects(replacements)
    added = index_objects(secrets).keys() - index_objects(release.objects).keys()
    stages = [
        [item for key, item in index_objects(secrets).items() if key in added],
        *([changed.get(key, item) for key, item in index_objects(stage).items()] for stage in release.stages),
    ]
    return replace(release, stages=list(filter(None, stages)), images=images), list(map(get_name, replacements))


def _list_secrets(release: ProjectRelease, service: str) -> list[Document]:
    return [item for item in release.objects if item["kind"] == "Secret" and get_label(item, SERVICE_LABEL) == service]


def _find_release(history: Releases, service: str, reference: str) -> ProjectRelease | None:
    """Return the newest release in which a service has this image."""
    for release in reversed(history.releases):
        deployment = index_objects(release.objects).get(("Deployment", service))
        if deployment and get_image(deployment) == reference:
            return release
    return None


def _find_image(history: Releases, reference: str) -> Image | None:
    images = (image for release in reversed(history.releases) for image in release.images.values())
    return next((image for image in images if image.reference == reference), None)


def _replace_image(deployment: Document, reference: str) -> Document:
    result = copy.deepcopy(deployment)
    template = get_pod_template(result)
    for container in (*template["spec"]["containers"], *template["spec"].get("initContainers", ())):
        if container["image"] == get_image(deployment):
            container["image"] = reference
    template["metadata"]["labels"][TEMPLATE_LABEL] = compute_hash(template)
    return result


def list_downgrades(release: ProjectRelease, history: Releases) -> Iterator[str]:
    """Yield a sentence for each store whose new `image` has a lower version, or has run before the present one."""
    earlier = {image.source for item in history.deployed for image in item.images.values()}
    stores = [item for past in history.deployed for item in past.objects if is_store(item)]
    sources = {to_object_name(name): image.source for name, image in release.images.items()}
    for deployment, _, reference in list_other_images(release, release.data_images):
        wanted = sources[get_name(deployment)]
        image = _find_image(history, reference)
        newer = image.source if image else "a later image"
        is_older_tag = wanted != newer and (image is None or wanted in earlier or _has_lower_version(wanted, newer))
        if is_older_tag or _has_run_before(deployment, stores):
            yield f"{get_name(deployment)} gets the earlier {wanted}, although {newer} may have upgraded its data."


def _has_run_before(deployment: Document, stores: Iterable[Document]) -> bool:
    """Return whether one of these earlier stores has run a Deployment's image on its volume."""
    claims = list_written_claims(deployment)
    return any(get_image(item) == get_image(deployment) and claims & list_written_claims(item) for item in stores)


def _has_lower_version(source: str, other: str) -> bool:
    """Compare the numbers at the start of two tags, such as 16 and 17 for `16-alpine` and `17.2`."""
    matches = filter(None, (_VERSION.search(item.partition("@")[0]) for item in (source, other)))
    versions = [[int(part) for part in match[1].split(".")] for match in matches]
    return len(versions) == 2 and versions[0] < versions[1][: len(versions[0])]
