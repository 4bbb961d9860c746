"""A Helm process that writes its records in the order of Helm 4's `pkg/action`, and ignores the same errors.

Every chart has one ConfigMap with the `version` from its values, and one Job for each hook event.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from copy import deepcopy
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Any, Protocol

from fairlead_agent.helm_releases.container import HelmResult
from fairlead_agent.helm_releases.hooks import ALL_EVENTS
from fairlead_agent.helm_releases.records import HelmRecord, decode_record, encode_record
from fairlead_testing.simulation.releases.apiserver import Response

NAMESPACE = "default"
SECRETS, CONFIG_MAPS, PODS = (f"/api/v1/namespaces/{NAMESPACE}/{name}" for name in ("secrets", "configmaps", "pods"))
JOBS = f"/apis/batch/v1/namespaces/{NAMESPACE}/jobs"
START_SECONDS, ROLLOUT_SECONDS, WATCH_SECONDS = 0.3, 1.0, 0.5


class Connection(Protocol):
    """The connection of a Helm process to an API server."""

    async def send(self, helm: FakeHelm, method: str, target: str, body: Any) -> Response:
        """Send a request. Status 0 means that the API server did not respond."""

    def get_time(self) -> float:
        """Return the Unix time."""


class HelmError(Exception):
    """An error that Helm prints before it exits with code 1."""


class _RequestError(HelmError):
    """The API server was unreachable, or rejected a request."""


@dataclass(eq=False)
class FakeHelm:
    """One command. `token` is empty for the agent's own certificate and for a user's Helm."""

    connection: Connection
    arguments: Sequence[str]
    values: Mapping[str, Any]
    token: str = ""
    _history: list[Any] = field(default_factory=list)

    @property
    def action(self) -> str:
        return self.arguments[0]

    @property
    def name(self) -> str:
        return self.arguments[1]

    @property
    def is_dry_run(self) -> bool:
        return "--dry-run=server" in self.arguments

    async def run(self) -> HelmResult:
        await asyncio.sleep(START_SECONDS)
        try:
            secrets = (await self._send("GET", f"{SECRETS}?labelSelector=owner=helm,name={self.name}"))["items"]
            records = (decode_record(secret["data"]["release"]).content for secret in secrets)
            self._history = sorted(records, key=lambda record: record["version"])
            if self.is_dry_run:
                return HelmResult(0, json.dumps(self._render("pending-upgrade")))
            await getattr(self, f"_{self.action}")()
        except HelmError as error:
            return HelmResult(1, error=f"Error: {error}")
        return HelmResult(0)

    # Commands

    async def _install(self) -> None:
        if self._history and _get_status(self._history[-1]) not in ("failed", "uninstalled"):
            raise HelmError("cannot reuse a name that is still in use")
        record = self._render("pending-install")
        if self._history and _get_status(self._history[-1]) == "uninstalled":
            await self._save(self._history[-1], "superseded")
        await self._deploy(record, "install")
        await self._save_if_possible(record, "deployed")

    async def _upgrade(self) -> None:
        if self._history and _get_status(self._history[-1]).startswith("pending-"):
            raise HelmError("another operation (install/upgrade/rollback) is in progress")
        usable = [record for record in self._history[-1:] if _get_status(record) in ("failed", "superseded")]
        candidates = self._list_deployed() or usable
        if not candidates:
            raise HelmError(f'"{self.name}" has no deployed releases')
        record = self._render("pending-upgrade")
        await self._deploy(record, "upgrade")
        await self._save_if_possible(candidates[-1], "superseded")
        await self._save(record, "deployed")

    async def _rollback(self) -> None:
        """Roll back. A failed hook leaves the revision pending."""
        target = next((record for record in self._history if record["version"] == int(self.arguments[2])), None)
        if target is None:
            raise HelmError(f"release has no {self.arguments[2]} version")
        record = {**deepcopy(target), "version": self._next_number, "info": {"status": "pending-rollback"}}
        await self._create(record)
        await self._run_hook(record, "pre-rollback")
        try:
            await self._apply_objects(record)
        except HelmError as error:
            await self._save_if_possible(self._history[-1], "superseded")
            await self._save_if_possible(record, "failed", str(error))
            raise
        await self._run_hook(record, "post-rollback")
        for deployed in self._list_deployed():
            await self._save_if_possible(deployed, "superseded")
        await self._save(record, "deployed")

    async def _uninstall(self) -> None:
        """Uninstall. A failed pre-delete hook leaves the revision `uninstalling`."""
        if not self._history:
            raise HelmError(f"uninstall: Release not loaded: {self.name}: release: not found")
        record = self._history[-1]
        keeps_history = "--keep-history" in self.arguments
        if _get_status(record) == "uninstalled":
            if keeps_history:
                raise HelmError(f'the release named "{self.name}" is already deleted')
            await self._purge()
            return
        record["info"]["status"] = "uninstalling"
        await self._run_hook(record, "pre-delete")
        await self._save_if_possible(record)
        try:
            await self._send("DELETE", f"{CONFIG_MAPS}/{self.name}")
        except _RequestError:
            raise HelmError(f"failed to delete release: {self.name}") from None
        try:
            await self._run_hook(record, "post-delete")
        finally:
            if keeps_history:
                await self._save_if_possible(record, "uninstalled")
                for deployed in self._list_deployed():
                    await self._save_if_possible(deployed, "superseded")
            else:
                await self._purge()

    # Steps

    async def _purge(self) -> None:
        for record in self._history:
            await self._send("DELETE", self._get_path(record))

    async def _deploy(self, record: Any, action: str) -> None:
        await self._create(record)
        try:
            await self._run_hook(record, f"pre-{action}")
            await self._apply_objects(record)
            await self._run_hook(record, f"post-{action}")
        except HelmError as error:
            await self._save_if_possible(record, "failed", str(error))
            raise

    async def _apply_objects(self, record: Any) -> None:
        await self._send("PATCH", f"{CONFIG_MAPS}/{self.name}?fieldManager=helm", json.loads(record["manifest"]))
        await asyncio.sleep(ROLLOUT_SECONDS)

    async def _run_hook(self, record: Any, event: str) -> None:
        if "--no-hooks" in self.arguments:
            return
        hook = next(hook for hook in record["hooks"] if event in hook["events"])
        path = f"{JOBS}/{hook['name']}"
        await self._send("DELETE", path)
        hook["last_run"] = {"phase": "Running"}
        await self._save_if_possible(record)
        hook["last_run"] = {"phase": "Failed"}
        await self._send("POST", JOBS, json.loads(hook["manifest"]))
        if await self._watch_job(path) != "Complete":
            raise HelmError(f"{event} hooks failed: job {hook['name']} failed")
        hook["last_run"] = {"phase": "Succeeded"}

    async def _watch_job(self, path: str) -> str:
        """Return the condition of a finished Job. Like a watch, this continues after errors until the timeout."""
        timeout = next(int(item[10:-1]) for item in self.arguments if item.startswith("--timeout="))
        for _ in range(int(timeout / WATCH_SECONDS)):
            await asyncio.sleep(WATCH_SECONDS)
            with suppress(_RequestError):
                for condition in (await self._send("GET", path)).get("status", {}).get("conditions", ()):
                    return condition["type"]
        raise HelmError("context deadline exceeded")

    # Records

    @property
    def _next_number(self) -> int:
        return self._history[-1]["version"] + 1 if self._history else 1

    def _list_deployed(self) -> list[Any]:
        return [record for record in self._history if _get_status(record) == "deployed"]

    def _render(self, status: str) -> Any:
        config_map = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": self.name}, "data": self.values}
        return {
            "name": self.name,
            "namespace": NAMESPACE,
            "version": self._next_number,
            "info": {"status": status},
            "chart": {"metadata": {"name": "app", "version": "1.0.0"}},
            "config": self.values,
            "manifest": json.dumps(config_map),
            "hooks": [self._render_hook(event) for event in ALL_EVENTS],
            "apply_method": "ssa",
        }

    def _render_hook(self, event: str) -> Any:
        metadata = {"name": f"{self.name}-{event}", "labels": {"event": event, **self.values}}
        job = {"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata}
        return {"name": metadata["name"], "events": [event], "manifest": json.dumps(job)}

    def _get_path(self, record: Any) -> str:
        return f"{SECRETS}/sh.helm.release.v1.{self.name}.v{record['version']}"

    def _build_secret(self, record: Any) -> Any:
        labels = {"owner": "helm", "name": self.name, "version": str(record["version"]), "status": _get_status(record)}
        labels["modifiedAt"] = str(int(self.connection.get_time()))
        metadata = {"name": self._get_path(record).rpartition("/")[2], "labels": labels}
        return {"metadata": metadata, "data": {"release": encode_record(HelmRecord(record))}}

    async def _create(self, record: Any) -> None:
        limit = next((int(item[14:]) for item in self.arguments if item.startswith("--history-max=")), 0)
        expirable = [item for item in self._history if item not in self._list_deployed()[-1:]]
        for expired in expirable[: max(0, len(self._history) + 1 - limit) if limit else 0]:
            await self._send("DELETE", self._get_path(expired))
        await self._send("POST", SECRETS, self._build_secret(record))

    async def _save(self, record: Any, status: str = "", description: str = "") -> None:
        if status:
            record["info"] = {"status": status, "description": description}
        await self._send("PATCH", self._get_path(record), self._build_secret(record))

    async def _save_if_possible(self, record: Any, status: str = "", description: str = "") -> None:
        with suppress(_RequestError):
            await self._save(record, status, description)

    async def _send(self, method: str, target: str, body: Any = None) -> Any:
        status, content = await self.connection.send(self, method, target, body)
        if not status:
            raise _RequestError(f'{method.title()} "https://127.0.0.1:6443{target}": dial tcp: connection refused')
        if status == HTTPStatus.UNAUTHORIZED:
            raise _RequestError(f"{method.lower()}: Unauthorized")
        if status == HTTPStatus.CONFLICT:
            raise _RequestError(content["message"])
        return content


def _get_status(record: Any) -> str:
    return record["info"]["status"]
