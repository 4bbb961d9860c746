"""Runs a `fairlead-controller` command on the controller's server, with files from and to the workstation."""

from __future__ import annotations

import base64
import tarfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import IO

from fairlead_cli import contexts
from fairlead_cli.bringup.steps import ReportStatus
from fairlead_cli.install import checks
from fairlead_cli.install.access import FleetAccess, wait_for_controller
from fairlead_cli.install.connections import check_controller_access
from fairlead_cli.install.facts import inspect_servers
from fairlead_cli.install.hosts import Host
from fairlead_cli.install.image_needs import add_other_release_steps
from fairlead_cli.install.images import ImageSupply
from fairlead_cli.install.nodes import add_docker_step
from fairlead_cli.install.plans import Plan
from fairlead_cli.lookup import list_nodes
from fairlead_wire.errors import Exists, FairleadError, Missing
from fairlead_wire.images.platforms import normalize_platform
from fairlead_wire.util.atomic_files import write_private

DATA_DIRECTORY = "/var/lib/fairlead-controller/"
_INPUTS = {"--from": "backup", "--key-file": "seal.key", "--s3-credentials-file": "credentials", "--s3-ca-file": "ca"}
_OUTPUTS = ("--out", "--context-file")


@dataclass(frozen=True)
class ControllerCommand:
    """The arguments with the server's paths. `inputs` and `output` are the files on the workstation."""

    arguments: Sequence[str]
    inputs: Mapping[str, Path]
    output: Path | None

    @property
    def stops_controller(self) -> bool:
        """Whether the controller must not run during the command."""
        return self.arguments[0] in ("restore", "set-address")

    def write_inputs(self, stream: IO[bytes]) -> None:
        """Write the input files as a tar archive. Its last member shows that the archive is complete."""
        with tarfile.open(fileobj=stream, mode="w|", dereference=True) as tar:
            for name, path in self.inputs.items():
                tar.add(path, name)
            tar.addfile(tarfile.TarInfo("complete"))


def parse_command(words: Sequence[str]) -> ControllerCommand:
    """Replace the workstation's files in a command. A URL, or a path in the data directory, is left unchanged."""
    arguments = list(words)
    inputs, output = {}, None
    for position, (option, value) in enumerate(pairwise(tuple(arguments)), 1):
        if value.lower().startswith((DATA_DIRECTORY, "s3://")):
            continue
        if option in _OUTPUTS:
            output, arguments[position] = Path(value), "/transfer/out"
            if output.exists():
                raise Exists(f"{output} already exists.", f"Choose another file with {option}.")
        elif name := _INPUTS.get(option):
            if not Path(value).is_file():
                raise Missing(
                    f"{value} is not a file on this machine.",
                    f"For a file on the server, use a path in {DATA_DIRECTORY}.",
                )
            # The controller needs its key at every start, so the key moves to the data directory.
            inputs[name], arguments[position] = (
                Path(value),
                (DATA_DIRECTORY if name == "seal.key" else "/transfer/") + name,
            )
    return ControllerCommand(arguments, inputs, output)


def plan_command(command: ControllerCommand, images: ImageSupply, access: FleetAccess) -> Plan:
    """Plan a command. A restore on a new server also installs Docker, the controller and the images."""
    server, plan = images.server, Plan()
    host, is_new, verb = server.host, not server.facts.controller_state, command.arguments[0]
    is_restore = verb == "restore"
    title = f"fairlead-controller {verb}"
    run_command = partial(_run_command, plan, command, images)
    if server.facts.rollback_error and is_restore:
        change = "replace the database with the backup, and complete the rollback to the old controller"
        plan.add(title, run_command, on=host.name, change=change)
        return plan
    failures = [*checks.check_controller(server), *checks.check_system(server, images.platforms)]
    if server.facts.has_controller_updater:
        checks.require_no_failures(failures)  # the controller's container is missing only temporarily
    if is_new and not is_restore:
        failures.append(
            checks.Failure(server, "controller", "The server has no controller. Select its server with --host.")
        )
    elif is_new and not images.bundle:
        failures += checks.check_build(server)
    if is_new and not failures:
        failures += check_controller_access(server)
    checks.require_no_failures(failures, access.skipped_checks)

    def import_images(report: ReportStatus) -> str:
        access.connect(server, host.read("read_fleet", images.controller_image))
        contexts.use(name := access.save_context())
        plan.notes.append(
            f"Imported the images of {images.release}, and switched to context {name}. "
            "If a cluster lost all servers, run `fairlead cluster rebuild`."
        )
        platforms = {normalize_platform(node.architecture) for node in access.run(list_nodes)} - {"", *images.platforms}
        if missing := sorted(platforms):
            plan.notes.append(f"The fleet also needs images for {', '.join(missing)}. Run `fairlead bundle import`.")
        return images.import_into_fleet(access, report)

    if is_new:
        images.verify()
        plan.add(
            "Images",
            partial(_provide_controller, images),
            add_docker_step(plan, server),
            on=host.name,
            change=images.describe(),
        )
    effect = "replace its database with the backup" if verb == "restore" else "change its address"
    change = f"stop the controller if it runs, {effect}, and start it" if command.stops_controller else ""
    plan.add(title, run_command, *plan.titles, on=host.name, change=change)
    is_resumed = server.facts.has_build or (server.facts.is_import_unfinished and images.bundle is not None)
    if is_restore and (is_new or is_resumed or images.has_fixed_bundle):
        change = "import the images, and make this controller the CLI's current context"
        plan.add("Fleet registry", import_images, *plan.titles, on=host.name, change=change)
        add_other_release_steps(plan, images, access, {})
        if not images.has_fixed_bundle:
            plan.add("Build cache", images.remove_build, *plan.titles)
    return plan


def _provide_controller(images: ImageSupply, report: ReportStatus) -> str:
    if images.bundle and images.bundle.is_released:
        images.server.host.change(report, "mark_import_unfinished")
    return images.provide_controller(report)


def run_remotely(host: Host, call: Sequence[str], command: ControllerCommand, report: ReportStatus) -> str:
    """Pass a command to a shell function like `administer_controller`, and return its output or raise its error."""
    output = host.change(report, *call, *command.arguments, write_input=command.write_inputs)
    code, log, content, *_ = f"{output}\n\n".split("\n")
    text = base64.b64decode(log).decode(errors="replace").strip()
    for name, path in {**command.inputs, "out": command.output}.items():
        text = text.replace(f"/transfer/{name}", str(path))
    if code != "0":
        message, _, next_step = text.rpartition("Error: ")[2].partition("\n→ ")
        raise FairleadError(message, next_step)
    if command.output and content:
        write_private(command.output, base64.b64decode(content))
    return text


def _run_command(plan: Plan, command: ControllerCommand, images: ImageSupply, report: ReportStatus) -> str:
    host = images.server.host
    mode = "stop" if command.stops_controller else "keep"
    text = run_remotely(host, ("administer_controller", mode, images.controller_image), command, report)
    plan.result["output"] = text
    plan.notes.append(text)
    if command.stops_controller:
        [restarted] = inspect_servers([host])
        wait_for_controller(host, restarted.facts.fleet_port)
        plan.notes.append("This command has already started the controller.")
    return "done"
