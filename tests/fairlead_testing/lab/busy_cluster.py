"""Puts load on a lab cluster while its control plane changes, and queries etcd's membership."""

from __future__ import annotations

import base64
import json
import subprocess
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Self

import yaml

from fairlead_cli.bringup.processes import CommandResult
from fairlead_cli.bringup.wait import wait_until
from fairlead_cli.lab.spec import prepare_spec
from fairlead_testing.lab import busy_client
from fairlead_testing.lab.bare_servers import APPLY_TIMEOUT_SECONDS, BareServers

LoadResults = Mapping[str, Mapping[str, Mapping[str, Any]]]
"""Statistics by endpoint and workload, as `busy_client` prints them."""
PROXY = {"api-proxy": "https://127.0.0.1:7443"}
_CLIENT_SOURCE = Path(busy_client.__file__).read_text("utf-8")
_ETCDCTL = """docker exec -u 0:0 fairlead-etcd /usr/local/bin/etcdctl --endpoints=https://127.0.0.1:2379 \
--cacert=/etc/kubernetes/pki/authorities/etcd-ca.crt --cert=/etc/kubernetes/pki/etcd/healthcheck-client.crt \
--key=/etc/kubernetes/pki/etcd/healthcheck-client.key -w json"""


class BusyClient:
    """Runs `busy_client` on a server against the given endpoints for `seconds`, or until the `with` block ends."""

    def __init__(self, servers: BareServers, node: str, endpoints: Mapping[str, str], seconds: float) -> None:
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


def try_apply_control_plane(servers: BareServers, control_planes: str) -> CommandResult:
    """Apply the lab's spec with another `controlPlane` value and return the command's result."""
    path = prepare_spec(servers.lab)
    text = path.read_text("utf-8")
    line = next(line for line in text.splitlines() if line.strip().startswith("controlPlane:"))
    path.with_name("changed.yaml").write_text(text.replace(line, f"  controlPlane: {control_planes}"), "utf-8")
    return servers.fairlead("apply", "-f", str(path.with_name("changed.yaml")), timeout=APPLY_TIMEOUT_SECONDS)


def apply_control_plane(servers: BareServers, control_planes: str) -> None:
    """Apply the lab's spec with another `controlPlane` value, assert success and refresh the kubeconfig."""
    result = try_apply_control_plane(servers, control_planes)
    assert result.ok, result.output + result.errors
    result = servers.fairlead("kubeconfig", servers.lab.name, "--out", str(servers.lab.kubeconfig))
    assert result.ok, result.errors


def list_voting_members(servers: BareServers, node: str) -> list[str]:
    """Return the names of etcd's voting members, as reported on one server."""
    data = json.loads(servers.shell(node, f"{_ETCDCTL} member list"))["members"]
    return sorted(member["name"] for member in data if not member.get("isLearner"))


def find_etcd_leader(servers: BareServers, nodes: Sequence[str]) -> str:
    """Return the node whose etcd member is the leader, waiting for an election if necessary."""

    def is_leader(node: str) -> bool:
        data = json.loads(servers.shell(node, f"{_ETCDCTL} endpoint status"))[0]["Status"]
        return bool(data["header"]["member_id"] == data.get("leader"))

    return wait_until(
        lambda: next(filter(is_leader, nodes), ""), description="etcd has a leader", timeout=30, advice=lambda: ""
    )


def wait_until_ready(servers: BareServers, seconds: float = 180) -> None:
    """Wait until `fairlead status` reports the cluster as ready."""
    end = time.monotonic() + seconds
    while (state := servers.json("status")["clusters"][0])["state"] != "ready":
        assert time.monotonic() < end, state["concerns"]
        time.sleep(1)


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
