"""Docker commands that Fairlead does not support, and their alternatives."""

from __future__ import annotations

from typing import Any

from typer.core import TyperGroup

from fairlead_wire.errors import Refused

# The hint never repeats the user's arguments, so that a pasted command cannot remove more than they expect.
_NODE_HINT = "Run `docker {}` directly on the node."
_REGISTRY_HINT = "Run `fairlead images push` to upload an image to the fleet's registry, where nodes can pull it."
_KUBERNETES_HINT = "Use Kubernetes instead: run `fairlead kubeconfig CLUSTER --merge`, then use kubectl."
UNSUPPORTED_COMMANDS = {
    **dict.fromkeys(("diff", "info", "pause", "rename", "save", "unpause", "update"), _NODE_HINT),
    **dict.fromkeys(
        ("builder", "checkpoint", "manifest", "network", "plugin", "system", "trust", "volume"), _NODE_HINT
    ),
    **dict.fromkeys(("config", "secret", "service", "stack"), _KUBERNETES_HINT),
    **dict.fromkeys(("load", "push"), _REGISTRY_HINT),
    **dict.fromkeys(
        ("login", "logout"),
        "Registry credentials apply to the whole fleet. Run `fairlead images registry --help` to see how to manage "
        "them.",
    ),
    "buildx": "Use `fairlead docker build`, or build the image elsewhere and push it to a registry that the nodes can "
    "reach.",
    "context": "Use `--node` to select a node, and `fairlead user context` to select a controller.",
    "node": "Run `fairlead node ls` to list nodes.",
    "swarm": "Run `fairlead apply -f cluster.yaml` to create a Kubernetes cluster instead.",
    "compose": "Define the workloads as Kubernetes manifests, or start each container with `fairlead docker run`.",
    "export": "Run `fairlead docker cp CONTAINER:/ -` to write the container's files to stdout as a tar archive.",
    "import": "Run `fairlead docker build` with a Dockerfile that extracts the archive with `ADD`.",
    "prune": "List stopped containers with `fairlead docker ps -a -f status=exited` and dangling images with "
    "`fairlead docker images -f dangling=true`. Remove them with `fairlead docker rm` and `fairlead docker "
    "rmi`.",
    "search": "Search on the registry's website instead.",
}


def add_unsupported_hints(group: type[TyperGroup]) -> type[TyperGroup]:
    """Return a subclass of a command group that raises Refused with an alternative for unsupported Docker commands."""

    class HintingGroup(group):  # type: ignore[misc,valid-type]
        """A command group that suggests alternatives for unsupported Docker commands."""

        def resolve_command(self, ctx: Any, args: list[str]) -> Any:
            if args and args[0] in UNSUPPORTED_COMMANDS and args[0] not in self.commands:
                name = " ".join([*ctx.command_path.split()[2:], args[0]])
                raise Refused(f"`fairlead docker {name}` is not supported.", UNSUPPORTED_COMMANDS[args[0]].format(name))
            return super().resolve_command(ctx, args)

    return HintingGroup
