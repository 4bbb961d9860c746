"""The updater, which replaces the container of an agent or a controller, and rolls back if the new one fails.

The updater runs in a separate container from the old image, which is known to work. Docker restarts it after a crash
or a reboot, and it continues from the record and Docker's state.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable
from dataclasses import replace

from fairlead_agent.runtime.port import EngineUnavailable, NameTaken, NoSuchContainer, RuntimeFailure
from fairlead_agent.timeouts import is_overloaded
from fairlead_agent.upgrade.containers import AgentContainers
from fairlead_agent.upgrade.program_state import ProgramState
from fairlead_agent.upgrade.record import Phase, UpgradeFiles, UpgradeRecord
from fairlead_agent.upgrade.steps import (
    SLOW_TRIAL_TIMEOUT_SECONDS,
    TRIAL_TIMEOUT_SECONDS,
    Action,
    NodeState,
    Step,
    choose_step,
    is_new,
)

POLL_SECONDS = 1.0
STOP_TIMEOUT_SECONDS = 20
_log = logging.getLogger(__name__)


class Updater:
    """Executes the steps of one agent upgrade. `clock` returns monotonic seconds."""

    def __init__(
        self,
        containers: AgentContainers,
        files: UpgradeFiles,
        record: UpgradeRecord,
        clock: Callable[[], float] = time.monotonic,
        state: ProgramState | None = None,
    ) -> None:
        self._containers, self._files, self._clock = containers, files, clock
        self._record = self._saved = record
        self._state = state or ProgramState(files)
        self._phase_started = clock()

    async def run(self) -> None:
        """Execute steps until the upgrade has finished, then remove the updater's own container."""
        while (action := await self.advance()) is not Action.FINISH:
            if action is Action.WAIT:
                await asyncio.sleep(POLL_SECONDS)

    async def advance(self) -> Action:
        """Execute the next step and return its action. A step that failed counts as `WAIT` and is chosen again."""
        try:
            step = choose_step(self._record, await self._observe())
            if step.action is not Action.WAIT:
                _log.info("%s %s %s", step.action.name.lower().replace("_", " "), step.target, step.value)
            await self._execute(step)
        except (EngineUnavailable, NameTaken, NoSuchContainer, OSError) as failure:
            _log.warning("retrying after an error: %s", failure)
        except RuntimeFailure as failure:
            _log.warning("Docker rejected a request: %s", failure)
            if self._record.phase is Phase.SWITCH:
                await self._enter_phase(
                    Phase.ROLLBACK, f"Docker cannot start the new {self._record.program}: {failure}"
                )
        else:
            return step.action
        return Action.WAIT

    async def _observe(self) -> NodeState:
        record, runtime = self._record, self._containers.runtime
        tags = record.final_tags if record.phase is Phase.COMMIT else record.rollback_tags
        return NodeState(
            await self._containers.find(record.name),
            await self._containers.find(record.previous_name),
            {tag: await runtime.image_id(tag) for tag in tags},
            self._state.has_passed(record),
            self._clock() - self._phase_started,
            self._state.needs_restore(),
            SLOW_TRIAL_TIMEOUT_SECONDS if is_overloaded() else TRIAL_TIMEOUT_SECONDS,
        )

    async def _execute(self, step: Step) -> None:
        runtime = self._containers.runtime
        match step.action:
            case Action.ENTER_PHASE:
                await self._enter_phase(Phase(step.target), step.value)
            case Action.SET_RESTART_POLICY:
                await self._containers.set_restart_policy(step.target, step.value)
            case Action.STOP:
                await runtime.stop(step.target, STOP_TIMEOUT_SECONDS)
            case Action.RENAME:
                await runtime.rename(step.target, step.value)
            case Action.CREATE:
                await self._create(step.target, step.value)
            case Action.START:
                await runtime.start(step.target)
            case Action.REMOVE:
                await runtime.remove(step.target)
            case Action.TAG:
                await runtime.tag(step.target, step.value)
            case Action.RESTORE_STATE:
                self._state.restore()
            case Action.FINISH:
                self._save()
                await runtime.remove(self._record.updater_name)

    async def _create(self, name: str, image_id: str) -> None:
        """Create the new container, or in a rollback the old one. A tag that has moved must not change the version."""
        record = self._record
        if record.phase is Phase.SWITCH:
            try:
                self._state.prepare()
            except OSError as error:
                await self._enter_phase(Phase.ROLLBACK, f"Cannot back up the {record.program}'s data: {error}")
                return
        is_rollback = record.phase is Phase.ROLLBACK
        image = record.old_image if is_rollback else record.image
        body = record.old_body if is_rollback and record.old_body else record.body
        if not image or await self._containers.runtime.image_id(image) != image_id:
            image = image_id
        await self._containers.create(name, image, body)

    async def _enter_phase(self, phase: Phase, reason: str) -> None:
        """Change the phase. A full disk does not block a rollback, because only the last phase must be saved."""
        record = replace(self._record, phase=phase)
        if phase is Phase.ROLLBACK:
            record = replace(record, reason=reason, log=await self._read_new_agent_log())
        elif phase is Phase.SUCCEEDED:
            self._state.commit(record)
        self._record, self._phase_started = record, self._clock()
        try:
            self._save()
        except OSError as error:
            _log.warning("cannot save the upgrade's state: %s", error)

    async def _read_new_agent_log(self) -> str:
        agent = await self._containers.find(self._record.name)
        has_log = agent is not None and is_new(self._record, agent)
        return await self._containers.read_log(self._record.name) if has_log else ""

    def _save(self) -> None:
        if self._saved != self._record:
            self._files.save(self._record)
            self._saved = self._record
