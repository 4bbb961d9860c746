"""The Docker operations of an agent upgrade, on containers that are identified by name."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Any

from fairlead_agent.runtime.port import ContainerStatus, NoSuchContainer, Runtime, RuntimeFailure
from fairlead_agent.runtime.user_port import EngineRequest, UserEngine
from fairlead_agent.upgrade.container_settings import Body, find_container_id
from fairlead_agent.upgrade.record import REPLACEMENT_LABEL
from fairlead_agent.upgrade.steps import AgentContainer

LOG_LINES = 20
MAX_LOG_CHARACTERS = 4000


class AgentContainers:
    """Adds the requests that copy a container to `runtime`. Every method can raise `RuntimeFailure`."""

    def __init__(self, runtime: Runtime, engine: UserEngine) -> None:
        self.runtime, self._engine = runtime, engine

    async def inspect(self, name: str) -> Any:
        """Return Docker's description of a container."""
        return await self._engine.send(EngineRequest("GET", f"/containers/{name}/json"))

    async def inspect_image(self, image_id: str) -> Any:
        """Return Docker's description of an image."""
        return await self._engine.send(EngineRequest("GET", f"/images/{image_id}/json"))

    async def find(self, name: str) -> AgentContainer | None:
        """Return the state of a container, or None if it does not exist."""
        try:
            container = await self.inspect(name)
        except NoSuchContainer:
            return None
        state = container["State"]
        return AgentContainer(
            container["Image"],
            ContainerStatus.DEAD if state["Status"] == "removing" else ContainerStatus(state["Status"]),
            container["HostConfig"]["RestartPolicy"]["Name"],
            container["RestartCount"],
            state["ExitCode"],
            (container["Config"].get("Labels") or {}).get(REPLACEMENT_LABEL, ""),
        )

    async def create(self, name: str, image: str, body: Body) -> None:
        """Create a container without starting it."""
        await self._engine.send(EngineRequest("POST", "/containers/create", {"name": name}, {**body, "Image": image}))

    async def set_restart_policy(self, name: str, policy: str) -> None:
        """Change a container's restart policy."""
        body = {"RestartPolicy": {"Name": policy}}
        await self._engine.send(EngineRequest("POST", f"/containers/{name}/update", body=body))

    async def read_log(self, name: str) -> str:
        """Return a container's last log lines, or "" if Docker cannot read them."""
        with suppress(RuntimeFailure):
            return (await self.runtime.logs(name, LOG_LINES)).strip()[-MAX_LOG_CHARACTERS:]
        return ""


def find_own_container_id() -> str:
    """Return the ID of the container that this process runs in, or "" if there is none."""
    return find_container_id(Path("/proc/self/mountinfo").read_text(encoding="utf-8", errors="replace"))
