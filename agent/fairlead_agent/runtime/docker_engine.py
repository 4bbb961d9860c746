"""Implements `Runtime` with a real Docker Engine.

Short calls share a bounded thread pool, and each has a deadline. Every stream (events, a pull, an exec) has its own
thread, which is stopped by closing its socket. The SDK's `CancellableStream` wraps each response because it knows how
to wake a reader that is blocked in another thread.
"""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection
from contextlib import aclosing, suppress
from functools import partial
from typing import Any

import docker.errors
from docker.api.client import APIClient
from docker.types import CancellableStream

from fairlead_agent.runtime import engine_images
from fairlead_agent.runtime.container_spec import (
    COMPONENT_LABEL,
    build_create_body,
    parse_container,
    parse_event,
    parse_layers,
)
from fairlead_agent.runtime.engine_client import CALL_TIMEOUT_SECONDS, EngineClient, open_response
from fairlead_agent.runtime.errors import build_pull_failure, find_progress_error
from fairlead_agent.runtime.http_streams import iter_frames, iter_json_lines
from fairlead_agent.runtime.port import (
    POD_LABEL,
    PROTECTED_LABELS,
    Container,
    EngineInfo,
    EngineUnavailable,
    Login,
    NoSuchContainer,
    NoSuchImage,
    OverlayLayers,
    RestartPolicy,
    RuntimeEvent,
    RuntimeFailure,
)
from fairlead_agent.runtime.streams import ThreadedStream
from fairlead_agent.runtime.temporary import MIN_CPU_SHARES, ProcessState, build_temporary_body, parse_process_state
from fairlead_agent.timeouts import scale_timeout
from fairlead_wire.images.proxy import remove_credentials
from fairlead_wire.protocol.task import TaskSpec, get_container_name

SOCKET = "unix:///var/run/docker.sock"
PULL_TIMEOUT_SECONDS = 1800
BUILT_IN_RUNTIMES = ("runc", "io.containerd.runc.v2", "io.containerd.runtime.v1.linux")
CONTAINERD_STORE = ["driver-type", "io.containerd.snapshotter.v1"]
"""The `docker info` driver status that indicates the containerd image store (moby, daemon/containerd)."""
THREADS = 12
"""One thread per component, because all of them may be stopping at the same time."""
MAX_LOG_BYTES = 64 * 1024


class DockerEngine:
    """Manages the containers and images of components through the Docker Engine API.

    Implements `runtime.port.Runtime` and `runtime.temporary.TemporaryRuntime`.
    """

    def __init__(self, base_url: str = SOCKET, call_seconds: int = CALL_TIMEOUT_SECONDS) -> None:
        self._client = EngineClient(base_url, call_seconds, THREADS)
        self._streams: set[ThreadedStream[Any]] = set()

    def close(self) -> None:
        """Close all open streams and stop the threads."""
        for stream in tuple(self._streams):
            self._close_stream(stream)
        self._client.close()

    async def engine(self) -> EngineInfo:
        """Return the Docker Engine's version and configuration."""
        version, info = await asyncio.gather(
            self._client.call(lambda client: client.version()), self._client.call(lambda client: client.info())
        )
        return EngineInfo(
            version=version["Version"],
            api_version=version["ApiVersion"],
            root=info["DockerRootDir"],
            cgroup_driver=info["CgroupDriver"],
            cgroup_version=int(info.get("CgroupVersion", "1")),
            live_restore=info["LiveRestoreEnabled"],
            name=info["Name"],
            operating_system=info["OperatingSystem"],
            oldest_api=version.get("MinAPIVersion", ""),
            storage_driver=info["Driver"],
            containerd_store=CONTAINERD_STORE in (info.get("DriverStatus") or []),
            logging_driver=info["LoggingDriver"],
            security=tuple(info.get("SecurityOptions") or []),
            https_proxy=remove_credentials(info.get("HttpsProxy") or ""),
            no_proxy=info.get("NoProxy") or "",
            further_runtimes=tuple(
                sorted({*(info.get("Runtimes") or ())} - {*BUILT_IN_RUNTIMES, info.get("DefaultRuntime")})
            ),
        )

    async def containers(self) -> tuple[Container, ...]:
        container_ids = await self._list_container_ids(COMPONENT_LABEL, excluded_labels=(POD_LABEL,))
        inspected = await asyncio.gather(*(self._inspect_container(container_id) for container_id in container_ids))
        return tuple(sorted((item for item in inspected if item is not None), key=lambda item: item.name))

    async def has_image(self, reference: str) -> bool:
        return bool(await self.image_id(reference))

    async def image_id(self, reference: str) -> str:
        try:
            return await self._client.call(partial(engine_images.get_image_id, reference=reference))
        except NoSuchImage:
            return ""

    async def image_platform(self, reference: str) -> str:
        return await self._client.call(partial(engine_images.get_image_platform, reference=reference))

    async def pull(self, reference: str, login: Login | None = None) -> None:
        opener = partial(engine_images.start_pull, reference=reference, login=login)
        try:
            async with aclosing(self._read_stream(opener, "docker-pull", PULL_TIMEOUT_SECONDS)) as lines:
                async for line in lines:
                    if (reason := find_progress_error(line)) is not None:
                        raise build_pull_failure(reference, reason)
        except TimeoutError:
            raise build_pull_failure(reference, f"timed out after {PULL_TIMEOUT_SECONDS} s") from None
        except (EngineUnavailable, NoSuchImage):
            raise
        except RuntimeFailure as failure:
            raise build_pull_failure(reference, str(failure)) from None

    async def tag(self, reference: str, name: str) -> None:
        await self._client.call(partial(engine_images.tag_image, reference=reference, name=name))

    async def forget_image(self, reference: str) -> None:
        """Remove a Docker image name, and the image itself if that was its last name."""
        with suppress(NoSuchImage):
            await self._client.call(partial(engine_images.remove_image, reference=reference))

    async def save_image(self, reference: str, max_bytes: int) -> bytes:
        """Export a Docker image with its name as a tar archive."""
        return await self._client.call(partial(engine_images.save_image, reference=reference, max_bytes=max_bytes))

    async def load_image(self, archive: bytes) -> None:
        await self._client.call(partial(engine_images.load_image, archive=archive))

    async def create(self, cluster: str, spec: TaskSpec, name: str) -> str:
        body = build_create_body(cluster, spec)
        created = await self._client.call(partial(_create_container, body=body, name=name))
        return str(created["Id"])

    async def create_temporary(
        self, spec: TaskSpec, owner: str, network_of: str = "", cpu_shares: int = MIN_CPU_SHARES
    ) -> str:
        """Create an isolated, low-priority container without starting it, and return its ID."""
        body = build_temporary_body(spec, owner, network_of, cpu_shares)
        name = get_container_name(f"{owner}-{spec.component}")
        created = await self._client.call(partial(_create_container, body=body, name=name))
        return str(created["Id"])

    async def inspect_process(self, container_id: str) -> ProcessState:
        """Return the state of a container's main process."""
        return parse_process_state(await self._client.call(lambda client: client.inspect_container(container_id)))

    async def start(self, container_id: str) -> None:
        await self._client.call(lambda client: client.start(container_id))

    async def stop(self, container_id: str, seconds: int) -> None:
        await self._client.call(lambda client: client.stop(container_id, timeout=seconds), extra_seconds=seconds)

    async def remove(self, container_id: str) -> None:
        """Force-remove a container, ignoring one that no longer exists."""
        with suppress(NoSuchContainer):
            await self._client.call(lambda client: _force_remove_container(client, container_id, self._client.seconds))

    async def rename(self, container_id: str, name: str) -> None:
        await self._client.call(lambda client: client.rename(container_id, name))

    async def set_restart(self, container_id: str, policy: RestartPolicy) -> None:
        await self._client.call(partial(_set_restart_policy, container_id=container_id, policy=policy))

    async def layers(self, container_id: str) -> OverlayLayers | None:
        """Return a container's overlay file system directories, or None if Docker does not report them."""
        return parse_layers(await self._client.call(lambda client: client.inspect_container(container_id)))

    async def logs(self, container_id: str, lines: int) -> str:
        raw = await self._client.call(lambda client: client.logs(container_id, tail=lines))
        return bytes(raw)[-MAX_LOG_BYTES:].decode(errors="replace")

    async def run_inside(self, container_id: str, argv: tuple[str, ...], timeout: float) -> tuple[int, str]:
        timeout = scale_timeout(timeout)
        exec_instance = await self._client.call(lambda client: client.exec_create(container_id, list(argv), user="0:0"))
        output = bytearray()
        try:
            async with aclosing(
                self._read_stream(
                    partial(_start_exec, exec_id=exec_instance["Id"], seconds=timeout), "docker-exec", timeout
                )
            ) as chunks:
                async for chunk in chunks:
                    output += chunk
        except TimeoutError:
            raise RuntimeFailure(f"`{argv[0]}` timed out after {timeout:g} s inside the container") from None
        exec_state = await self._client.call(lambda client: client.exec_inspect(exec_instance["Id"]))
        return int(exec_state["ExitCode"]), bytes(output).decode(errors="replace")

    async def stop_labelled(self, label: str, seconds: int) -> None:
        container_ids = await self._list_container_ids(label, excluded_labels=PROTECTED_LABELS)
        await asyncio.gather(*(self.stop(container_id, seconds) for container_id in container_ids))

    async def remove_labelled(self, label: str) -> int:
        container_ids = await self._list_container_ids(label, excluded_labels=PROTECTED_LABELS)
        await asyncio.gather(*(self.remove(container_id) for container_id in container_ids))
        return len(container_ids)

    def events(self) -> AsyncIterator[RuntimeEvent]:
        # `since` makes the Engine replay the events between this call and the first read.
        return self._stream_events(f"{time.time():.9f}")

    async def _stream_events(self, since: str) -> AsyncIterator[RuntimeEvent]:
        """Yield container events, except those of pods, until the Engine becomes unreachable."""
        try:
            async with aclosing(
                self._read_stream(partial(_open_event_stream, since=since), "docker-events", None)
            ) as lines:
                async for raw in lines:
                    if POD_LABEL not in (raw["Actor"].get("Attributes") or {}):
                        yield parse_event(raw)
        except EngineUnavailable:
            return

    async def _read_stream(
        self, opener: Callable[[APIClient], Any], name: str, seconds: float | None
    ) -> AsyncGenerator[Any, None]:
        """Yield the items of a blocking stream that is read on its own thread.

        Raises TimeoutError after `seconds`. Closing the generator early closes the socket.
        """
        loop = asyncio.get_running_loop()
        deadline = None if seconds is None else loop.time() + seconds
        client = self._client
        stream: ThreadedStream[Any] = ThreadedStream(
            lambda: opener(client.ensure_connected()), client.translate_error, name
        )
        self._streams.add(stream)
        try:
            items = aiter(stream)
            while True:
                # Before Python 3.12, `wait_for` swallows a cancellation that coincides with an item.
                async with asyncio.timeout_at(deadline):
                    item = await anext(items)
                yield item
        except StopAsyncIteration:
            return
        finally:
            self._close_stream(stream)

    async def _list_container_ids(self, label: str, excluded_labels: Collection[str] = ()) -> list[str]:
        """Return the IDs of the containers that have `label` and none of `excluded_labels`."""
        summaries = await self._client.call(lambda client: client.containers(all=True, filters={"label": label}))
        return [item["Id"] for item in summaries if not set(excluded_labels) & set(item.get("Labels") or {})]

    async def _inspect_container(self, container_id: str) -> Container | None:
        """Inspect a container, or return None if it no longer exists."""
        try:
            return parse_container(await self._client.call(lambda client: client.inspect_container(container_id)))
        except NoSuchContainer:  # It was removed after it was listed.
            return None

    def _close_stream(self, stream: ThreadedStream[Any]) -> None:
        stream.close()
        self._streams.discard(stream)


def _create_container(client: APIClient, body: dict[str, Any], name: str) -> dict[str, Any]:
    """Create a Docker container with this name and configuration, and return the Engine's response."""
    return client.create_container_from_config(body, name)  # type: ignore[no-untyped-call, no-any-return]


def _set_restart_policy(client: APIClient, container_id: str, policy: RestartPolicy) -> None:
    client.update_container(container_id, restart_policy={"Name": policy.value})  # type: ignore[arg-type]


def _force_remove_container(client: APIClient, container_id: str, seconds: float) -> None:
    """Force-remove a container and its anonymous volumes, waiting if a removal is already in progress."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            return client.remove_container(container_id, v=True, force=True)
        except docker.errors.APIError as error:
            if error.status_code != 409 or time.monotonic() > deadline:
                raise
            time.sleep(0.05)


def _open_event_stream(client: APIClient, since: str) -> CancellableStream[Any]:
    """Open the stream of events for containers that have the component label."""
    filters = json.dumps({"type": ["container"], "label": [COMPONENT_LABEL]})
    response = open_response(
        client, "GET", "events", params={"since": since, "filters": filters}, timeout=(CALL_TIMEOUT_SECONDS, None)
    )
    return CancellableStream(iter_json_lines(response), response)


def _start_exec(client: APIClient, exec_id: str, seconds: float) -> CancellableStream[Any]:
    """Start an exec instance and return the stream of its output."""
    # The reader's deadline expires first. This timeout only guarantees that the thread exits.
    options = {"json": {"Detach": False, "Tty": False}, "timeout": seconds + CALL_TIMEOUT_SECONDS}
    response = open_response(client, "POST", f"exec/{exec_id}/start", **options)
    return CancellableStream(iter_frames(response), response)
