"""Reads the Secrets that the pod of a hook uses, so that their values can be hidden in its log."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any
from urllib.parse import quote

from fairlead_agent.helm_releases.redaction import list_secret_data, list_secret_values
from fairlead_agent.kubernetes.client import Document, KubernetesApi
from fairlead_agent.kubernetes.errors import ApiFailure
from fairlead_wire.kubernetes.object_fields import get_list, get_map


class PodSecrets:
    """The passwords of one hook's pods. Earlier values are kept, because a hook can rotate or delete a Secret."""

    def __init__(self, api: KubernetesApi) -> None:
        self._api = api
        self._known_names: set[str] = set()
        self.values: set[str] = set()
        self.unread_names: set[str] = set()
        """The Secrets whose values may be missing from `values`."""

    async def read(self, pod: Document, is_refresh: bool = False) -> None:
        """Read the pod's Secrets that are not known yet, or with `is_refresh` all of them."""
        variables = [entry for container in _list_containers(pod) for entry in get_list(container, "env")]
        self.values.update(list_secret_values([entry for entry in variables if "value" in entry]))
        references = {(name, is_optional) for name, is_optional in _list_references(pod) if name}
        required = {name for name, is_optional in references if not is_optional}
        for name in sorted({name for name, _ in references}):
            if is_refresh or name in self.unread_names or name not in self._known_names:
                await self._read_secret(pod["metadata"]["namespace"], name, name in required)

    async def _read_secret(self, namespace: str, name: str, is_required: bool) -> None:
        try:
            secret = await self._api.get(f"/api/v1/namespaces/{namespace}/secrets/{quote(name, safe='')}")
        except ApiFailure:
            self.unread_names.add(name)
            return
        if secret is not None:
            self.values.update(list_secret_data(secret))
            self._known_names.add(name)
        if is_required and name not in self._known_names:
            self.unread_names.add(name)
        else:
            self.unread_names.discard(name)


def _list_containers(pod: Document) -> list[Any]:
    kinds = ("initContainers", "containers", "ephemeralContainers")
    return [container for kind in kinds for container in get_list(pod, "spec", kind)]


def _list_references(pod: Document) -> Iterator[tuple[str, bool]]:
    """Yield the name of each Secret in a pod's environment and volumes, or "", and whether it is optional."""
    references = []
    for container in _list_containers(pod):
        references += [get_map(entry, "valueFrom", "secretKeyRef") for entry in get_list(container, "env")]
        references += [get_map(entry, "secretRef") for entry in get_list(container, "envFrom")]
    for volume in get_list(pod, "spec", "volumes"):
        references.append(get_map(volume, "secret"))
        references += [get_map(source, "secret") for source in get_list(volume, "projected", "sources")]
    for reference in references:
        yield reference.get("name") or reference.get("secretName") or "", bool(reference.get("optional"))
