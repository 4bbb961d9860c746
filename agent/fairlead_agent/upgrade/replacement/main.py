"""Turns the installer's request into an upgrade record, and runs the updater. A restart resumes from the record."""

from __future__ import annotations

import asyncio
import json
import uuid
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path

from fairlead_agent import logs
from fairlead_agent.host.overload import run_with_flexible_timeouts
from fairlead_agent.runtime.docker_engine import DockerEngine
from fairlead_agent.runtime.user_engine import DockerUserEngine
from fairlead_agent.upgrade.container_settings import copy_settings, limit_log_size, set_option
from fairlead_agent.upgrade.containers import AgentContainers
from fairlead_agent.upgrade.program_state import ProgramState
from fairlead_agent.upgrade.record import REPLACEMENT_LABEL, Phase, UpgradeFiles, UpgradeRecord
from fairlead_agent.upgrade.replacement.agent_state import AgentState
from fairlead_agent.upgrade.replacement.controller_state import ControllerState
from fairlead_agent.upgrade.updater import Updater


@dataclass(frozen=True)
class Request:
    """The change to the container of `program`, which is "agent" or "controller".

    An empty `image` keeps the image. `option` is a flag with its new values. `ControllerState` describes the rest.
    """

    program: str
    image: str = ""
    option: Sequence[str] = ()
    ports: Sequence[int] = ()
    backup: str = ""


async def build_record(containers: AgentContainers, name: str, request: Request) -> UpgradeRecord:
    """Return the record that replaces a container. Raises `RuntimeFailure`."""
    old = await containers.inspect(name)
    old_image = old["Config"]["Image"]
    old_body = copy_settings(old, await containers.inspect_image(old["Image"]))
    replacement_id = str(uuid.uuid4())
    body = {**limit_log_size(old_body), "Labels": {**old_body["Labels"], REPLACEMENT_LABEL: replacement_id}}
    if request.option:
        body["Cmd"] = set_option(body["Cmd"], *request.option)
    return UpgradeRecord(
        id=replacement_id,
        image=request.image or old_image,
        new_image_id=(await containers.inspect_image(request.image or old["Image"]))["Id"],
        old_image_id=old["Image"],
        name=name,
        body=body,
        program=request.program,
        old_image=old_image,
        old_body=old_body,
    )


def run_replacement(directory: str, name: str, request_json: str) -> None:
    """Replace the container `name`, and keep the progress in `directory`."""
    logs.configure_logging()
    asyncio.run(run_with_flexible_timeouts(_replace(Path(directory), name, Request(**json.loads(request_json)))))


async def _replace(directory: Path, name: str, request: Request) -> None:
    files = UpgradeFiles(directory)
    with closing(DockerEngine()) as runtime, closing(DockerUserEngine()) as engine:
        containers = AgentContainers(runtime, engine)
        record = files.load()
        if record is None:
            record = await build_record(containers, name, request)
            files.save(record)
        # A user has restored the database. On a full disk, the record can have kept an earlier phase.
        if (directory / "aborted").exists() and not record.is_finished:
            record = replace(record, phase=Phase.ROLLBACK)
        await Updater(containers, files, record, state=_select_state(directory, request)).run()


def _select_state(directory: Path, request: Request) -> ProgramState:
    if request.program == "agent":
        return AgentState(directory)
    return ControllerState(directory, request.ports, Path(request.backup) if request.backup else None)
