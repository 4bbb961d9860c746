"""`fairlead docker start|stop|restart|rm|kill|wait`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated

import typer

from fairlead.api.v1 import docker_pb2
from fairlead_cli.connection.client import Client
from fairlead_cli.connection.node_selection import (
    AllNodes,
    ClusterName,
    NodeNames,
    NodeSelector,
    build_selector,
    resolve_single_node,
    to_node_resource,
)
from fairlead_cli.docker.batch import run_batch_change
from fairlead_cli.docker.command import MAX_INT32, docker_command
from fairlead_cli.docker.commands.attach import attach_to_container
from fairlead_cli.framework.options import BasicFormat, BasicOutputOption, create_command_app, run_with_client
from fairlead_wire.errors import Invalid
from fairlead_wire.protocol.docker_calls import FOREVER_SECONDS, RESPONSE_TIMEOUT_SECONDS

# A container can define its own stop timeout, and Docker waits that long.
DEFAULT_STOP_WAIT_SECONDS = 600.0

Containers = Annotated[list[str], typer.Argument(metavar="CONTAINER", help="Container names or IDs.")]
StopTimeout = Annotated[
    int | None,
    typer.Option(
        "--time",
        "--timeout",
        "-t",
        max=MAX_INT32,
        help="Seconds to wait before killing the container, or -1 to wait forever. Default: the container's stop "
        "timeout.",
    ),
]
AllowManaged = Annotated[
    bool,
    typer.Option(
        "--fairlead", "--force", help="Allow this action on containers managed by Fairlead. Requires the admin role."
    ),
]

start_app = create_command_app()
stop_app = create_command_app()
restart_app = create_command_app()
rm_app = create_command_app()
kill_app = create_command_app()
wait_app = create_command_app()


@docker_command(
    start_app, "fairlead docker start --node web-1 shop cache", "fairlead docker start -ai --node web-1 shell"
)
def start(
    context: typer.Context,
    containers: Containers,
    attach: Annotated[
        bool, typer.Option("--attach", "-a", help="Show the container's output and exit with its exit code.")
    ] = False,
    interactive: Annotated[
        bool, typer.Option("--interactive", "-i", help="Attach and send stdin to the container.")
    ] = False,
    node: NodeNames = None,
    cluster: ClusterName = "",
    all_nodes: AllNodes = False,
    output: BasicOutputOption = BasicFormat.TABLE,
) -> None:
    """Start stopped containers."""
    selector = build_selector(node, cluster, all_nodes)
    if attach or interactive:
        _start_attached(context, selector, containers, interactive)
        return

    async def start_container(client: Client, node: str, container: str) -> None:
        request = docker_pb2.StartContainerRequest(node=to_node_resource(node), container=container)
        await client.call(client.docker.StartContainer, request, RESPONSE_TIMEOUT_SECONDS)

    run_batch_change(context, selector, containers, start_container, output)


@docker_command(stop_app, "fairlead docker stop --node web-1 shop", "fairlead docker stop --all -t 30 shop cache")
def stop(
    context: typer.Context,
    containers: Containers,
    seconds: StopTimeout = None,
    allow_managed: AllowManaged = False,
    node: NodeNames = None,
    cluster: ClusterName = "",
    all_nodes: AllNodes = False,
    output: BasicOutputOption = BasicFormat.TABLE,
) -> None:
    """Stop running containers.

    Each container receives its stop signal (SIGTERM by default) and is killed if it does not exit within the timeout.
    """

    async def stop_container(client: Client, node: str, container: str) -> None:
        request = docker_pb2.StopContainerRequest(
            node=to_node_resource(node), container=container, seconds=_to_api_stop_timeout(seconds), force=allow_managed
        )
        await client.call(client.docker.StopContainer, request, _compute_call_timeout(seconds))

    run_batch_change(context, build_selector(node, cluster, all_nodes), containers, stop_container, output)


@docker_command(restart_app, "fairlead docker restart --node web-1 shop", "fairlead docker restart --all -t 5 shop")
def restart(
    context: typer.Context,
    containers: Containers,
    seconds: StopTimeout = None,
    allow_managed: AllowManaged = False,
    node: NodeNames = None,
    cluster: ClusterName = "",
    all_nodes: AllNodes = False,
    output: BasicOutputOption = BasicFormat.TABLE,
) -> None:
    """Restart containers."""

    async def restart_container(client: Client, node: str, container: str) -> None:
        request = docker_pb2.RestartContainerRequest(
            node=to_node_resource(node), container=container, seconds=_to_api_stop_timeout(seconds), force=allow_managed
        )
        await client.call(client.docker.RestartContainer, request, _compute_call_timeout(seconds))

    run_batch_change(context, build_selector(node, cluster, all_nodes), containers, restart_container, output)


@docker_command(rm_app, "fairlead docker rm --node web-1 shop", "fairlead docker rm -fv --cluster main shop cache")
def rm(
    context: typer.Context,
    containers: Containers,
    kill: Annotated[
        bool, typer.Option("-f", "--kill", help="Also remove containers that are running, by killing them first.")
    ] = False,
    force: Annotated[bool, typer.Option("--force", help="Same as -f.")] = False,
    volumes: Annotated[
        bool, typer.Option("--volumes", "-v", help="Also remove the containers' anonymous volumes.")
    ] = False,
    allow_managed: Annotated[
        bool, typer.Option("--fairlead", help="Allow removing containers managed by Fairlead. Requires the admin role.")
    ] = False,
    node: NodeNames = None,
    cluster: ClusterName = "",
    all_nodes: AllNodes = False,
    output: BasicOutputOption = BasicFormat.TABLE,
) -> None:
    """Remove containers.

    With -f, containers that do not exist are ignored.
    """
    # Passing both flags selects Fairlead's own containers, because --force used to be the flag for that.
    allow_managed = allow_managed or (kill and force)

    async def remove_container(client: Client, node: str, container: str) -> None:
        request = docker_pb2.RemoveContainerRequest(
            node=to_node_resource(node), container=container, kill=kill or force, volumes=volumes, force=allow_managed
        )
        await client.call(client.docker.RemoveContainer, request, RESPONSE_TIMEOUT_SECONDS)

    run_batch_change(
        context,
        build_selector(node, cluster, all_nodes),
        containers,
        remove_container,
        output,
        ignore_missing=kill or force,
    )


@docker_command(kill_app, "fairlead docker kill --node web-1 shop", "fairlead docker kill -s HUP --node web-1 proxy")
def kill(
    context: typer.Context,
    containers: Containers,
    signal: Annotated[
        str, typer.Option("--signal", "-s", metavar="SIGNAL", help="Signal name or number, such as HUP or 15.")
    ] = "KILL",
    allow_managed: AllowManaged = False,
    node: NodeNames = None,
    cluster: ClusterName = "",
    all_nodes: AllNodes = False,
    output: BasicOutputOption = BasicFormat.TABLE,
) -> None:
    """Send a signal to running containers."""

    async def kill_container(client: Client, node: str, container: str) -> None:
        request = docker_pb2.KillContainerRequest(
            node=to_node_resource(node), container=container, signal=signal, force=allow_managed
        )
        await client.call(client.docker.KillContainer, request, RESPONSE_TIMEOUT_SECONDS)

    run_batch_change(context, build_selector(node, cluster, all_nodes), containers, kill_container, output)


@docker_command(wait_app, "fairlead docker wait --node web-1 job")
def wait(
    context: typer.Context,
    containers: Containers,
    node: NodeNames = None,
    cluster: ClusterName = "",
    all_nodes: AllNodes = False,
    output: BasicOutputOption = BasicFormat.TABLE,
) -> None:
    """Wait for containers to exit and print their exit codes."""

    async def wait_for_container(client: Client, node: str, container: str) -> str:
        request = docker_pb2.WaitContainerRequest(node=to_node_resource(node), container=container)
        response = await client.call(client.docker.WaitContainer, request, FOREVER_SECONDS)
        return str(response.exit_code)

    run_batch_change(context, build_selector(node, cluster, all_nodes), containers, wait_for_container, output)


def _to_api_stop_timeout(seconds: int | None) -> int:
    """Convert a --time value to the API's value, in which a negative number means the container's own timeout."""
    if seconds is None:
        return -1
    return seconds if seconds >= 0 else FOREVER_SECONDS


def _compute_call_timeout(seconds: int | None) -> float:
    """Return the RPC timeout in seconds for a stop or restart with this --time value."""
    return (DEFAULT_STOP_WAIT_SECONDS if seconds is None else _to_api_stop_timeout(seconds)) + RESPONSE_TIMEOUT_SECONDS


def _start_attached(
    context: typer.Context, selector: NodeSelector, containers: Sequence[str], interactive: bool
) -> None:
    """Start one container, attach to it and exit with its exit code."""
    if len(containers) > 1:
        raise Invalid(
            "Cannot start and attach to more than one container.", "Omit -a and -i, or specify one container."
        )

    async def start_and_attach(client: Client) -> int:
        node = await resolve_single_node(client, selector)
        return await attach_to_container(client, node, containers[0], start=True, stdin=interactive)

    raise typer.Exit(run_with_client(context, start_and_attach))
