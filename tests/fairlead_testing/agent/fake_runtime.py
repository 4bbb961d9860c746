"""A scriptable in-memory container runtime. `tests/contract` checks it against the real runtime."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass, field

from fairlead_agent.runtime.container_spec import build_labels
from fairlead_agent.runtime.errors import build_api_failure, build_pull_failure
from fairlead_agent.runtime.port import (
    POD_LABEL,
    PROTECTED_LABELS,
    Container,
    ContainerStatus,
    EngineInfo,
    EngineUnavailable,
    Login,
    NameTaken,
    NoSuchContainer,
    NoSuchImage,
    OverlayLayers,
    RestartPolicy,
    RuntimeEvent,
    RuntimeFailure,
)
from fairlead_wire.images.references import normalize_reference
from fairlead_wire.protocol.assignment import DOCKER_UNREACHABLE_MESSAGE
from fairlead_wire.protocol.task import TaskKind, TaskSpec, compute_digest

FIRST_RESTART_MS = 100
"""Docker's first restart delay. The delay doubles with each restart, up to one minute."""
MAX_RESTART_MS = 60_000
TRANSIENT_START_ERROR = "OCI runtime create failed: runc create failed: read init-p: connection reset by peer: unknown"

INFO = EngineInfo("26.1.5", "1.45", "/var/lib/docker", "cgroupfs", 2, True, "node", "Debian GNU/Linux 13")


@dataclass(frozen=True)
class Program:
    """The behavior of a fake container: print `output`, then exit with `exit_code` or keep running if it is None."""

    output: str = ""
    exit_code: int | None = None


@dataclass
class FakeContainer:
    """A container in the `FakeRuntime`."""

    id: str
    name: str
    labels: Mapping[str, str]
    image: str = ""
    program: Program = Program()
    policy: RestartPolicy = RestartPolicy.ALWAYS
    status: ContainerStatus = ContainerStatus.CREATED
    exit_code: int = 0
    restarts: int = 0
    started_ms: int = 0
    stopped_by_hand: bool = False
    restart_at_ms: int = 0
    log: list[str] = field(default_factory=list)
    spec: TaskSpec | None = None
    layers: OverlayLayers | None = None

    @property
    def component(self) -> str:
        return "" if POD_LABEL in self.labels else self.labels.get("fairlead.component", "")

    def to_container(self) -> Container:
        cluster, digest = self.labels.get("fairlead.cluster", ""), self.labels.get("fairlead.hash", "")
        return Container(
            self.id,
            self.name,
            cluster,
            self.component,
            digest,
            self.image,
            self.status,
            self.exit_code,
            self.restarts,
            self.started_ms,
        )


class FakeRuntime:
    """An in-memory container runtime that tests script through its attributes.

    These attributes can be changed at any time:

    - `images`: local image references.
    - `registry`: references that can be pulled. A pull takes `pull_seconds`.
    - `unpullable`: the pull error of each reference.
    - `ids`: the image ID of each reference, where it matters.
    - `crashes`: per component, how many of the next starts exit at once with code 1.
    - `unstartable`: per component, the error with which Docker rejects starts.
    - `stumbles`: per component, how many of the next starts fail inside Docker.
    - `stale_tasks`: IDs of containers that never start again, because containerd still has their task.
    - `missing_sources`: host paths that do not exist, so that bind mounts fail.
    - `programs`: per component, what its containers do. By default they run silently.
    - `inside`: returns the exit code and output of an exec, given the component and argv.
    - `away`: the Docker Engine does not respond.

    `now_ms` and `sleep` come from the test's clock. A restart that is due happens at the next call or at `catch_up`.
    """

    def __init__(
        self,
        images: Iterable[str] = (),
        registry: Iterable[str] = (),
        now_ms: Callable[[], int] = lambda: 0,
        sleep: Callable[[float], Awaitable[None]] = asyncio.sleep,
        info: EngineInfo = INFO,
    ) -> None:
        self.images, self.registry, self.info = set(images), set(registry), info
        self.crashes: dict[str, int] = {}
        self.unstartable: dict[str, str] = {}
        self.stumbles: dict[str, int] = {}
        self.stale_tasks: set[str] = set()
        self.missing_sources: set[str] = set()
        self.programs: dict[str, Program] = {}
        self.inside: Callable[[str, tuple[str, ...]], tuple[int, str]] = lambda component, argv: (0, "")
        self.pull_seconds = 0.0
        self.unpullable: dict[str, str] = {}
        self.ids: dict[str, str] = {}
        self.platforms: dict[str, str] = {}
        self.away = False
        self.calls: list[str] = []
        self._now_ms, self._sleep = now_ms, sleep
        self._containers: dict[str, FakeContainer] = {}
        self._listeners: list[asyncio.Queue[RuntimeEvent | None]] = []
        self._created_count = 0

    # Runtime interface

    async def engine(self) -> EngineInfo:
        self._begin_call("engine")
        return self.info

    async def containers(self) -> tuple[Container, ...]:
        self._begin_call("containers")
        managed = (container for container in self._containers.values() if container.component)
        return tuple(sorted((container.to_container() for container in managed), key=lambda item: item.name))

    async def has_image(self, reference: str) -> bool:
        self._begin_call(f"has_image {reference}")
        return self._find_local_image(reference) is not None

    async def image_id(self, reference: str) -> str:
        self._begin_call(f"image_id {reference}")
        local_name = self._find_local_image(reference)
        return "" if local_name is None else self._get_image_id(local_name)

    async def image_platform(self, reference: str) -> str:
        return self.platforms.get(reference, "")

    async def pull(self, reference: str, login: Login | None = None) -> None:
        self._begin_call(f"pull {reference}" + (f" as {login.username}" if login else ""))
        await self._sleep(self.pull_seconds)
        self._require_engine()
        if reference not in self.registry:
            raise build_pull_failure(reference, self.unpullable.get(reference, "the registry has no such image"))
        self.images.add(reference)

    async def tag(self, reference: str, name: str) -> None:
        self._begin_call(f"tag {reference} {name}")
        local_name = self._find_local_image(reference)
        if local_name is None:
            raise NoSuchImage(f"No such image: {reference}")
        self.images.add(name)
        self.ids[name] = self._get_image_id(local_name)

    async def forget_image(self, reference: str) -> None:
        self._begin_call(f"forget_image {reference}")
        local_name = self._find_local_image(reference)
        if local_name is None:
            return
        identity = self._get_image_id(local_name)
        is_last = all(self._get_image_id(other) != identity for other in self.images - {local_name})
        if is_last and any(
            self._find_local_image(container.image) == local_name
            for container in self._containers.values()
            if container.image
        ):
            raise RuntimeFailure(f"conflict: unable to remove {reference}: a container is using it")
        self.images.discard(local_name)
        self.ids.pop(local_name, None)

    async def save_image(self, reference: str, max_bytes: int) -> bytes:
        self._begin_call(f"save_image {reference}")
        local_name = self._find_local_image(reference)
        if local_name is None:
            raise NoSuchImage(f"No such image: {reference}")
        if len(reference) > max_bytes:
            raise RuntimeFailure(f"image {reference} is larger than {max_bytes >> 20} MiB")
        return f"{reference} {self._get_image_id(local_name)}".encode()

    async def load_image(self, archive: bytes) -> None:
        self._begin_call("load_image")
        reference, identity = archive.decode().split()
        self.images.add(reference)
        self.ids[reference] = identity

    async def create(self, cluster: str, spec: TaskSpec, name: str) -> str:
        self._begin_call(f"create {name}")
        self._require_free_name(name)
        if self._find_local_image(spec.image) is None:
            raise NoSuchImage(f"No such image: {spec.image}")
        for mount in spec.mounts:
            if mount.source in self.missing_sources:
                raise build_api_failure(400, f"invalid mount config: bind source path does not exist: {mount.source}")
        program = self.programs.get(spec.component, Program())
        policy = RestartPolicy.NO if spec.kind is TaskKind.JOB else RestartPolicy.ALWAYS
        return self._add_container(
            FakeContainer("", name, build_labels(cluster, spec), spec.image, program, policy, spec=spec)
        )

    async def start(self, container_id: str) -> None:
        container = self._get_for_call("start", container_id)
        if container.status is ContainerStatus.RUNNING:
            return
        if reason := self.unstartable.get(container.component):
            raise build_api_failure(400, reason)
        if container_id in self.stale_tasks:
            raise build_api_failure(500, f"failed to create task for container: task {container_id}: already exists")
        if remaining := self.stumbles.get(container.component, 0):
            self.stumbles[container.component] = remaining - 1
            raise build_api_failure(500, TRANSIENT_START_ERROR)
        container.stopped_by_hand = False
        self._run_container(container)

    async def stop(self, container_id: str, seconds: int) -> None:
        container = self._get_for_call("stop", container_id)
        if container.status not in (ContainerStatus.RUNNING, ContainerStatus.RESTARTING):
            return
        container.stopped_by_hand = True
        self._exit_container(container, 143)
        self._emit_event("stop", container)

    async def remove(self, container_id: str) -> None:
        self._begin_call(f"remove {self._get_container_name(container_id)}")
        if container := self._containers.pop(container_id, None):
            if container.status is ContainerStatus.RUNNING:
                self._emit_event("die", container, 137)
            self._emit_event("destroy", container)

    async def rename(self, container_id: str, name: str) -> None:
        container = self._get_for_call(f"rename to {name}:", container_id)
        self._require_free_name(name)
        container.name = name
        self._emit_event("rename", container)

    async def set_restart(self, container_id: str, policy: RestartPolicy) -> None:
        container = self._get_for_call(f"set_restart {policy.value}", container_id)
        container.policy = policy
        self._emit_event("update", container)

    async def layers(self, container_id: str) -> OverlayLayers | None:
        return self._get_for_call("layers", container_id).layers

    async def logs(self, container_id: str, lines: int) -> str:
        return "".join(self._get_for_call("logs", container_id).log[-lines:])

    async def run_inside(self, container_id: str, argv: tuple[str, ...], timeout: float) -> tuple[int, str]:
        container = self._get_for_call(f"run_inside {argv[0]}", container_id)
        if container.status is not ContainerStatus.RUNNING:
            raise RuntimeFailure(f"Container {container_id} is not running")
        return self.inside(container.component, argv)

    async def stop_labelled(self, label: str, seconds: int) -> None:
        self._begin_call(f"stop_labelled {label}")
        for identity in self._list_labelled(label):
            await self.stop(identity, seconds)

    async def remove_labelled(self, label: str) -> int:
        self._begin_call(f"remove_labelled {label}")
        container_ids = self._list_labelled(label)
        for identity in container_ids:
            await self.remove(identity)
        return len(container_ids)

    def _list_labelled(self, label: str) -> list[str]:
        key, _, value = label.partition("=")
        return [
            container.id
            for container in self._containers.values()
            if container.labels.get(key) == value and not set(PROTECTED_LABELS) & set(container.labels)
        ]

    def events(self) -> AsyncIterator[RuntimeEvent]:
        queue: asyncio.Queue[RuntimeEvent | None] = asyncio.Queue()
        if self.away:
            queue.put_nowait(None)
        self._listeners.append(queue)
        return self._iter_events(queue)

    # Test controls

    def add(self, name: str, container_labels: Mapping[str, str]) -> str:
        """Add a running container that the agent did not create, such as a pod's, and return its ID."""
        identity = self._add_container(FakeContainer("", name, dict(container_labels), status=ContainerStatus.RUNNING))
        self._containers[identity].started_ms = self._now_ms()
        return identity

    def get_container(self, name: str) -> FakeContainer:
        """Return the container with this name. Raises KeyError if there is none."""
        return {container.name: container for container in self._containers.values()}[name]

    def die(self, name: str, exit_code: int = 1) -> None:
        """Simulate the exit of a container's process."""
        self._exit_container(self.get_container(name), exit_code)

    def stop_engine(self) -> None:
        """Make the Engine stop responding and end all event streams."""
        self.away = True
        for queue in self._listeners:
            queue.put_nowait(None)
        self._listeners.clear()

    def start_engine(self, live_restore: bool = True) -> None:
        """Make the Engine respond again. Without live-restore, containers stop and follow their restart policy."""
        self.away = False
        for container in self._containers.values():
            if live_restore or container.status not in (ContainerStatus.RUNNING, ContainerStatus.EXITED):
                continue
            container.status = ContainerStatus.EXITED
            if container.policy is RestartPolicy.ALWAYS:
                self._run_container(container)

    def catch_up(self) -> None:
        """Restart the exited containers whose restart delay has elapsed."""
        for container in list(self._containers.values()):
            if container.status is ContainerStatus.RESTARTING and container.restart_at_ms <= self._now_ms():
                container.restarts += 1
                self._run_container(container)

    # Internals

    def _begin_call(self, call: str) -> None:
        """Record a call, fail if the Engine is down, and perform due restarts."""
        self.calls.append(call)
        self._require_engine()
        self.catch_up()

    def _require_engine(self) -> None:
        if self.away:
            raise EngineUnavailable(DOCKER_UNREACHABLE_MESSAGE)

    def _find_local_image(self, reference: str) -> str | None:
        """Return the local name of an image, or None. Names are normalized before comparison, as in Docker."""
        if reference in self.images:
            return reference
        full = normalize_reference(reference)
        return next((name for name in sorted(self.images) if normalize_reference(name) == full), None)

    def _get_image_id(self, name: str) -> str:
        return self.ids.get(name) or f"sha256:{compute_digest(normalize_reference(name).encode())}"

    def _get_for_call(self, call: str, container_id: str) -> FakeContainer:
        self._begin_call(f"{call} {self._get_container_name(container_id)}")
        if container_id not in self._containers:
            raise NoSuchContainer(f"No such container: {container_id}")
        return self._containers[container_id]

    def _get_container_name(self, container_id: str) -> str:
        container = self._containers.get(container_id)
        return container.name if container else container_id

    def _require_free_name(self, name: str) -> None:
        if any(container.name == name for container in self._containers.values()):
            raise NameTaken(f'Conflict. The container name "/{name}" is already in use by container.')

    def _add_container(self, container: FakeContainer) -> str:
        self._created_count += 1
        container.id = f"{self._created_count:064x}"
        self._containers[container.id] = container
        self._emit_event("create", container)
        return container.id

    def _run_container(self, container: FakeContainer) -> None:
        container.status, container.started_ms, container.exit_code = ContainerStatus.RUNNING, self._now_ms(), 0
        container.log += container.program.output.splitlines(keepends=True)
        self._emit_event("start", container)
        remaining = self.crashes.get(container.component, 0)
        if remaining:
            self.crashes[container.component] = remaining - 1
            self._exit_container(container, 1)
        elif container.program.exit_code is not None:
            self._exit_container(container, container.program.exit_code)

    def _exit_container(self, container: FakeContainer, exit_code: int) -> None:
        container.exit_code, container.status = exit_code, ContainerStatus.EXITED
        if container.policy is RestartPolicy.ALWAYS and not container.stopped_by_hand:
            wait = min(FIRST_RESTART_MS * 2**container.restarts, MAX_RESTART_MS)
            container.status, container.restart_at_ms = ContainerStatus.RESTARTING, self._now_ms() + wait
        self._emit_event("die", container, exit_code)

    def _emit_event(self, action: str, container: FakeContainer, exit_code: int = 0) -> None:
        if container.component:
            for queue in self._listeners:
                queue.put_nowait(RuntimeEvent(action, container.id, container.component, exit_code))

    async def _iter_events(self, queue: asyncio.Queue[RuntimeEvent | None]) -> AsyncIterator[RuntimeEvent]:
        try:
            while (event := await queue.get()) is not None:
                yield event
        finally:
            if queue in self._listeners:
                self._listeners.remove(queue)
