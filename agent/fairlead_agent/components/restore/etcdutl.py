"""Runs etcdutl in a temporary container without a network, so that it works while etcd is stopped."""

from __future__ import annotations

from contextlib import suppress
from typing import Any, Protocol

from fairlead_agent.config import ETCD_DIRECTORY
from fairlead_agent.runtime.port import NoSuchContainer, RuntimeFailure
from fairlead_agent.runtime.user_port import EngineRequest, UserEngine

CONTAINER_NAME = "fairlead-etcdutl"
_CONTAINER_PATH = f"/containers/{CONTAINER_NAME}"
_LOG_LINES = "200"


class Etcdutl(Protocol):
    """Runs one etcdutl command at a time on the files below /var/lib/etcd. Both methods may raise `RuntimeFailure`."""

    async def run(self, image: str, arguments: tuple[str, ...], timeout_seconds: float) -> tuple[int, str]:
        """Run etcdutl from an etcd image, and return its exit code and output."""
        ...

    async def cancel(self) -> None:
        """Stop a command that is still running, for example one that the agent started before it crashed."""
        ...


class ContainerEtcdutl:
    """Implements `Etcdutl` with Docker. The container's fixed name prevents two commands from running at once."""

    def __init__(self, engine: UserEngine, host_directory: str = ETCD_DIRECTORY) -> None:
        self._engine, self._host_directory = engine, host_directory

    async def run(self, image: str, arguments: tuple[str, ...], timeout_seconds: float) -> tuple[int, str]:
        """Run etcdutl in a new container, and return its exit code and output."""
        await self.cancel()
        body = build_create_body(image, arguments, self._host_directory)
        try:
            await self._engine.send(EngineRequest("POST", "/containers/create", {"name": CONTAINER_NAME}, body))
            await self._engine.send(EngineRequest("POST", f"{_CONTAINER_PATH}/start"))
            result = await self._engine.send(EngineRequest("POST", f"{_CONTAINER_PATH}/wait", seconds=timeout_seconds))
            return int(result["StatusCode"]), await self._read_output()
        finally:
            with suppress(RuntimeFailure):  # The next command removes the container otherwise.
                await self.cancel()

    async def cancel(self) -> None:
        """Remove the container if it exists."""
        with suppress(NoSuchContainer):
            await self._engine.send(EngineRequest("DELETE", _CONTAINER_PATH, {"force": "true", "v": "true"}))

    async def _read_output(self) -> str:
        """Return the last lines of the container's output."""
        query = {"stdout": "true", "stderr": "true", "tail": _LOG_LINES}
        output = bytearray()
        async with await self._engine.open(EngineRequest("GET", f"{_CONTAINER_PATH}/logs", query)) as stream:
            while chunk := await stream.read():
                output += chunk
        return output.decode(errors="replace")


def build_create_body(image: str, arguments: tuple[str, ...], host_directory: str) -> dict[str, Any]:
    """Build the body of Docker's POST /containers/create for an etcdutl command."""
    return {
        "Image": image,
        "User": "0:0",
        "Entrypoint": ["/usr/local/bin/etcdutl"],
        "Cmd": list(arguments),
        "Tty": True,  # With a terminal, Docker returns the log as plain text instead of frames.
        "Healthcheck": {"Test": ["NONE"]},
        "HostConfig": {
            "NetworkMode": "none",
            "SecurityOpt": ["label=disable", "no-new-privileges"],
            "LogConfig": {"Type": "json-file", "Config": {"max-size": "1m", "max-file": "2"}},
            "Mounts": [{"Type": "bind", "Source": host_directory, "Target": ETCD_DIRECTORY}],
        },
    }
