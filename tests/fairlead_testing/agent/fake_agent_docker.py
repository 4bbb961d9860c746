"""An in-memory Docker Engine with an agent's container, for tests of agent upgrades."""

from __future__ import annotations

from copy import deepcopy
from typing import Any, cast

from fairlead_agent.runtime.port import NameTaken, NoSuchContainer, RuntimeFailure
from fairlead_agent.runtime.user_port import EngineRequest
from fairlead_agent.upgrade.containers import AgentContainers

AGENT, BOOT_TAG = "fairlead-agent", "fairlead/agent:0.2.0"
OLD_ID = f"sha256:{'a' * 64}"
BODY: dict[str, Any] = {
    "Cmd": ["run", "--controller", "192.0.2.10:7070"],
    "Env": ["SITE=north"],
    "Labels": {"fairlead.agent": "true"},
    "HostConfig": {"Binds": ["/:/host:rslave"], "RestartPolicy": {"Name": "always"}},
}


class FakeAgentDocker:
    """Implements the parts of `Runtime` and `UserEngine` that `AgentContainers` uses.

    `faults` maps an image ID to how it fails: "dry-run", "start" or "crash".
    """

    def __init__(self) -> None:
        self.tags: dict[str, str] = {BOOT_TAG: OLD_ID}
        self.faults: dict[str, str] = {}
        self.by_name: dict[str, dict[str, Any]] = {}
        self.containers = AgentContainers(cast(Any, self), cast(Any, self))
        self._run_unit()

    def list_running_agents(self) -> list[str]:
        """Return the image IDs of the agents that are running, without dry runs and updaters."""
        return [
            container["Image"]
            for container in self.by_name.values()
            if container["State"]["Status"] == "running" and container["Config"]["Cmd"] == BODY["Cmd"]
        ]

    def reboot(self, *, has_unit: bool) -> None:
        """Start the containers that Docker restarts at boot, and run the systemd unit."""
        for name, container in self.by_name.items():
            if container["State"]["Status"] != "created":
                container["State"]["Status"], container["RestartCount"] = "exited", 0
                if container["HostConfig"]["RestartPolicy"]["Name"] == "always":
                    self._start(name)
        if has_unit:
            self._run_unit()

    def _run_unit(self) -> None:
        self.by_name.pop(AGENT, None)
        self._create(AGENT, {**BODY, "Image": BOOT_TAG})
        self._start(AGENT)

    def _get(self, name: str) -> dict[str, Any]:
        if name not in self.by_name:
            raise NoSuchContainer(name)
        return self.by_name[name]

    def _create(self, name: str, body: dict[str, Any]) -> None:
        if name in self.by_name:
            raise NameTaken(name)
        config = deepcopy(body)
        self.by_name[name] = {
            "Image": self.tags.get(body["Image"], body["Image"]),
            "HostConfig": config.pop("HostConfig"),
            "Config": config,
            "State": {"Status": "created", "ExitCode": 0},
            "RestartCount": 0,
        }

    def _start(self, name: str) -> None:
        container = self._get(name)
        fault = self.faults.get(container["Image"], "")
        if "--dry-run" in container["Config"]["Cmd"]:
            container["State"] = {"Status": "exited", "ExitCode": 3 if fault == "dry-run" else 0}
        elif fault == "start":
            raise RuntimeFailure("exec format error")
        elif fault == "crash":
            container["State"], container["RestartCount"] = {"Status": "restarting", "ExitCode": 4}, 1
        else:
            container["State"]["Status"] = "running"

    async def send(self, request: EngineRequest) -> Any:
        match request.path.split("/")[1:]:
            case ["containers", "create"]:
                self._create(str(request.query["name"]), request.body)
            case ["containers", name, "update"]:
                self._get(name)["HostConfig"].update(request.body)
            case ["containers", name, "json"]:
                return deepcopy(self._get(name)) | {"Name": f"/{name}"}
            case ["images", *parts, "json"]:
                return {"Id": self.tags.get("/".join(parts), parts[0])}
        return {}

    async def start(self, name: str) -> None:
        self._start(name)

    async def stop(self, name: str, seconds: int) -> None:
        self._get(name)["State"]["Status"] = "exited"

    async def rename(self, name: str, new_name: str) -> None:
        if new_name in self.by_name:
            raise NameTaken(new_name)
        self.by_name[new_name] = self._get(name)
        del self.by_name[name]

    async def remove(self, name: str) -> None:
        self.by_name.pop(name, None)

    async def logs(self, name: str, lines: int) -> str:
        return f"log of {self._get(name)['Image']}"

    async def image_id(self, reference: str) -> str:
        return self.tags.get(reference, "")

    async def tag(self, image_id: str, name: str) -> None:
        self.tags[name] = image_id
