"""`fairlead docker run` and `create`: create a container, and run it detached or attached."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Annotated, Any

import typer

from fairlead_cli.connection.node_selection import AllNodes, ClusterName, NodeNames, build_selector
from fairlead_cli.docker.arguments import copy_options, passthrough_command, read_option_files, with_host_options
from fairlead_cli.docker.command import EXIT_NOT_STARTED
from fairlead_cli.docker.commands.attach import check_terminal
from fairlead_cli.docker.commands.run_container import PullPolicy, RunSettings, run_attached, run_detached
from fairlead_cli.docker.container_spec import (
    build_container_spec,
    build_environment,
    normalize_capabilities,
    parse_labels,
    parse_memory_size,
)
from fairlead_cli.docker.host_options import build_create_body, parse_extra_hosts, reject_unsupported_options
from fairlead_cli.framework.options import BasicFormat, BasicOutputOption, create_command_app, run_with_client
from fairlead_cli.render.errors import print_error
from fairlead_wire.errors import FairleadError

StringList = list[str] | None

app = create_command_app()
create_app = create_command_app()


@passthrough_command(
    app,
    "fairlead docker run -it --rm --node web-1 debian sh",
    "fairlead docker run -d --name shop -p 80:8080 -v data:/data --restart always --node web-1 shop:1",
    "fairlead docker run -d --name cache --cluster main redis:8 --maxmemory 64mb",
)
@with_host_options
def run_container(
    context: typer.Context,
    image: Annotated[
        str, typer.Argument(metavar="IMAGE", help="Container image. Pulled if the node does not have it.")
    ],
    command: Annotated[StringList, typer.Argument(metavar="COMMAND", help="Command to run, and its arguments.")] = None,
    detach: Annotated[
        bool, typer.Option("--detach", "-d", help="Run in the background and print the container ID.")
    ] = False,
    interactive: Annotated[bool, typer.Option("--interactive", "-i", help="Send stdin to the container.")] = False,
    terminal: Annotated[bool, typer.Option("--tty", "-t", help="Allocate a terminal (TTY).")] = False,
    remove: Annotated[bool, typer.Option("--rm", help="Remove the container when it exits.")] = False,
    name: Annotated[str, typer.Option("--name", metavar="NAME", help="Name for the container.")] = "",
    env: Annotated[
        StringList,
        typer.Option(
            "--env",
            "-e",
            metavar="NAME[=VALUE]",
            help="Set an environment variable. NAME alone uses the value from your environment. Repeatable.",
        ),
    ] = None,
    env_file: Annotated[
        list[Path] | None,
        typer.Option("--env-file", metavar="FILE", help="Read environment variables from a file. Repeatable."),
    ] = None,
    volume: Annotated[
        StringList,
        typer.Option(
            "--volume",
            "-v",
            metavar="SOURCE:TARGET[:ro]",
            help="Mount a volume or a host path into the container. A host path must be an absolute path on the "
            "node. Repeatable.",
        ),
    ] = None,
    publish: Annotated[
        StringList,
        typer.Option(
            "--publish",
            "-p",
            metavar="[ADDRESS:][PORT:]PORT",
            help="Publish a container port on the node, such as 80:8080 (node:container). Repeatable.",
        ),
    ] = None,
    publish_all: Annotated[
        bool, typer.Option("--publish-all", "-P", help="Publish every exposed port on a random port of the node.")
    ] = False,
    network: Annotated[
        str,
        typer.Option(
            "--network",
            "--net",
            metavar="NAME",
            help="Network to join: bridge, host, none, container:NAME or a network name.",
        ),
    ] = "",
    restart: Annotated[
        str,
        typer.Option(
            "--restart",
            metavar="WHEN",
            help="Restart policy: no, always, unless-stopped or on-failure[:COUNT]. Default: no.",
        ),
    ] = "",
    entrypoint: Annotated[
        str | None, typer.Option("--entrypoint", metavar="PROGRAM", help="Override the image's ENTRYPOINT.")
    ] = None,
    label: Annotated[
        StringList, typer.Option("--label", "-l", metavar="KEY=VALUE", help="Add a label to the container. Repeatable.")
    ] = None,
    workdir: Annotated[
        str, typer.Option("--workdir", "-w", metavar="PATH", help="Working directory in the container.")
    ] = "",
    user: Annotated[
        str, typer.Option("--user", "-u", metavar="USER[:GROUP]", help="Run as this user and group (name or ID).")
    ] = "",
    hostname: Annotated[str, typer.Option("--hostname", "-h", metavar="NAME", help="Hostname of the container.")] = "",
    privileged: Annotated[
        bool,
        typer.Option(
            "--privileged", help="Run in privileged mode, with all capabilities and access to the node's devices."
        ),
    ] = False,
    memory: Annotated[
        str, typer.Option("--memory", "-m", metavar="SIZE", help="Memory limit, such as 512m or 2g. Default: no limit.")
    ] = "",
    cpus: Annotated[
        float, typer.Option("--cpus", metavar="CORES", help="CPU limit in cores, such as 1.5. 0 means no limit.")
    ] = 0.0,
    cap_add: Annotated[
        StringList, typer.Option("--cap-add", metavar="CAPABILITY", help="Add a Linux capability. Repeatable.")
    ] = None,
    cap_drop: Annotated[
        StringList, typer.Option("--cap-drop", metavar="CAPABILITY", help="Drop a Linux capability. Repeatable.")
    ] = None,
    read_only: Annotated[
        bool, typer.Option("--read-only", help="Make the container's root filesystem read-only.")
    ] = False,
    stop_signal: Annotated[
        str,
        typer.Option(
            "--stop-signal",
            metavar="SIGNAL",
            help="Signal that stops the container. Default: the image's STOPSIGNAL, or SIGTERM.",
        ),
    ] = "",
    add_host: Annotated[
        StringList,
        typer.Option(
            "--add-host", metavar="HOST=ADDRESS", help="Add an entry to the container's /etc/hosts. Repeatable."
        ),
    ] = None,
    init: Annotated[
        bool, typer.Option("--init", help="Run an init process as PID 1 to forward signals and reap zombie processes.")
    ] = False,
    pid: Annotated[str, typer.Option("--pid", metavar="host", help="Share the node's PID namespace.")] = "",
    pull: Annotated[PullPolicy, typer.Option("--pull", help="When to pull the image.")] = PullPolicy.MISSING,
    label_file: Annotated[
        list[Path] | None, typer.Option("--label-file", metavar="FILE", help="Read labels from a file. Repeatable.")
    ] = None,
    quiet: Annotated[bool, typer.Option("--quiet", "-q", help="Hide image pull progress.")] = False,
    node: NodeNames = None,
    cluster: ClusterName = "",
    all_nodes: AllNodes = False,
    output: BasicOutputOption = BasicFormat.TABLE,
    **extra_options: Any,
) -> None:
    """Create and start a container from an image.

    All arguments after IMAGE form the container's command. Running on multiple nodes requires -d.

    With -t, Ctrl-C is sent to the command. Without -t, Ctrl-C stops the container. Press Ctrl-P Ctrl-Q to detach and
    leave the container running.

    Exits with the command's exit code, or with 125 if the container cannot be created or started, 126 if the command
    cannot be executed, and 127 if the command is not found.
    """
    with _exit_125_on_error():
        reject_unsupported_options(extra_options)
        check_terminal(terminal, interactive and not detach)
        spec = build_container_spec(
            image=image,
            name=name,
            command=command or (),
            entrypoint=[entrypoint] if entrypoint else (),
            entrypoint_set=entrypoint is not None,
            environment=build_environment(env or (), read_option_files(env_file or ()), os.environ),
            volumes=volume or (),
            ports=publish or (),
            publish_all=publish_all,
            network=network,
            restart=restart,
            labels=parse_labels(label or (), read_option_files(label_file or ())),
            working_directory=workdir,
            user=user,
            hostname=hostname,
            terminal=terminal,
            stdin=interactive,
            remove=remove,
            privileged=privileged,
            memory=parse_memory_size(memory),
            cpus=cpus,
            cap_add=normalize_capabilities(cap_add or ()),
            cap_drop=normalize_capabilities(cap_drop or ()),
            read_only=read_only,
            stop_signal=stop_signal,
            extra_hosts=parse_extra_hosts(add_host or ()),
            init=init,
            pid=pid,
            detached=detach,
        )
        starts = bool(extra_options.get("starts", True))
        options = build_create_body(extra_options, network)
        settings = RunSettings(spec, pull, build_selector(node, cluster, all_nodes), output, options, quiet, starts)
        code = run_with_client(
            context,
            lambda client: run_detached(client, settings) if detach or not starts else run_attached(client, settings),
        )
    raise typer.Exit(code)


@passthrough_command(
    create_app,
    "fairlead docker create --name shop -p 80:8080 --node web-1 shop:1",
)
@copy_options(run_container, "detach")
def create_container(context: typer.Context, **options: Any) -> None:
    """Create a container without starting it.

    Prints the container ID.
    """
    run_container(context, **options, starts=False)


@contextmanager
def _exit_125_on_error() -> Iterator[None]:
    """Print a FairleadError and exit with 125, Docker's code for a command that never started."""
    try:
        yield
    except FairleadError as error:
        print_error(error)
        raise typer.Exit(EXIT_NOT_STARTED) from None
