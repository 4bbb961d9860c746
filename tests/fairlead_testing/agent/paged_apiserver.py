"""An API server that only lists objects, one per page, for the agent's search for images."""

from __future__ import annotations

import base64
import gzip
import json
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Any
from urllib.parse import parse_qs, urlsplit

from fairlead.agent.v1 import session_pb2


@dataclass
class PagedApiServer:
    """An `HttpClient`. `objects` are by plural name, or by "PLURAL.GROUP" for a custom resource.

    `failing_pages` has the resources and zero-based pages whose request fails. Discovery is the resource "apis".
    """

    objects: Mapping[str, Sequence[Mapping[str, Any]]]
    failing_pages: Collection[tuple[str, int]] = ()

    async def request(
        self, method: str, target: str, body: bytes | None, content_type: str, accept: str = ""
    ) -> tuple[int, str]:
        url = urlsplit(target)
        parts = url.path.split("/")
        custom = f"{parts[-1]}.{parts[2]}" if len(parts) > 2 else ""
        resource = custom if custom in self.objects else parts[-1]
        page = int(parse_qs(url.query).get("continue", ["0"])[0])
        if (resource, page) in self.failing_pages:
            return 500, json.dumps({"message": "etcdserver: request timed out"})
        if resource == "apis":
            return 200, json.dumps({"items": [_build_group(name) for name in self.objects if "." in name]})
        items = self.objects.get(resource, ())
        metadata = {"continue": str(page + 1)} if page + 1 < len(items) else {}
        return 200, json.dumps({"items": list(items[page : page + 1]), "metadata": metadata})


async def run_image_search(
    apiserver: PagedApiServer, instruction: session_pb2.Instruction
) -> session_pb2.InstructionResult:
    """Execute `FindWorkloadImages` with the agent's handler, which most tests need not import."""
    from fairlead_agent.session.commands import CommandHandlers, ControllerCommand

    no_state: Any = None
    return await CommandHandlers(apiserver=apiserver).execute(ControllerCommand(instruction, no_state))


def build_helm_secret(record: Mapping[str, Any]) -> dict[str, Any]:
    """Return the Secret in which Helm stores a revision."""
    release = base64.b64encode(base64.b64encode(gzip.compress(json.dumps(record).encode()))).decode()
    return {"metadata": {"name": "sh.helm.release.v1.app.v1", "namespace": "apps"}, "data": {"release": release}}


def _build_group(name: str) -> dict[str, Any]:
    plural, _, group = name.partition(".")
    resources = [{"resource": plural, "verbs": ["list", "watch"]}]
    return {"metadata": {"name": group}, "versions": [{"version": "v1", "resources": resources}]}
