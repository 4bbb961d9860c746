"""Installs the agent on a lab server in the way that the documentation describes for a real server."""

from __future__ import annotations

import re
import time
from collections.abc import Set
from threading import Lock

from fairlead_cli.bringup.processes import StepError
from fairlead_cli.bringup.wait import STALL_TIMEOUT_SECONDS, wait_until
from fairlead_cli.lab.host import docker
from fairlead_cli.lab.names import Lab

AGENT_CONTAINER = "fairlead-agent"
RUN_PREFIX = "docker run "
WRITE_POLICY_COMMAND = 'mkdir -p /var/lib/fairlead && echo \'{"docker": "full"}\' > /var/lib/fairlead/policy.json'
"""Allows users to run all Docker commands on a lab server. The default policy allows only read-only commands."""


def is_installed(lab: Lab, node: str, image_ids: Set[str]) -> bool:
    """Return whether a server's agent runs one of the given images and is connected to the controller."""
    return node in list_connected_nodes(lab) and is_agent_running(node, image_ids)


def is_agent_running(node: str, image_ids: Set[str]) -> bool:
    """Return whether the agent's container is running on a server with one of the given images."""
    template = "{{.State.Running}} {{.Image}}"
    result = docker.run_on_node(node, f"docker inspect --format '{template}' {AGENT_CONTAINER}", timeout=15)
    running, _, image = result.output.strip().partition(" ")
    return result.ok and running == "true" and image in image_ids


def list_connected_nodes(lab: Lab) -> set[str]:
    """Return the names of the nodes whose agents are connected to the controller."""
    return {get_node_name(node) for node in list_nodes(lab) if is_connected(node)}


def list_enrolled_nodes(lab: Lab) -> set[str]:
    """Return the names of all nodes that are enrolled in the fleet."""
    return {get_node_name(node) for node in list_nodes(lab)}


def list_nodes(lab: Lab) -> list[dict[str, str]]:
    """Return the fleet's nodes, or an empty list if the controller does not respond."""
    return NODE_LISTER.fetch(lab)


class SharedNodeLister:
    """Shares one request for the node list among threads that need it at the same time, such as the servers' steps."""

    def __init__(self) -> None:
        self._lock = Lock()
        self._request_time = -1.0
        self._nodes: list[dict[str, str]] = []

    def fetch(self, lab: Lab) -> list[dict[str, str]]:
        """Return the nodes from a request that started no earlier than this call."""
        call_time = time.monotonic()
        with self._lock:
            if self._request_time < call_time:
                # takes half a second to import, so let the servers start first
                from fairlead_cli.lab.controller import api

                self._request_time = time.monotonic()
                self._nodes = api.fetch_nodes(lab)
            return self._nodes


NODE_LISTER = SharedNodeLister()


def get_node_name(node: dict[str, str]) -> str:
    """Return a node's name without the `nodes/` prefix."""
    return node["name"].rpartition("/")[2]


def is_connected(node: dict[str, str]) -> bool:
    """Return whether a node's agent currently has a session with the controller."""
    return node["state"] == "reachable"


def start_agent(lab: Lab, node: str, image: str, image_ids: Set[str]) -> None:
    """Write the node policy on a server and run the join command from `fairlead node token create`.

    An agent with a different image is replaced. That needs no token, because the node is already enrolled.
    """
    if is_agent_running(node, image_ids):
        return
    preparation = f"docker rm --force {AGENT_CONTAINER} >/dev/null 2>&1 || true\n{WRITE_POLICY_COMMAND}\n"
    saved_command = lab.directory / "servers" / f"{node}.agent"
    if saved_command.exists() and node in list_enrolled_nodes(lab):
        run_script(node, preparation + replace_agent_image(saved_command.read_text(encoding="utf-8"), image))
        return
    from fairlead_cli.lab.controller import api

    join_command = replace_agent_image(api.create_join_command(lab, lab.get_node_labels(node)), image)
    run_script(node, preparation + join_command)
    saved_command.write_text(strip_token(join_command), encoding="utf-8")


def replace_agent_image(command: str, image: str) -> str:
    """Return a join command that runs `image`.

    The tags differ if the lab's bundle or a saved command is from another version of Fairlead than the controller.
    """
    return re.sub(r"\S+(?= run --controller )", image, command)


def strip_token(command: str) -> str:
    """Return the part of the join command that starts the agent, without the part that writes the token to a file."""
    return command[command.index(RUN_PREFIX) :]


def run_script(node: str, script: str) -> None:
    """Run a shell script on a server through standard input, which keeps a token out of the process's arguments."""
    result = docker.try_run("exec", "-i", node, "sh", "-e", timeout=STALL_TIMEOUT_SECONDS, stdin=script)
    if not result.ok:
        raise StepError(
            f"failed to start the agent on {node}: {result.last_message}", f"Run `docker logs {node}` for details"
        )


def ensure_agent(lab: Lab, node: str, image: str, image_ids: Set[str]) -> str:
    """Start the agent on a server if needed, and wait until it is connected to the controller."""
    start_agent(lab, node, image, image_ids)
    wait_until(
        lambda: node in list_connected_nodes(lab),
        description=f"the agent on {node} connects to the controller",
        timeout=STALL_TIMEOUT_SECONDS,
        advice=lambda: (
            f"Check that this machine's firewall allows incoming traffic on {lab.bridge}. "
            f"Last lines of the agent's log:\n{read_agent_log(node)}"
        ),
        period=0.1,
    )
    return "installed and connected"


def read_agent_log(node: str) -> str:
    """Return the last lines of an agent's log."""
    result = docker.run_on_node(node, f"docker logs --tail 8 {AGENT_CONTAINER} 2>&1", timeout=15)
    return result.output.strip() or result.last_message
