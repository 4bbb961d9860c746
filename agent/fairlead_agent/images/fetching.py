"""Pulls images from the fleet's registries in order, falling back to the registry in the image's name.

Docker does the pulling, so it keeps the layers of an interrupted pull and downloads only missing ones. A pull from the
fleet uses the manifest digest, so a fleet registry cannot substitute another image. Afterward, the image has only its
upstream name. Fairlead's own images and build tags come only from the fleet.

The worker, the controller's prefetch and the background tasks can request the same image at once. Each image therefore
has a lock, and a later caller finds the image already present. Different images are pulled concurrently.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Protocol

from fairlead.agent.v1 import images_pb2
from fairlead_agent.effects import HostFailure
from fairlead_agent.images.local_backups import ImageBackups, list_images_to_back_up
from fairlead_agent.images.platform_check import NODE_PLATFORM
from fairlead_agent.images.sources import FleetImage, ImageSources, ImageSourcesCache
from fairlead_agent.machine.view import PersistentState
from fairlead_agent.runtime.errors import UNTRUSTED_CA, UNTRUSTED_CA_FIX, build_pull_failure
from fairlead_agent.runtime.port import EngineUnavailable, Login, NoSuchImage, Runtime, RuntimeFailure
from fairlead_wire.images.build_tags import add_build_tag, has_build_tag, strip_build_tag
from fairlead_wire.images.own_images import is_own_image
from fairlead_wire.images.references import get_registry_host, get_repository, normalize_reference
from fairlead_wire.protocol.task import TaskSpec
from fairlead_wire.protocol.task_images import list_indirect_images

FETCH_TIMEOUT_SECONDS = 1800.0
TRUST_CLEANUP_DELAY_SECONDS = 600.0
"""A registry that restarts, for example with its controller, disappears briefly and needs the same certificates again.
"""
AUXILIARY_TIMEOUT_SECONDS = 60.0
AUXILIARY_INTERVAL_SECONDS = 30.0
REGISTRY_BACKOFF_SECONDS = 60.0
RECOVERY_POLL_SECONDS = 0.5
RECOVERY_TIMEOUT_SECONDS = 600.0
DISK_FULL_TEXT = "no space left"
"""The text of ENOSPC, as it appears in Docker's error messages."""
PROXY_ERROR_TEXTS = (
    "proxyconnect",
    '": Forbidden',
    '": Proxy Auth',
    '": Bad Gateway',
    '": Service Unavailable',
    '": Gateway Time',
)
"""Go's errors for a proxy that is unreachable, or that responds to CONNECT with an error status."""
_log = logging.getLogger(__name__)


class TrustStore(Protocol):
    """Manages the certificates that Docker needs to connect to the fleet's registries."""

    async def install(self, registries: Sequence[str]) -> None:
        """Install the TLS certificates that Docker needs to pull from these fleet registries. Raises HostFailure."""
        ...

    async def remove_others(self, registries: Sequence[str]) -> None:
        """Remove Docker's TLS certificates for every fleet registry that is not in `registries`. Raises HostFailure."""
        ...

    async def sync_external(self, sources: ImageSources) -> None:
        """Install the private CAs and the proxy in `sources`, and remove all former ones. Raises HostFailure."""
        ...


@dataclass(frozen=True)
class FailedPull:
    """A failed attempt to pull an image from one registry, with the reason."""

    registry: str
    reason: str


async def _ignore_fetched(reference: str) -> None:
    """Ignore the notification that an image was fetched. This is the default callback."""


class ImageFetcher:
    """Makes images available on the node from a local backup, the fleet's registries, a mirror or upstream.

    `refusal` returns the reason why the node policy forbids a requested image, or "". `on_fetched` is called for each
    newly pulled image.
    """

    def __init__(
        self,
        *,
        runtime: Runtime,
        sources: ImageSourcesCache | None = None,
        trust: TrustStore | None = None,
        refusal: Callable[[str], str] = lambda reference: "",
        on_fetched: Callable[[str], Awaitable[None]] = _ignore_fetched,
        cleanup_delay_seconds: float = TRUST_CLEANUP_DELAY_SECONDS,
        backups: ImageBackups | None = None,
    ) -> None:
        self._runtime = runtime
        self._sources = sources or ImageSourcesCache()
        self._trust = trust
        self._refusal = refusal
        self._on_fetched = on_fetched
        self._cleanup_delay_seconds = cleanup_delay_seconds
        self._backups = backups
        self._image_locks: dict[str, tuple[asyncio.Lock, int]] = {}
        self._last_failure_times: dict[str, float] = {}

    def update_sources(self, message: images_pb2.ImageSources) -> None:
        """Use the image sources that the controller sent from now on."""
        self._sources.update_sources(message)

    async def sync_registry_trust(self) -> None:
        """Install the current registry settings, and remove former fleet registries later. Raises HostFailure."""
        if self._trust is not None:
            try:
                await self._trust.sync_external(self._sources.current)
            finally:
                await self.trust_fleet_registries()
            await asyncio.sleep(self._cleanup_delay_seconds if self._sources.allowed else 0.0)
            await self._trust.remove_others(self._sources.current.pod_registries)

    async def trust_fleet_registries(self) -> None:
        """Install the certificates for the fleet's registries, which containerd uses too. Raises HostFailure."""
        if self._trust is not None:
            await self._trust.install(self._sources.current.pod_registries)

    async def remove_registry_settings(self) -> None:
        """Forget the image sources, and remove the certificates and proxy installed for them. Raises HostFailure."""
        self._sources.update_sources(images_pb2.ImageSources(spares=images_pb2.SpareImages()))
        if self._trust is not None:
            await self._trust.sync_external(self._sources.current)
            await self._trust.remove_others(())

    async def filter_present(self, references: Sequence[str]) -> tuple[str, ...]:
        """Return the references whose images are on the node, in their original order."""
        presence = await asyncio.gather(*map(self._runtime.has_image, references))
        return tuple(reference for reference, is_present in zip(references, presence, strict=True) if is_present)

    async def fetch_if_allowed(self, reference: str) -> None:
        """Fetch an image onto the node within a timeout, or raise HostFailure if the node policy forbids it.

        This is for callers that can request any image.
        """
        if refusal_message := self._refusal(reference):
            raise HostFailure(refusal_message)
        try:
            async with asyncio.timeout(FETCH_TIMEOUT_SECONDS):
                await self.ensure_image(reference)
        except TimeoutError:
            raise build_pull_failure(reference, f"timed out after {FETCH_TIMEOUT_SECONDS:.0f} s") from None

    async def fetch_newest_build(self, reference: str) -> None:
        """Like `fetch_if_allowed`, but first try to replace the node's build with the fleet's, which may have fixes."""
        if await self._runtime.image_id(reference):
            with suppress(HostFailure, RuntimeFailure, TimeoutError):  # a backup can still use the node's build
                await self.fetch_fleet_build(reference)
        await self.fetch_if_allowed(reference)

    async def ensure_image(self, reference: str) -> None:
        """Fetch an image unless it is already on the node.

        Raises NoSuchImage with every failed attempt, or EngineUnavailable.
        """
        async with self._lock_image(reference):
            if not await self._restore_if_missing(reference):
                await self._fetch_missing(reference)

    async def _fetch_missing(self, reference: str) -> None:
        """Get an image that the node does not have under this name from the first source that provides it."""
        if not await self._tag_loaded_build(reference):
            await self._wait_for_recovery(reference)
            attempts = await self._pull_from_fleet(reference)
            if attempts is not None:
                if is_own_image(reference) or (has_build_tag(reference) and self._sources.allowed):
                    raise NoSuchImage(_describe_missing_fleet_image(reference, attempts, self._sources))
                await self._pull_plain_tag(reference, attempts)
        await self._on_fetched(reference)

    async def _wait_for_recovery(self, reference: str) -> None:
        """Wait while the fleet's registry recovers an image, because repeated failures would stop a rollout."""
        with suppress(TimeoutError):
            async with asyncio.timeout(RECOVERY_TIMEOUT_SECONDS):
                while self._sources.current.is_awaited(reference):  # noqa: ASYNC110
                    await asyncio.sleep(RECOVERY_POLL_SECONDS)

    async def fetch_fleet_build(self, reference: str) -> None:
        """Fetch the fleet's image, even if the node has another build under that tag. No other source is tried.

        Raises HostFailure, RuntimeFailure or TimeoutError.
        """
        if refusal_message := self._refusal(reference):
            raise HostFailure(refusal_message)
        async with asyncio.timeout(FETCH_TIMEOUT_SECONDS), self._lock_image(reference):
            fleet_image = self._sources.current.find_fleet_image(reference)
            docker_id = await self._runtime.image_id(reference)
            if fleet_image is None or fleet_image.matches_id(docker_id) or (docker_id and has_build_tag(reference)):
                return
            if docker_id:  # without a name, the replaced build would never be collected
                replaced = add_build_tag(reference, [docker_id])
                await self._runtime.tag(reference, replaced)
                await self._on_fetched(replaced)
            if (attempts := await self._pull_from_fleet(reference)) is not None:
                raise NoSuchImage(_describe_missing_fleet_image(reference, attempts, self._sources))
            await self._on_fetched(reference)

    async def _tag_loaded_build(self, reference: str) -> bool:
        """Add a build tag to the node's image with the plain tag, and return True, if that image is the same build."""
        docker_id = await self._runtime.image_id(strip_build_tag(reference)) if has_build_tag(reference) else ""
        if not docker_id or not self._sources.is_same_build(reference, docker_id):
            return False
        await self._runtime.tag(strip_build_tag(reference), reference)
        return True

    async def _pull_plain_tag(self, reference: str, attempts: Sequence[FailedPull]) -> None:
        """Pull an image from outside the fleet, where no build tags exist.

        If the node policy forbids the fleet's registries, the upstream image takes the place of the fleet's build.
        """
        plain_tag = strip_build_tag(reference)
        is_temporary = plain_tag != reference and not await self._runtime.has_image(plain_tag)
        await self._pull_from_outside(plain_tag, attempts)
        if plain_tag != reference:
            await self._runtime.tag(plain_tag, reference)
        if is_temporary:
            await self._remove_temporary_name(plain_tag)

    async def fetch_auxiliary_images(self, task: TaskSpec) -> None:
        """Fetch a task's auxiliary images, such as the pause image, from a backup or the fleet.

        Failures are ignored, because the task's program then pulls them from their upstream registries as usual.
        """
        await self._fetch_best_effort(list_indirect_images(task))

    async def _fetch_best_effort(self, references: Sequence[str]) -> None:
        """Fetch and back up each image that the node policy allows, ignoring failures and timeouts."""
        for reference in references:
            if not self._refusal(reference):
                with suppress(TimeoutError, RuntimeFailure):
                    async with asyncio.timeout(AUXILIARY_TIMEOUT_SECONDS), self._lock_image(reference):
                        await self._fetch_and_back_up(reference)

    async def _fetch_and_back_up(self, reference: str) -> None:
        """Make sure that an image and its backup exist.

        A plain tag is not pulled from upstream, because the program that needs it can do that itself.
        """
        is_present = await self._restore_if_missing(reference)
        if not is_present and has_build_tag(reference):
            await self._fetch_missing(reference)
        elif not is_present:
            if (
                self._sources.current.find_fleet_image(reference) is None
                or await self._pull_from_fleet(reference) is not None
            ):
                return
            await self._on_fetched(reference)
        if self._backups:
            await self._backups.install(reference)

    async def _restore_if_missing(self, reference: str) -> bool:
        """Restore a missing image from its backup, and return whether Docker now has the image."""
        is_present = await self._runtime.has_image(reference)
        return is_present or (self._backups is not None and await self._backups.restore(reference))

    async def keep_auxiliary_images(self, memory: Callable[[], PersistentState]) -> None:
        """Periodically restore the images that a prune can remove because no container uses them. Runs forever."""
        while True:
            references = list_images_to_back_up(memory().assignment)
            await self._fetch_best_effort(references)
            if self._backups:
                await self._backups.remove_others(references)
            await asyncio.sleep(AUXILIARY_INTERVAL_SECONDS)

    async def _pull_from_fleet(self, reference: str) -> list[FailedPull] | None:
        """Try each fleet registry, and return None on success or the failed attempts otherwise."""
        sources = self._sources.current
        attempts = list[FailedPull]()
        if (fleet_image := sources.find_fleet_image(reference)) is None:
            return attempts
        for registry in self._order_registries(sources.registries):
            try:
                await self._pull_by_digest(registry, reference, fleet_image)
            except EngineUnavailable:
                raise
            except (RuntimeFailure, HostFailure) as failure:
                _log.info("cannot pull %s from fleet registry %s: %s", reference, registry, failure)
                self._last_failure_times[registry] = asyncio.get_running_loop().time()
                attempts.append(FailedPull(registry, _extract_reason(failure)))
            else:
                _log.info("pulled %s from fleet registry %s", reference, registry)
                return None
        return attempts

    def _order_registries(self, registries: Sequence[str]) -> list[str]:
        """Order registries nearest first, but with recent failures last, since Docker can wait long for a dead one."""
        cutoff = asyncio.get_running_loop().time() - REGISTRY_BACKOFF_SECONDS
        return sorted(registries, key=lambda registry: self._last_failure_times.get(registry, cutoff) > cutoff)

    async def _pull_by_digest(self, registry: str, reference: str, fleet_image: FleetImage) -> None:
        """Pull an image from one fleet registry by digest, verify its ID and tag it as `reference`."""
        if self._trust is not None:
            await self._trust.install((registry,))
        name = f"{registry}/{get_repository(reference)}@{fleet_image.digest}"
        await self._runtime.pull(name)
        try:
            image_id = await self._runtime.image_id(name)
            if not fleet_image.matches_id(image_id):
                raise NoSuchImage(f"expected image ID {fleet_image.image_id} but received {image_id or '(none)'}")
            await self._runtime.tag(name, reference)
        finally:
            await self._remove_temporary_name(name)

    async def _remove_temporary_name(self, name: str) -> None:
        """Remove the name under which an image was pulled.

        A failure is only logged, because an extra name is harmless.
        """
        try:
            await self._runtime.forget_image(name)
        except RuntimeFailure as failure:
            _log.warning("cannot remove the temporary image name %s: %s", name, failure)

    async def _pull_from_outside(self, reference: str, attempts: Sequence[FailedPull]) -> None:
        """Pull an image from the mirrors of its registry, falling back to the registry itself."""
        sources = self._sources.current
        mirror_attempts = list[FailedPull]()
        for name in sources.list_mirror_references(reference):
            try:
                await self._pull_from_mirror(name, reference, sources.find_login(name))
            except EngineUnavailable:
                raise
            except RuntimeFailure as failure:
                _log.info("cannot pull %s from the mirror (%s): %s", reference, name, failure)
                mirror_attempts.append(FailedPull(get_registry_host(name), _extract_reason(failure)))
            else:
                _log.info("pulled %s from mirror %s", reference, get_registry_host(name))
                return
        await self._pull_from_upstream(reference, attempts, mirror_attempts)

    async def _pull_from_mirror(self, name: str, reference: str, login: Login | None) -> None:
        """Pull the image `name` from a mirror and rename it to `reference`."""
        await self._runtime.pull(name, login)
        try:
            await self._runtime.tag(name, reference)
        finally:
            await self._remove_temporary_name(name)

    async def _pull_from_upstream(
        self, reference: str, attempts: Sequence[FailedPull], mirror_attempts: Sequence[FailedPull]
    ) -> None:
        """Pull an image from the registry in its name. The error for a failure includes all earlier attempts."""
        sources = self._sources.current
        try:
            await self._runtime.pull(reference, sources.find_login(reference))
        except EngineUnavailable:
            raise
        except RuntimeFailure as failure:
            if not sources.registries and not mirror_attempts:
                if UNTRUSTED_CA in _extract_reason(failure):
                    reason = f"{_extract_reason(failure)}. If the registry uses a private CA, {UNTRUSTED_CA_FIX}"
                    raise build_pull_failure(reference, reason) from None
                raise
            raise NoSuchImage(
                describe_failed_pulls(reference, attempts, _extract_reason(failure), mirror_attempts)
            ) from None

    @asynccontextmanager
    async def _lock_image(self, reference: str) -> AsyncIterator[None]:
        """Serialize fetches of the same image, so that later callers find it already present."""
        name = normalize_reference(reference)
        lock, waiter_count = self._image_locks.get(name, (asyncio.Lock(), 0))
        self._image_locks[name] = lock, waiter_count + 1
        try:
            async with lock:
                yield
        finally:
            lock, waiter_count = self._image_locks.pop(name)
            if waiter_count > 1:
                self._image_locks[name] = lock, waiter_count - 1


def describe_failed_pulls(
    reference: str, attempts: Sequence[FailedPull], upstream_error: str, mirror_attempts: Sequence[FailedPull] = ()
) -> str:
    """Return an error message that lists every failed attempt to pull an image, and the next step."""
    mirror_errors = [f"mirror {attempt.registry}: {attempt.reason}" for attempt in mirror_attempts]
    upstream_errors = "; ".join((*mirror_errors, f"upstream registry {get_registry_host(reference)}: {upstream_error}"))
    if any(UNTRUSTED_CA in reason for reason in (upstream_error, *(attempt.reason for attempt in mirror_attempts))):
        upstream_errors += f". If the registry uses a private CA, {UNTRUSTED_CA_FIX}"
    if not attempts:
        return (
            f"cannot pull image {reference}: not found in the fleet registry; {upstream_errors}. Add the image with "
            f"`fairlead images bundle import FILE` or `fairlead images push {reference}`"
        )
    fleet_errors = "; ".join(f"fleet registry {attempt.registry}: {attempt.reason}" for attempt in attempts)
    return (
        f"cannot pull image {reference}: {fleet_errors}; {upstream_errors}. "
        f"{_suggest_remedy(attempts, upstream_error)}. The agent retries automatically"
    )


def _describe_missing_fleet_image(reference: str, attempts: Sequence[FailedPull], sources: ImageSourcesCache) -> str:
    """Return why a build tag or one of Fairlead's own images is not available on this node, and the next step."""
    bundle = "the bundle on this node with `fairlead images bundle load FILE --to ssh://root@SERVER`"
    if not sources.allowed:
        cause = 'the node policy sets "fleet_images" to false, which disables pulls from the controller\'s registry'
        fix = f"Load {bundle}"
    elif attempts:
        cause = "; ".join(f"fleet registry {attempt.registry}: {attempt.reason}" for attempt in attempts)
        fix = f"{_suggest_remedy(attempts, '')}, or load {bundle}"
    elif sources.current.registries:
        cause = "not found in the fleet registry"
        fix = (
            "Run `fairlead images bundle import FILE` with a bundle from `fairlead images bundle create --platform "
            f"{NODE_PLATFORM}`, then run `fairlead apply`"
        )
    else:
        cause = "the controller is unreachable or its registry is not running"
        fix = (
            "Start the controller and its registry, then run `fairlead images bundle import FILE`. Alternatively, load "
            f"{bundle}"
        )
    subject = "Fairlead images" if is_own_image(reference) else "Pinned builds"
    return f"cannot pull image {reference}: {cause}. {subject} are never pulled from a public registry. {fix}"


def _suggest_remedy(attempts: Sequence[FailedPull], upstream_error: str) -> str:
    """Return the fix for failed pulls: free disk space, or check the connection to the fleet's registries."""
    if any(DISK_FULL_TEXT in reason for reason in (upstream_error, *(attempt.reason for attempt in attempts))):
        return "Free up space on this node's Docker disk (the one that holds Docker's data directory)"
    registries = ", ".join(attempt.registry for attempt in attempts)
    if any(text in attempt.reason for attempt in attempts for text in PROXY_ERROR_TEXTS):
        return f"If Docker uses an HTTP proxy, add {registries} to its NO_PROXY. `fairlead node check` shows the steps"
    return f"Check that this node can reach {registries}"


def _extract_reason(failure: Exception) -> str:
    """Return the reason for a failed pull without the image name, which the surrounding message already has."""
    reason = failure.reason if isinstance(failure, NoSuchImage) else ""
    return (reason or str(failure)).strip().rstrip(".")
