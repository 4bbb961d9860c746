"""Formats what `lab up` prints in addition to its steps."""

from __future__ import annotations

import shutil

from fairlead_cli.bringup.kubectl import LOCAL_KUBECTL
from fairlead_cli.images.render import format_estimate
from fairlead_cli.lab import kubectl, product_cli, settings
from fairlead_cli.lab.host import machine
from fairlead_cli.lab.images.image_source import MIN_ESTIMATE_SECONDS
from fairlead_cli.lab.images.preparation import BuildEstimate
from fairlead_cli.lab.images.selection import ImageSelection
from fairlead_cli.lab.names import AddonSet, Lab, LabImageOrigin
from fairlead_cli.local_state import contexts
from fairlead_cli.system import shipped_files

EXAMPLE_HOSTNAME = "shop.example.internal"
"""The hostname in `x-ports` of the example project."""


def format_estimate_notice(origin: LabImageOrigin, estimate: BuildEstimate) -> list[str]:
    """Return the lines that announce a long build, or no lines if the images are ready soon."""
    verb = "Building images from source" if origin is LabImageOrigin.SOURCE else "Pulling and assembling images"
    phases = {
        "before the cluster starts": estimate.initial.seconds,
        "for the add-ons while the cluster runs": estimate.total.seconds - estimate.initial.seconds,
    }
    parts = [
        f"{format_estimate(seconds).removesuffix(' left')} {phase}"
        for phase, seconds in phases.items()
        if seconds >= MIN_ESTIMATE_SECONDS
    ]
    return [f"{verb} takes {', and '.join(parts)}. Later runs use the cache."] if parts else []


def format_usable_notice(lab: Lab) -> list[str]:
    """Return the lines that report that the cluster runs pods, while the add-on images are still missing."""
    return [
        "",
        "The cluster is ready and has run its first pod. You can use it now from another terminal:",
        f"  {_format_kubectl(lab)} get nodes",
        "The add-ons are installed next. If you press Ctrl-C, the cluster keeps running.",
        "",
    ]


def format_notes(lab: Lab, selection: ImageSelection) -> list[str]:
    """Return a line for each limit of a finished lab, with the command that removes the limit."""
    notes = []
    if settings.load_addons(lab.name) is AddonSet.BASIC:
        command = product_cli.format_command_line(f"{lab.format_command('up')} --addons all")
        notes.append(f"To add metrics-server, the load balancer and the ingress controller, run `{command}`.")
    elif selection.omitted:
        options = f"--from {settings.load_image_origin(lab.name)} {' '.join(selection.omitted)}"
        build = product_cli.format_command_line(f"fairlead images build {options}")
        notes.append(
            f"Optional images that the lab's spec does not use were skipped. If your own spec needs them, run "
            f"`{build}` and then `{product_cli.format_command_line(lab.format_command('up'))}`."
        )
    return notes


def format_inotify_warning(lab: Lab) -> list[str]:
    """Return a line if this machine allows too few inotify instances for the lab's servers."""
    if machine.has_enough_inotify_instances(lab.servers):
        return []
    return [
        f"The limit on inotify instances may be too low for {lab.servers} servers. "
        f"Run `sudo sysctl fs.inotify.max_user_instances={machine.MIN_INOTIFY_INSTANCES}`."
    ]


def format_host_warnings(lab: Lab) -> list[str]:
    """Return a line for each setting of this machine that only root can check or change."""
    if machine.is_root():
        return []
    warnings = format_inotify_warning(lab)
    if machine.is_ufw_enabled() and not lab.kubeconfig.exists():
        warnings.append(
            "The ufw firewall is enabled, and its rules cannot be checked without root. "
            f"Run `sudo ufw allow in on {lab.bridge}`, so that the servers can connect to the controller."
        )
    return warnings


def format_next_commands(lab: Lab) -> list[str]:
    """Return the lines that suggest commands to try after `lab up`."""
    fairlead = _format_fairlead(lab)
    failover = product_cli.format_command_line(lab.format_command("failover"))
    return [
        "Try next:",
        f"  {fairlead} status --watch",
        f"  {_format_kubectl(lab)} get pods --all-namespaces",
        f"  {_format_kubectl(lab)} create -f {product_cli.shorten_path(shipped_files.POD)}",
        f"To open the dashboard, run `{fairlead} web`.",
        *([f"To try a failover of the controller, run `{failover}`."] if lab.controllers > 1 else []),
        f"To delete the lab, run `{product_cli.format_command_line(lab.format_command('down'))}`.",
        "",
        *format_example_commands(lab),
    ]


def format_example_commands(lab: Lab) -> list[str]:
    """Return the lines that show how to deploy the example project and request its page."""
    commands = []
    if settings.load_addons(lab.name) is not AddonSet.ALL:  # Only this set has an ingress.
        commands.append(product_cli.format_command_line(f"{lab.format_command('up')} --addons all"))
    address = "-n fairlead-ingress get service traefik -o 'jsonpath={.status.loadBalancer.ingress[0].ip}'"
    commands += (
        f"{_format_fairlead(lab)} deploy -f {product_cli.shorten_path(shipped_files.COMPOSE_FILE)}",
        f"curl -H 'Host: {EXAMPLE_HOSTNAME}' \"$({_format_kubectl(lab)} {address})\"",
    )
    return ["Deploy an example project, which requires Docker Compose:", *(f"  {command}" for command in commands)]


def _format_fairlead(lab: Lab) -> str:
    """Return what a user must type to run `fairlead` against the lab's controller."""
    context_option = "" if contexts.current_name() == lab.name else f" --context {lab.name}"
    return product_cli.format_executable("fairlead") + context_option


def _format_kubectl(lab: Lab) -> str:
    """Return what a user must type to run kubectl against the lab's cluster."""
    program = kubectl.require_kubectl(lab)
    is_on_path = program != LOCAL_KUBECTL and shutil.which("kubectl") == str(program)
    command = program.name if is_on_path else product_cli.shorten_path(program)
    return f"KUBECONFIG={product_cli.shorten_path(lab.kubeconfig)} {command}"
