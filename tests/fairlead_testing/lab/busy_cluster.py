"""Puts load on a lab cluster while its control plane changes."""

from __future__ import annotations

import base64
import json
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Self

import yaml

from fairlead_testing.lab import busy_client
from fairlead_testing.lab.cluster import LabCluster

LoadResults = Mapping[str, Mapping[str, Mapping[str, Any]]]
"""Statistics by endpoint and workload, as `busy_client` prints them."""
PROXY = {"api-proxy": "https://127.0.0.1:7443"}
_CLIENT_SOURCE = Path(busy_client.__file__).read_text("utf-8")


class BusyClient:
    """Runs `busy_client` on a server against the given endpoints for `seconds`, or until the `with` block ends."""

    def __init__(self, servers: LabCluster, node: str, endpoints: Mapping[str, str], seconds: float) -> None:
        data = read_kubeconfig_credentials(servers.lab.kubeconfig) | {"servers": dict(endpoints), "seconds": seconds}
        args = ["docker", "exec", "-i", node, "docker", "exec", "-i", "fairlead-agent"]
        python = ["/opt/fairlead/bin/python", "-c", _CLIENT_SOURCE]
        self._process = subprocess.Popen([*args, *python], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        assert self._process.stdin is not None
        self._process.stdin.write(json.dumps(data) + "\n")
        self._process.stdin.flush()
        self._input, self._process.stdin = self._process.stdin, None  # otherwise `communicate` closes it

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *failure: object) -> None:
        """Stop the client by closing its input, because `docker exec` does not forward signals."""
        self._input.close()
        with self._process:
            try:
                self._process.wait(timeout=10)
            except subprocess.TimeoutExpired:
                self._process.kill()

    def wait_for_results(self) -> LoadResults:
        """Wait for the client to finish and return its statistics."""
        output, _ = self._process.communicate(timeout=120)
        parsed: LoadResults = json.loads(output)
        return parsed


def read_kubeconfig_credentials(path: Path) -> dict[str, str]:
    """Return the CA, client certificate and key of a kubeconfig as PEM."""
    parsed = yaml.safe_load(path.read_text("utf-8"))
    user, cluster = parsed["users"][0]["user"], parsed["clusters"][0]["cluster"]
    parts = {
        "authority": cluster["certificate-authority-data"],
        "certificate": user["client-certificate-data"],
        "key": user["client-key-data"],
    }
    return {name: base64.b64decode(text).decode() for name, text in parts.items()}
