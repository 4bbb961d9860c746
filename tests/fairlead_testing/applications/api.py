"""A fake Kubernetes API that lists objects in pages and applies field selectors."""

from __future__ import annotations

import json
from collections.abc import Iterable
from itertools import islice
from urllib.parse import parse_qsl, unquote

from fairlead_testing.applications.pods import Object
from fairlead_wire.kubernetes.object_fields import get_field

_KINDS = {
    "/api/v1": "Pod Service Secret Node Namespace Event PersistentVolume PersistentVolumeClaim",
    "/apis/apps/v1": "Deployment StatefulSet DaemonSet",
    "/apis/batch/v1": "CronJob Job",
    "/apis/networking.k8s.io/v1": "Ingress IngressClass NetworkPolicy",
    "/apis/storage.k8s.io/v1": "StorageClass",
    "/apis/gateway.networking.k8s.io/v1": "HTTPRoute Gateway",
}
_CUSTOM_KINDS = ("HTTPRoute", "Gateway")
"""These collections exist only if they have an object."""


def _format_plural(kind: str) -> str:
    if kind.endswith("Policy"):
        return f"{kind.lower()[:-1]}ies"
    return f"{kind.lower()}es" if kind.endswith("s") else f"{kind.lower()}s"


COLLECTIONS = {f"{group}/{_format_plural(kind)}": kind for group, kinds in _KINDS.items() for kind in kinds.split()}
"""The kind of each API path."""


class FakeKubernetes:
    """Serves `objects`, and records the requested `paths`. It is also the `HttpClient` of an agent."""

    def __init__(self, objects: Iterable[Object] = ()) -> None:
        self.objects = list(objects)
        self.paths: list[str] = []

    def read(self, target: str) -> Object | None:
        """Return a page or an object, or None for status 404."""
        self.paths.append(target)
        path, _, query = target.partition("?")
        if path in COLLECTIONS:
            return self._read_page(COLLECTIONS[path], dict(parse_qsl(query)))
        namespace, _, rest = path.removeprefix("/api/v1/namespaces/").partition("/")
        plural, _, name = rest.partition("/")
        wanted = (COLLECTIONS[f"/api/v1/{plural}"], namespace, unquote(name)) if rest else ("Namespace", "", namespace)
        return next((item for item in self.objects if _identify(item) == wanted), None)

    async def fetch(self, target: str) -> Object | None:
        return self.read(target)

    async def request(self, method: str, target: str, *_: object) -> tuple[int, str]:
        assert method == "GET"
        document = self.read(target)
        return (200, json.dumps(document)) if document else (404, '{"message": "not found"}')

    def _read_page(self, kind: str, options: dict[str, str]) -> Object | None:
        selector = options.get("fieldSelector", "")
        start, limit = int(options.get("continue", 0)), int(options.get("limit", len(self.objects)))
        candidates = islice(enumerate(self.objects), start, None)
        matches = ((index, item) for index, item in candidates if item["kind"] == kind and _is_selected(item, selector))
        # The items of a built-in kind have no `kind`.
        page = [{name: item[name] for name in item if name != "kind"} for _, item in islice(matches, limit)]
        if kind in _CUSTOM_KINDS and not page:
            return None
        following = next(matches, None)
        metadata = {"continue": str(following[0])} if following else {}
        return {"kind": f"{kind}List", "metadata": metadata, "items": page}


def _identify(item: Object) -> tuple[str, str, str]:
    return item["kind"], item["metadata"].get("namespace", ""), item["metadata"]["name"]


def _is_selected(item: Object, selector: str) -> bool:
    if not selector:
        return True
    field, _, value = selector.partition("=")
    is_equal = get_field(item, *field.removesuffix("!").split(".")) == value
    return is_equal != field.endswith("!")
