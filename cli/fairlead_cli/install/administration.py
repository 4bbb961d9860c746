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

from fairlead_cli.bringup.steps import ReportStatus
from fairlead_cli.connection.lookup import list_nodes
from fairlead_cli.install import checks
from fairlead_cli.install.access import FleetAccess, wait_for_controller
from fairlead_cli.install.connections import check_controller_access
from fairlead_cli.install.downloads import require_downloads
from fairlead_cli.install.facts import inspect_servers
from fairlead_cli.install.hosts import Host
from fairlead_cli.install.image_needs import add_other_release_steps
from fairlead_cli.install.images import ImageSupply
from fairlead_cli.install.nodes import add_docker_step
from fairlead_cli.install.plans import Plan
from fairlead_cli.local_state import contexts
from fairlead_wire.errors import Exists, FairleadError, Missing, Problem
from fairlead_wire.images.platforms import normalize_platform
from fairlead_wire.protocol.command_results import decode_error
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

    def localize_paths(self, text: str) -> str:
        """Return a message with the workstation's paths instead of the server's."""
        for name, path in {**self.inputs, "out": self.output}.items():
            text = text.replace(f"/transfer/{name}", str(path))
        return text

    def write_inputs(self, stream: IO[bytes]) -> None:
        """Write the input files as a tar archive. Its last member shows that the archive is complete."""
        with tarfile.open(fileobj=stream, mode="w|", dereference=True) as tar:
            for name, path in self.inputs.items():
                tar.add(path, name)
            tar.addfile(tarfile.TarInfo("complete"))


def parse_command(words: Sequence[str]) -> ControllerCommand:
    """Replace the workstation's files in a command. A URL, or a path in the data directory, is left unchanged."""
    arguments = list(words)
    inputs = {}
    output = None
    for position, (option, value) in enumerate(pairwise(words), 1):
        if value.lower().startswith((DATA_DIRECTORY, "s3://")):
            continue
        if option in _OUTPUTS:
            output = Path(value)
            if output.exists():
                raise Exists(f"{output} already exists.", f"Choose another file with {option}.")
            arguments[position] = "/transfer/out"
        elif name := _INPUTS.get(option):
            if not Path(value).is_file():
                raise Missing(
                    f"{value} is not a file on this machine.",
                    f"For a file on the server, use a path in {DATA_DIRECTORY}.",
                )
            inputs[name] = Path(value)
            # The controller needs its key at every start, so the key moves to the data directory.
            directory = DATA_DIRECTORY if name == "seal.key" else "/transfer/"
            arguments[position] = directory + name
    return ControllerCommand(arguments, inputs, output)


def plan_command(command: ControllerCommand, images: ImageSupply, access: FleetAccess) -> Plan:
    """Plan a command. A restore on a new server also installs Docker, the controller and the images."""
    plan = Plan()
    server = images.server
    is_restore = command.arguments[0] == "restore"
    if is_restore and server.facts.rollback_error:
        change = "replace the database with the backup, and complete the rollback to the old controller"
        _add_command_step(plan, command, images, change)
        return plan
    _check_server(images, access, is_restore)
    if not server.facts.controller_state:
        _add_installation_steps(plan, images)
    change = ""
    if command.stops_controller:
        effect = "replace its database with the backup" if is_restore else "change its address"
        change = f"stop the controller if it runs, {effect}, and start it"
    _add_command_step(plan, command, images, change)
    if is_restore and _needs_import(images):
        _add_import_steps(plan, images, access)
    return plan


def _check_server(images: ImageSupply, access: FleetAccess, is_restore: bool) -> None:
    server = images.server
    failures = [*checks.check_controller(server), *checks.check_system(server, images.platforms)]
    if server.facts.has_controller_updater:
        checks.require_no_failures(failures)  # the controller's container is missing only temporarily
    if not server.facts.controller_state:
        if not is_restore:
            message = "The server has no controller. Select its server with --host."
            failures.append(checks.Failure(server, "controller", message))
        elif not images.bundle:
            failures += checks.check_build(server)
        if not failures:
            failures += check_controller_access(server)
    checks.require_no_failures(failures, access.skipped_checks)
    if not server.facts.controller_state:
        require_downloads(images, access)


def _add_installation_steps(plan: Plan, images: ImageSupply) -> None:
    images.verify()
    server = images.server
    docker = add_docker_step(plan, server)
    plan.add("Images", partial(_provide_controller, images), docker, on=server.host.name, change=images.describe())
    install = " ".join(filter(None, ("fairlead install", server.host.target, "--web-port PORT")))
    plan.notes.append(f"The new controller has no port for the dashboard and /metrics. To add one, run `{install}`.")


def _add_command_step(plan: Plan, command: ControllerCommand, images: ImageSupply, change: str) -> None:
    title = f"fairlead-controller {command.arguments[0]}"
    action = partial(_run_command, plan, command, images)
    plan.add(title, action, *plan.titles, on=images.server.host.name, change=change)


def _needs_import(images: ImageSupply) -> bool:
    """Return whether a restore imports the images: on a new server, after an interruption, or with --bundle."""
    facts = images.server.facts
    is_new = not facts.controller_state
    is_resumed = facts.has_build or (facts.is_import_unfinished and images.bundle is not None)
    return is_new or is_resumed or images.has_fixed_bundle


def _add_import_steps(plan: Plan, images: ImageSupply, access: FleetAccess) -> None:
    change = "import the images, and make this controller the CLI's current context"
    action = partial(_import_images, plan, images, access)
    plan.add("Fleet registry", action, *plan.titles, on=images.server.host.name, change=change)
    add_other_release_steps(plan, images, access, {})
    if not images.has_fixed_bundle:
        plan.add("Build cache", images.remove_build, *plan.titles)


def _import_images(plan: Plan, images: ImageSupply, access: FleetAccess, report: ReportStatus) -> str:
    server = images.server
    access.connect(server, server.host.read("read_fleet", images.controller_image))
    name = access.save_context()
    contexts.use(name)
    plan.notes.append(
        f"Imported the images of {images.release}, and switched to context {name}. "
        "If a cluster lost all servers, run `fairlead cluster rebuild`."
    )
    platforms = {normalize_platform(node.architecture) for node in access.run(list_nodes)} - {"", *images.platforms}
    if missing := sorted(platforms):
        plan.notes.append(f"The fleet also needs images for {', '.join(missing)}. Run `fairlead images bundle import`.")
    return images.import_into_fleet(access, report)


def _provide_controller(images: ImageSupply, report: ReportStatus) -> str:
    if images.bundle and images.bundle.is_released:
        images.server.host.change(report, "mark_import_unfinished")
    return images.provide_controller(report)


def run_remotely(host: Host, call: Sequence[str], command: ControllerCommand, report: ReportStatus) -> str:
    """Pass a command to a shell function like `administer_controller`, and return its output or raise its error."""
    output = host.change(report, *call, *command.arguments, write_input=command.write_inputs)
    code, log, content, result, *_ = f"{output}\n\n\n".split("\n")
    text = base64.b64decode(log).decode(errors="replace").strip()
    if code != "0":
        raise _build_command_error(command, code, text, decode_error(base64.b64decode(result)))
    if command.output and content:
        write_private(command.output, base64.b64decode(content))
    return command.localize_paths(text)


def _build_command_error(command: ControllerCommand, code: str, log: str, error: FairleadError | None) -> FairleadError:
    """Return a command's error with its reason code. The output that preceded the error is listed as problems."""
    if error is None and code == "1" and "Error: " in log:  # controllers before 0.5.0 only print the error
        log, _, printed = log.rpartition("Error: ")
        message, _, next_step = printed.partition("\n→ ")
        error = FairleadError(message, next_step)
    if error is None:
        ending = "was killed, possibly because the server ran out of memory" if code == "137" else "failed"
        error = FairleadError(
            f"`fairlead-controller {command.arguments[0]}` {ending} (exit code {code}).",
            "Check the server's memory and Docker's log, and run the command again.",
        )
    localize = command.localize_paths
    printed_lines = (Problem("", localize(line)) for line in log.splitlines() if line)
    problems = (Problem(localize(problem.where), localize(problem.what)) for problem in error.problems)
    return FairleadError(localize(error.message), localize(error.next_step), (*printed_lines, *problems), error.reason)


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
