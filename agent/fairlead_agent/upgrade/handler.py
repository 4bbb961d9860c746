"""Handles the controller's `UpgradeAgent` instruction, in the old agent and in the new one."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from fairlead.agent.v1 import agent_upgrades_pb2 as pb
from fairlead_agent.effects import HostFailure
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.runtime.port import RestartPolicy, RuntimeFailure
from fairlead_agent.timeouts import scale_timeout
from fairlead_agent.upgrade import container_settings as settings
from fairlead_agent.upgrade.container_settings import Body
from fairlead_agent.upgrade.containers import AgentContainers
from fairlead_agent.upgrade.record import Phase, UpgradeFiles, UpgradeRecord

TRIAL_SECONDS = 30.0
"""How long one process of the new agent must keep receiving the controller's instructions."""
DRY_RUN_TIMEOUT_SECONDS = 120.0
DRY_RUN_POLL_SECONDS = 0.25
UNIT_DIRECTORY, UNIT_NAME = "/etc/systemd/system", "fairlead-agent.service"
_PHASE_MESSAGES = {
    Phase.SWITCH: "Replacing the agent's container.",
    Phase.TRIAL: "Checking that the new agent stays connected.",
    Phase.COMMIT: "Removing the old agent's container.",
    Phase.ROLLBACK: "Rolling back.",
}
_log = logging.getLogger(__name__)


@dataclass(frozen=True)
class AgentInstallation:
    """How this agent runs on its node.

    `container_id` is empty outside a container. `updater_command` has the arguments of the updater's container.
    `find_refusal` returns why the node policy forbids an upgrade to an image, or "".
    """

    container_id: str
    paths: HostPaths
    updater_command: Sequence[str]
    find_refusal: Callable[[str], str]


class UpgradeHandler:
    """Prepares agent upgrades, starts the updater, and reports the progress. `clock` returns monotonic seconds."""

    def __init__(
        self,
        containers: AgentContainers,
        files: UpgradeFiles,
        installation: AgentInstallation,
        fetch_image: Callable[[str], Awaitable[None]],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._containers, self._files, self._installation = containers, files, installation
        self._fetch_image, self._clock = fetch_image, clock
        self._lock = asyncio.Lock()
        # The preparation outlives the session that started it. An agent that restarts prepares again.
        self._preparation: asyncio.Task[None] | None = None
        self._preparation_id, self._preparation_report = "", pb.UpgradeReport()
        self._first_contacts: dict[str, float] = {}

    async def handle(self, request: pb.UpgradeAgent) -> pb.UpgradeReport:
        """Start an upgrade unless it has already started, and return its status. Raises `RuntimeFailure`."""
        if not self._installation.container_id:
            message = "The agent does not run in a Docker container. Upgrade it in the way that it was installed."
            return pb.UpgradeReport(status=pb.UPGRADE_STATUS_UNSUPPORTED, message=message)
        async with self._lock:
            own = await self._containers.inspect(self._installation.container_id)
            record = await asyncio.to_thread(self._files.load)
            if record is not None and record.id == request.upgrade_id:
                report = await self._follow(record, own["Image"], request.wait_for)
            else:
                report = await self._start(request, own, record)
        return pb.UpgradeReport(status=report.status, message=report.message, log=report.log, image_id=own["Image"])

    async def _follow(self, record: UpgradeRecord, own_image_id: str, wait_for: str) -> pb.UpgradeReport:
        """Return the status of an upgrade that was handed to the updater, and pass the trial when it is time."""
        if record.phase is Phase.ROLLED_BACK:
            return pb.UpgradeReport(status=pb.UPGRADE_STATUS_ROLLED_BACK, message=record.reason, log=record.log)
        if record.phase is Phase.SUCCEEDED:
            return pb.UpgradeReport(status=pb.UPGRADE_STATUS_CURRENT)
        if own_image_id == record.new_image_id:
            first_contact = self._first_contacts.setdefault(record.id, self._clock())
            if self._clock() - first_contact >= TRIAL_SECONDS:
                await asyncio.to_thread(self._files.mark_passed, record.id)
        if not await self._is_updater_running(record):
            if wait_for and record.phase is Phase.SWITCH:
                return _report_progress(f"Waiting for {wait_for}.")
            await self._start_updater(record)
        return _report_progress(_PHASE_MESSAGES[record.phase])

    async def _start(self, request: pb.UpgradeAgent, own: Body, earlier: UpgradeRecord | None) -> pb.UpgradeReport:
        """Return the status of an upgrade that has no record yet, and start its preparation if it is allowed."""
        is_busy = earlier is not None and await self._is_updater_running(earlier)
        if own["Image"] in request.image_ids and not is_busy:
            return pb.UpgradeReport(status=pb.UPGRADE_STATUS_CURRENT)
        unit_images = settings.list_unit_images(await asyncio.to_thread(self._read_unit_files))
        if refusal := self._find_refusal(request.image, own, unit_images):
            return refusal
        if request.validate_only:
            return pb.UpgradeReport(status=pb.UPGRADE_STATUS_ALLOWED)
        if self._preparation_id != request.upgrade_id:
            if is_busy or (self._preparation is not None and not self._preparation.done()):
                return _report_progress("Waiting for an earlier agent upgrade on this node to finish.")
            references = (own["Config"]["Image"], *unit_images, *(earlier.boot_tags if earlier else ()))
            boot_tags = tuple(dict.fromkeys(filter(settings.is_movable_tag, references)))
            self._preparation_id, self._preparation_report = request.upgrade_id, _report_progress("Pulling the image.")
            self._preparation = asyncio.create_task(self._prepare(request, own, boot_tags))
        return self._preparation_report

    def _find_refusal(self, image: str, own: Body, unit_images: Sequence[str]) -> pb.UpgradeReport | None:
        if refusal := self._installation.find_refusal(image):
            return pb.UpgradeReport(status=pb.UPGRADE_STATUS_FORBIDDEN, message=_format_sentence(refusal))
        if obstacle := settings.find_obstacle(own, unit_images):
            return pb.UpgradeReport(status=pb.UPGRADE_STATUS_UNSUPPORTED, message=obstacle)
        return None

    async def _prepare(self, request: pb.UpgradeAgent, own: Body, boot_tags: tuple[str, ...]) -> None:
        """Pull and test the image, then save the record. The next instruction starts the updater."""
        try:
            await self._fetch_image(request.image)
            image_id = await self._containers.runtime.image_id(request.image)
            if image_id not in request.image_ids:
                raise HostFailure(f"{request.image} on the node is not the fleet's image. Remove it with `docker rmi`")
            body = settings.copy_settings(own, await self._containers.inspect_image(own["Image"]))
            body = settings.limit_log_size(body)
            name = own["Name"].lstrip("/")
            record = UpgradeRecord(request.upgrade_id, request.image, image_id, own["Image"], name, body, boot_tags)
            self._preparation_report = _report_progress("Testing the image with a dry run.")
            if failure := await self._dry_run(record):
                self._preparation_report = failure
            else:
                await asyncio.to_thread(self._files.save, record)
        except Exception as error:
            is_expected = isinstance(error, HostFailure | RuntimeFailure | OSError)
            _log.error("cannot prepare the agent upgrade: %s", error, exc_info=not is_expected)
            message = _format_sentence(str(error) or type(error).__name__)
            self._preparation_report = pb.UpgradeReport(status=pb.UPGRADE_STATUS_FAILED, message=message)

    async def _dry_run(self, record: UpgradeRecord) -> pb.UpgradeReport | None:
        """Run the new image with the agent's settings and `--dry-run`, and return the failure or None."""
        name, runtime = f"{record.name}-dry-run", self._containers.runtime
        body = settings.build_helper_settings(record.body, [*record.body["Cmd"], "--dry-run"], RestartPolicy.NO)
        await runtime.remove(name)
        try:
            await self._containers.create(name, record.new_image_id, body)
            await runtime.start(name)
            seconds = scale_timeout(DRY_RUN_TIMEOUT_SECONDS)
            deadline = self._clock() + seconds
            state = await self._containers.find(name)
            while state is not None and not state.is_stopped and self._clock() < deadline:
                await asyncio.sleep(DRY_RUN_POLL_SECONDS)
                state = await self._containers.find(name)
            if state is None or not state.is_stopped:
                message = f"The dry run of the new image did not finish within {seconds:.0f} s."
            elif state.exit_code:
                message = f"The dry run of the new image exited with code {state.exit_code}."
            else:
                return None
            log = await self._containers.read_log(name)
            return pb.UpgradeReport(status=pb.UPGRADE_STATUS_FAILED, message=message, log=log)
        finally:
            await runtime.remove(name)

    async def _is_updater_running(self, record: UpgradeRecord) -> bool:
        updater = await self._containers.find(record.updater_name)
        return updater is not None and not updater.is_stopped

    async def _start_updater(self, record: UpgradeRecord) -> None:
        body = settings.build_helper_settings(record.body, self._installation.updater_command, RestartPolicy.ALWAYS)
        await self._containers.runtime.remove(record.updater_name)
        await self._containers.create(record.updater_name, record.old_image_id, body)
        await self._containers.runtime.start(record.updater_name)

    def _read_unit_files(self) -> list[str]:
        """Return the content of the agent's systemd unit and its drop-ins, if the host has them."""
        directory = self._installation.paths.resolve(UNIT_DIRECTORY)
        texts = []
        for path in (directory / UNIT_NAME, *sorted(directory.glob(f"{UNIT_NAME}.d/*.conf"))):
            with suppress(OSError, HostFailure):
                resolved = self._installation.paths.resolve(str(Path(UNIT_DIRECTORY, path.relative_to(directory))))
                texts.append(resolved.read_text(encoding="utf-8", errors="replace"))
        return texts


def _report_progress(message: str) -> pb.UpgradeReport:
    return pb.UpgradeReport(status=pb.UPGRADE_STATUS_RUNNING, message=message)


def _format_sentence(text: str) -> str:
    return f"{text[:1].upper()}{text[1:].rstrip('.')}."
