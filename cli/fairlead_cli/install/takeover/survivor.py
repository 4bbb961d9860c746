"""Reads what a surviving node has for a takeover, and decides whether that is enough."""

from __future__ import annotations

import base64
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial

from fairlead_cli.install import checks
from fairlead_cli.install.facts import Server
from fairlead_wire.images.build_tags import has_build_tag
from fairlead_wire.protocol.agent_files import decode_endpoints
from fairlead_wire.protocol.copies import CopyName, parse_copy_names
from fairlead_wire.protocol.endpoints import Endpoint
from fairlead_wire.protocol.facts import parse_version

_OTHER_SOURCES = "To restore a file or a backup in S3, add --from."


@dataclass(frozen=True)
class Survivor:
    """A node's newest backup, the versions of its controller images, and the addresses that its agent knows."""

    newest: CopyName | None = None
    versions: Sequence[str] = ()
    controllers: Sequence[Endpoint] = ()
    holders: Sequence[Endpoint] = ()

    @property
    def image(self) -> str:
        """The oldest controller image that can open the backup, or an empty string."""
        if self.newest is None:
            return ""
        current = [tag for tag in self.versions if not has_build_tag(tag)]  # an agent tags the build that it replaces
        usable = [tag for tag in current if parse_version(tag) >= parse_version(self.newest.version)]
        return f"fairlead/controller:{min(usable, key=parse_version)}" if usable else ""

    @property
    def web_port(self) -> str:
        """The lost controller's port for the dashboard, or an empty string."""
        return str(self.newest.web_port or "") if self.newest else ""

    def list_other_holders(self, server: Server) -> set[str]:
        """Return the addresses of the other nodes with a backup, except that of a lost controller that took over."""
        excluded = server.facts.addresses | {controller.host for controller in self.controllers}
        return {holder.host for holder in self.holders} - excluded


def inspect_survivor(server: Server) -> Survivor:
    """Read the backups, images and addresses of a server, which need not be a node."""
    if not server.facts.node_fleet or not server.facts.docker_version:
        return Survivor()
    output = server.host.read("print_takeover_facts", server.facts.node_fleet)
    values = dict(re.findall(r"^(\w+)=(.*)$", output, re.MULTILINE))
    newest = max(parse_copy_names(values["copies"].split()), default=None)
    versions = values["versions"].split()
    try:
        _, saved = decode_endpoints(base64.b64decode(values["endpoints"]))
    except ValueError:  # `fairlead-controller take-over` reads the same file, and refuses to run without it
        return Survivor(newest, versions)
    return Survivor(newest, versions, saved.listed, saved.holders)


def check_survivor(server: Server, survivor: Survivor) -> Iterator[checks.Failure]:
    """Check that a server can take over. A takeover never replaces the database of an active controller."""
    facts = server.facts
    fail = partial(checks.Failure, server)
    if failures := [*checks.check_docker_responds(server), *checks.check_controller(server)]:
        yield from failures
    elif (facts.has_database or facts.controller_state) and not facts.is_takeover_unfinished:
        fix = f"Select a surviving node with --host. {_OTHER_SOURCES}"
        yield fail("controller", f"The server already has a controller, or data in /var/lib/fairlead-controller. {fix}")
    elif not facts.node_id:
        yield fail("backup", f"The server is not a node. Select a surviving node with --host. {_OTHER_SOURCES}")
    elif survivor.newest is None:
        others = " or ".join(sorted(survivor.list_other_holders(server)))
        fix = f"Select the server with the address {others}." if others else _OTHER_SOURCES
        yield fail("backup", f"The node has no backup of the controller. {fix}")
    elif facts.agent_state != "running":
        yield fail("agent", "The node's agent is not running. Run `docker start fairlead-agent` on the server.")
    elif survivor.newest.web_port in facts.ports and not facts.controller_state:
        yield fail("controller", f"Another program uses the dashboard's port {survivor.web_port}. Stop that program.")
