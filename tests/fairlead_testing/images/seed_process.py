"""A stand-in for Docker that runs a seed's container as a process of the real registry program."""

from __future__ import annotations

import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from fairlead_agent.images.seed_container import CONFIG_FILE
from fairlead_agent.runtime.errors import build_api_failure
from fairlead_agent.runtime.user_port import EngineRequest


@dataclass
class SeedProcessEngine:
    """Implements `SeedEngine`. `directory` has the seed's volume and log. Mounts are emulated by replacing paths."""

    program: Path
    directory: Path
    body: dict[str, Any] | None = None
    process: subprocess.Popen[bytes] | None = None

    async def send(self, request: EngineRequest) -> Any:
        match request.method, request.path.rpartition("/")[2]:
            case "POST", "create":
                self.body = request.body
            case "POST", "start":
                self.start()
            case "DELETE", _ if "volumes" not in request.path:
                self.close()
                self.body = None
            case "GET", "json" if self.body is None:
                raise build_api_failure(404, "No such container: fairlead-seed")
        return {"Config": self.body, "State": {"Running": self.process is not None}}

    def start(self) -> None:
        assert self.body is not None
        files, volume = self.body["HostConfig"]["Mounts"]

        def resolve(text: str) -> str:
            text = text.replace(f"{files['Target']}/", f"{files['Source']}/")
            return text.replace(volume["Target"], str(self.directory / "volume"))

        self.directory.mkdir(exist_ok=True)
        config = self.directory / CONFIG_FILE
        config.write_text(resolve(Path(files["Source"], CONFIG_FILE).read_text()))
        environment = dict(resolve(entry).split("=", 1) for entry in self.body["Env"])
        with (self.directory / "log").open("ab") as log:
            self.process = subprocess.Popen([self.program, "serve", config], env=environment, stdout=log, stderr=log)

    def close(self) -> None:
        """Kill the process, if it is running."""
        if self.process is not None:
            self.process.kill()
            self.process.wait(10)
            self.process = None
