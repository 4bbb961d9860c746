"""Finds the images that a cluster can start, through a live API server or that of a snapshot's sandbox.

The search covers all namespaces: pods, their templates and rollback history, custom resources, and the revisions of
Helm releases. Only names that the controller has asked for leave the node, because any other text can be a secret.
"""

from __future__ import annotations

import asyncio
import base64
import gzip
import io
import json
import zlib
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from fairlead_agent.components.api_resources import DISCOVERY, Resource, list_stored_resources
from fairlead_agent.kubernetes.client import PAGE_SIZE, Document, KubernetesApi
from fairlead_agent.kubernetes.errors import ApiFailure
from fairlead_wire.images.mentions import find_image_names
from fairlead_wire.images.tenant_names import is_tenant_image
from fairlead_wire.kubernetes.object_fields import get_field, get_list
from fairlead_wire.protocol.workload_images import WorkloadImage, WorkloadImages

MAX_IMAGES = 10_000
"""Keeps the result below gRPC's message size limit."""
MAX_HELM_RECORD_BYTES = 32 << 20
"""Tenants can write such records. Helm's own compress to at most 1 MiB, and are several times smaller than this."""
HELM_PAGE_SIZE = 20
WORKLOADS = (
    *(Resource("apps", "v1", plural) for plural in ("deployments", "statefulsets", "daemonsets")),
    *(Resource("batch", "v1", plural) for plural in ("cronjobs", "jobs")),
    *(Resource("apps", "v1", plural) for plural in ("replicasets", "controllerrevisions")),
    *(Resource("", "v1", plural) for plural in ("replicationcontrollers", "podtemplates", "pods")),
)
"""Owners come first. An image that moves to a dependent during the search is then still found."""
_PODS = Resource("", "v1", "pods")
_SECRETS = Resource("", "v1", "secrets")
_CONFIG_MAPS = Resource("", "v1", "configmaps")


async def find_workload_images(
    api: KubernetesApi, is_wanted: Callable[[str], bool], tenant_prefixes: Mapping[str, str] | None = None
) -> WorkloadImages:
    """Return the wanted images that the cluster's objects name. A failed request makes the result incomplete.

    `tenant_prefixes` has the image prefix of each tenant's namespace.
    """
    search = _Search(api, is_wanted, tenant_prefixes or {})
    for resource in (_SECRETS, _CONFIG_MAPS):
        await search.read(resource, _read_helm_manifests, HELM_PAGE_SIZE, labelSelector="owner=helm")
    for resource in (*await search.discover_custom_resources(), *WORKLOADS):
        await search.read(resource, _read_desired_state, PAGE_SIZE)
    images = tuple(WorkloadImage(name, user) for name, user in sorted(search.users.items()))
    return WorkloadImages(images, is_complete=not search.failure, failure=search.failure)


@dataclass
class _Search:
    """`users` maps each image to the first object that names it. `failure` is the first failure."""

    api: KubernetesApi
    is_wanted: Callable[[str], bool]
    tenant_prefixes: Mapping[str, str]
    users: dict[str, str] = field(default_factory=dict)
    failure: str = ""

    async def discover_custom_resources(self) -> list[Resource]:
        try:
            discovery = await self.api.read("/apis", DISCOVERY)
        except ApiFailure as failure:
            self._record_failure(f"cannot list the custom resources: {_describe_status(failure)}")
            return []
        if "items" not in discovery:
            self._record_failure("cannot list the custom resources: the API server has no aggregated discovery")
        resources = list_stored_resources(discovery)
        return [item for item in resources if "." in item.group and not item.group.endswith(".k8s.io")]

    async def read(self, resource: Resource, read_text: Callable[[Document], str], limit: int, **options: str) -> None:
        try:
            async for page in self.api.list_pages(resource.path, limit=limit, **options):
                if "items" not in page:
                    self._record_failure(f"cannot list {resource.name}: the response is not a list")
                await asyncio.to_thread(self._add_page, resource, page, read_text)
        except ApiFailure as failure:
            self._record_failure(f"cannot list {resource.name}: {_describe_status(failure)}")

    def _add_page(self, resource: Resource, page: Document, read_text: Callable[[Document], str]) -> None:
        for item in get_list(page, "items"):
            path = "/".join(filter(None, (get_field(item, "metadata", key) for key in ("namespace", "name"))))
            names = find_image_names(read_text(item))
            if prefix := self.tenant_prefixes.get(get_field(item, "metadata", "namespace")):
                names = {name for name in names if name.startswith(prefix) or not is_tenant_image(name)}
                if resource == _PODS:
                    names |= _find_foreign_images(item, prefix)
            for name in filter(self.is_wanted, names - self.users.keys()):
                if len(self.users) >= MAX_IMAGES:
                    self._record_failure(f"the workloads name more than {MAX_IMAGES} images")
                    return
                self.users[name] = f"{resource.name} {path}"

    def _record_failure(self, message: str) -> None:
        self.failure = self.failure or message


def _describe_status(failure: ApiFailure) -> str:
    """Describe a failed request without its response, which can quote an object."""
    return f"the API server responded with status {failure.status}" if failure.status else "no valid response"


def _read_desired_state(item: Document) -> str:
    """Return the fields from which pods start. A status has the digests of running images, which no new pod needs."""
    return json.dumps([item.get(key) for key in ("spec", "template", "data")])


def _find_foreign_images(pod: Document, prefix: str) -> set[str]:
    """Return the images outside a tenant's prefix that its pod has, as after a change of the namespace's owner.

    The admission policy refuses other tenants' images in new pods. If any other mention counted, a tenant could fill
    the image quota of another tenant.
    """
    containers = (item for key in ("initContainers", "containers") for item in get_list(pod, "spec", key))
    images = (get_field(container, "image") or "" for container in containers)
    return {name for image in images if prefix not in image for name in find_image_names(image)}


def _read_helm_manifests(item: Document) -> str:
    """Return the manifest and hooks of a Helm revision, or nothing for a record that Helm cannot read either."""
    try:
        packed = base64.b64decode(get_field(item, "data", "release") or "")
        if packed.isascii() and not packed.startswith(b"{"):  # A Secret adds a second Base64 encoding.
            packed = base64.b64decode(packed)
        if not packed.startswith(b"{"):
            with gzip.open(io.BytesIO(packed)) as stream:
                packed = stream.read(MAX_HELM_RECORD_BYTES)
        record = json.loads(packed)
    except (ValueError, OSError, EOFError, RecursionError, zlib.error):
        return ""
    manifests = (get_field(part, "manifest") for part in (record, *get_list(record, "hooks")))
    return "\n".join(text for text in manifests if isinstance(text, str))
