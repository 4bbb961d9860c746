"""The subcommand table of `fairlead docker`."""

from __future__ import annotations

import typer

from fairlead_cli.docker.unsupported_commands import add_unsupported_hints
from fairlead_cli.framework.lazy import LazyCommand, create_lazy_group
from fairlead_cli.framework.options import format_examples

# Each target is a Typer with exactly one command. A module with several commands names them VERB_app.
COMMANDS = {
    "ps": LazyCommand("fairlead_cli.docker.commands.ps:app", "List containers."),
    "images": LazyCommand("fairlead_cli.docker.commands.images:app", "List images."),
    "inspect": LazyCommand("fairlead_cli.docker.commands.inspect:app", "Show details of containers or images as JSON."),
    "history": LazyCommand("fairlead_cli.docker.commands.history:app", "Show the layers of an image."),
    "logs": LazyCommand("fairlead_cli.docker.commands.logs:app", "Show the logs of a container."),
    "stats": LazyCommand("fairlead_cli.docker.commands.stats:app", "Show the resource usage of containers."),
    "events": LazyCommand("fairlead_cli.docker.commands.events:app", "Stream Docker events from nodes."),
    "run": LazyCommand("fairlead_cli.docker.commands.run:app", "Create and start a container from an image."),
    "create": LazyCommand("fairlead_cli.docker.commands.run:create_app", "Create a container without starting it."),
    "exec": LazyCommand("fairlead_cli.docker.commands.exec:app", "Run a command in a running container."),
    "attach": LazyCommand("fairlead_cli.docker.commands.attach:app", "Attach this terminal to a running container."),
    "start": LazyCommand("fairlead_cli.docker.commands.lifecycle:start_app", "Start stopped containers."),
    "stop": LazyCommand("fairlead_cli.docker.commands.lifecycle:stop_app", "Stop running containers."),
    "restart": LazyCommand("fairlead_cli.docker.commands.lifecycle:restart_app", "Restart containers."),
    "rm": LazyCommand("fairlead_cli.docker.commands.lifecycle:rm_app", "Remove containers."),
    "kill": LazyCommand("fairlead_cli.docker.commands.lifecycle:kill_app", "Send a signal to running containers."),
    "wait": LazyCommand(
        "fairlead_cli.docker.commands.lifecycle:wait_app", "Wait for containers to exit and print their exit codes."
    ),
    "top": LazyCommand("fairlead_cli.docker.commands.top:app", "List the processes running in a container."),
    "port": LazyCommand("fairlead_cli.docker.commands.port:app", "List the published ports of a container."),
    "cp": LazyCommand("fairlead_cli.docker.commands.cp:app", "Copy files between a container and this machine."),
    "commit": LazyCommand("fairlead_cli.docker.commands.commit:commit_app", "Create an image from a container."),
    "tag": LazyCommand("fairlead_cli.docker.commands.commit:tag_app", "Add a tag to an image."),
    "pull": LazyCommand("fairlead_cli.docker.commands.pull:app", "Pull an image from a registry."),
    "build": LazyCommand("fairlead_cli.docker.commands.build:app", "Build an image from a Dockerfile."),
    "rmi": LazyCommand("fairlead_cli.docker.commands.rmi:app", "Remove images."),
    "version": LazyCommand(
        "fairlead_cli.docker.commands.version:app", "Show the client version and each node's Docker version."
    ),
    "container": LazyCommand(
        "fairlead_cli.docker.management_commands:container_app", "Manage containers (ls, rm, run and more)."
    ),
    "image": LazyCommand("fairlead_cli.docker.management_commands:image_app", "Manage images (ls, rm, pull and more)."),
}

app = typer.Typer(
    name="docker",
    cls=add_unsupported_hints(create_lazy_group(COMMANDS)),
    no_args_is_help=True,
    rich_markup_mode=None,
    add_completion=False,
)


@app.callback(
    epilog=format_examples(
        "fairlead docker ps -a --node web-1",
        "fairlead docker logs -f --tail 100 --node web-1 shop",
        "fairlead docker images --cluster main",
        "fairlead docker stop --all shop",
    )
)
def docker() -> None:
    """Run Docker commands on nodes.

    Flags and output match the Docker CLI. Select nodes with --node NAME (repeatable), --cluster NAME or --all. If the
    fleet has only one node, that node is the default.
    """
