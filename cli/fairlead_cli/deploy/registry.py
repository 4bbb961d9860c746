"""Stores and deletes the images of a project in the fleet's registry."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence

from fairlead.api.v1 import images_pb2
from fairlead_cli.connection.client import Client
from fairlead_cli.deploy.push import push_image
from fairlead_cli.deploy.session import Session
from fairlead_cli.deploy.translation.inputs import Image
from fairlead_cli.deploy.translation.isolation import TENANT_LABEL
from fairlead_cli.deploy.translation.objects import get_label, to_object_name
from fairlead_cli.framework.options import run_with_client
from fairlead_cli.images import archive
from fairlead_cli.images.engine import EngineImages
from fairlead_cli.images.upload import list_fleet_images
from fairlead_cli.images.verification import describe_verification, verify_image
from fairlead_cli.render.console import print_err
from fairlead_wire.errors import FairleadError, Missing
from fairlead_wire.images.platforms import AMD64
from fairlead_wire.images.tenant_names import format_tenant_prefix, strip_registry_address
from fairlead_wire.kubernetes.object_fields import get_field, get_list
from fairlead_wire.reasons import Reason

DELETE_TIMEOUT_SECONDS = 120.0
TAG_PREFIX = "deploy-"


class ProjectRegistry:
    """A project's images in the fleet's registry. They are private, as a tenant's are."""

    def __init__(self, session: Session, namespace: str) -> None:
        self._session = session
        self._namespace = namespace
        self._listing = run_with_client(session.context, list_fleet_images)
        self._is_member = bool(session.access.tenant)
        self._nodes = [] if self._is_member else get_list(session.api.get("/api/v1/nodes"), "items")
        owner = session.access.tenant or get_label(
            session.api.get(f"/api/v1/namespaces/{namespace}") or {}, TENANT_LABEL
        )
        self._prefix = f"{format_tenant_prefix(session.access.cluster, owner or namespace)}{namespace}/"

    @property
    def platforms(self) -> Sequence[str]:
        """The platforms of the cluster's nodes, most frequent first."""
        counts = Counter(f"linux/{get_field(node, 'status', 'nodeInfo', 'architecture')}" for node in self._nodes)
        return [name for name, _ in counts.most_common()] or list(self._listing.node_platforms) or [AMD64]

    @property
    def pull_prefix(self) -> str:
        """The registry's address for pods on Docker, or "" if all pods run on containerd."""
        runtimes = (str(get_field(node, "status", "nodeInfo", "containerRuntimeVersion")) for node in self._nodes)
        uses_docker = any(runtime.startswith("docker") for runtime in runtimes)
        return f"{self._listing.registry}/" if uses_docker else self._listing.pull_prefix

    def refresh(self) -> None:
        """List the registry again."""
        self._listing = run_with_client(self._session.context, list_fleet_images)

    def find_reference(self, image: Image) -> str:
        """Return the name by which pods use an image, or "" if the registry does not have the image."""
        stored = (item for item in self._list_own() if item.reference.endswith(f":{TAG_PREFIX}{image.key}"))
        return next(map(self._format_reference, stored), "")

    def push(self, docker: EngineImages, image: Image, check: Callable[[archive.Image], None]) -> str:
        """Upload an image that passes `check`, wait until the nodes can get it, and return its name for pods."""
        platform = f"linux/{image.architecture}"
        name = "app" if image.built_id else to_object_name(re.split("[:@]", image.source.rpartition("/")[2])[0])
        reference = f"{self._prefix}{name}:{TAG_PREFIX}{image.key}"
        # Another build on this machine can have moved the name.
        local = image.built_id or image.source
        [stored] = push_image(self._session.context, docker, local, reference, platform, check).images
        self._listing.images.append(stored)
        self.verify(stored.reference, platform)
        return self._format_reference(stored)

    def verify(self, reference: str, platform: str) -> None:
        """Wait until other nodes have a copy of an image, and print what is not confirmed."""
        tag = _to_tag(reference)
        verification = run_with_client(self._session.context, lambda client: verify_image(client, tag))
        # The pods select nodes of their image's platform, so other platforms need no image.
        for line in describe_verification(verification, platform, self.platforms):
            print_err(line)

    def list_missing(self, references: Iterable[str]) -> frozenset[str]:
        """Return those of these images that the registry does not have."""
        stored = {item.reference for item in self._listing.images}
        return frozenset(reference for reference in references if _to_tag(reference) not in stored)

    def require_images(self, references: Collection[str]) -> None:
        """Raise `Missing` unless the registry has these images. A controller restore can have lost them."""
        if missing := sorted(set(map(_to_tag, self.list_missing(references)))):
            raise Missing(
                f"The fleet's registry no longer has {', '.join(missing)}. Nothing was changed.",
                "Choose another release, or deploy that version from its source.",
                reason=Reason.IMAGE_NOT_FOUND,
            )

    def delete_unused(self, kept: Collection[str], spare: int = 0) -> int:
        """Delete the project's other images, except the `spare` newest and those in use, and return their number.

        A failure is only a note, because the next release tries again.
        """
        kept_tags = set(map(_to_tag, kept))
        newest_first = sorted(self._list_own(), key=lambda item: -item.create_time.seconds)
        unused = [item.reference for item in newest_first if item.reference not in kept_tags][spare:]

        deleted = []

        async def delete(client: Client) -> None:
            for reference in unused:
                request = images_pb2.DeleteFleetImageRequest(reference=reference, only_if_unused=True)
                try:
                    await client.call(client.images.DeleteFleetImage, request, DELETE_TIMEOUT_SECONDS)
                    deleted.append(reference)
                except FairleadError as error:
                    if error.reason not in (Reason.IMAGE_PINNED, Reason.IMAGE_NOT_FOUND):
                        print_err(f"Note: Old images were kept. {error.message}")
                        return

        if unused:
            run_with_client(self._session.context, delete)
        return len(deleted)

    def _list_own(self) -> list[images_pb2.FleetImage]:
        own = (item for item in self._listing.images if item.reference.startswith(self._prefix))
        return [item for item in own if item.reference.rpartition(":")[2].startswith(TAG_PREFIX)]

    def _format_reference(self, stored: images_pb2.FleetImage) -> str:
        return f"{self.pull_prefix}{stored.reference}@{stored.digest}"


def _to_tag(reference: str) -> str:
    return strip_registry_address(reference).partition("@")[0]
