"""`fairlead lab`: creates, inspects and removes a real cluster on this machine."""

from __future__ import annotations

import shlex
import time
from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from fairlead_cli.bringup.processes import StepError
from fairlead_cli.bringup.progress import build_summary_table, outcomes_to_plain, run_with_display
from fairlead_cli.bringup.steps import SetupStep, StepOutcome
from fairlead_cli.builder.recipe_loading import load_recipes
from fairlead_cli.bundle.kubernetes_release import CONTAINERD
from fairlead_cli.commands.images import cache
from fairlead_cli.framework.options import create_group_app, format_examples
from fairlead_cli.framework.output import OutputFormat, OutputOption, format_document, print_result
from fairlead_cli.images.progress import StepReporter
from fairlead_cli.lab import bringup, messages, product_cli, settings, ssh_servers, walkthrough
from fairlead_cli.lab import down as teardown
from fairlead_cli.lab import status as lab_status
from fairlead_cli.lab.controller import postgres
from fairlead_cli.lab.controller.failover import Failover, Fault
from fairlead_cli.lab.host import engine, machine
from fairlead_cli.lab.images import cached_bundle
from fairlead_cli.lab.images.image_source import ImageSource
from fairlead_cli.lab.images.preparation import choose_quick_addons, prepare_images
from fairlead_cli.lab.images.selection import ADDON_SET_IMAGES, ImageSelection
from fairlead_cli.lab.lock import lock_lab
from fairlead_cli.lab.names import AddonSet, DockerVersion, Lab, LabImageOrigin, PodRuntime, SecurityProfile
from fairlead_cli.lab.preflight.checks import HostCheck
from fairlead_cli.render.console import colorize, print_out
from fairlead_cli.render.rich_console import EscapingConsole
from fairlead_cli.system import shipped_files
from fairlead_wire.errors import Invalid

if TYPE_CHECKING:  # the bundle modules are slow to import, and few labs use a bundle
    from fairlead_cli.lab.images.from_bundle import BundleImageSource


app = create_group_app("lab", "Run a local test cluster in Docker containers.")

NameOption = Annotated[str, typer.Option("--name", help="Lab name. Use different names to run several labs.")]
ServersOption = Annotated[
    int | None,
    typer.Option(
        "--servers",
        metavar="N",
        help="Number of servers. Default: unchanged for an existing lab, 3 for a new lab.",
        show_default=False,
    ),
]
ControlPlanesOption = Annotated[
    int | None,
    typer.Option(
        "--control-planes",
        metavar="M",
        help="Number of control plane nodes: 1, 3 or 5. The other servers are workers. Default: unchanged for an "
        "existing lab, 1 for a new lab.",
        show_default=False,
    ),
]
ControllersOption = Annotated[
    int | None,
    typer.Option(
        "--controllers",
        metavar="C",
        help="Number of Fairlead controllers, from 1 to 3. With 2 or 3, one is the leader and the others are standbys, "
        "which requires PostgreSQL on this machine. Default: unchanged for an existing lab, 1 for a new lab.",
        show_default=False,
    ),
]
FaultOption = Annotated[
    Fault,
    typer.Option(
        "--fault", help="How the leader fails. `kill` sends SIGKILL, like a crash. `freeze` sends SIGSTOP, like a hang."
    ),
]
ZonesOption = Annotated[
    int,
    typer.Option(
        "--zones",
        metavar="Z",
        help="Number of zones to spread new servers across. Default: one zone per server.",
        show_default=False,
    ),
]
DockerOption = Annotated[
    DockerVersion | None,
    typer.Option(
        "--docker",
        envvar="FAIRLEAD_LAB_DOCKER",
        help="Docker version for new servers. Default: unchanged for an existing lab, 26 (Debian's package) for "
        "a new lab.",
        show_default=False,
    ),
]
KubernetesOption = Annotated[
    str,
    typer.Option(
        "--kubernetes",
        metavar="VERSION",
        help="Kubernetes version to install, or to switch an existing lab to. Default: unchanged for an existing "
        "lab, the version in the example spec for a new lab.",
        show_default=False,
    ),
]
AddonsOption = Annotated[
    AddonSet | None,
    typer.Option(
        "--addons",
        envvar="FAIRLEAD_LAB_ADDONS",
        help="Add-ons to install. `usual` installs all add-ons except the load balancer and ingress. `basic` is "
        "`usual` without metrics-server. Default: unchanged for an existing lab, all for a new lab.",
        show_default=False,
    ),
]
ProfileOption = Annotated[
    SecurityProfile | None,
    typer.Option(
        "--profile",
        envvar="FAIRLEAD_LAB_PROFILE",
        help="Security profile of the cluster (`spec.security.profile`). Default: unchanged for an existing lab, "
        "`default` for a new lab.",
        show_default=False,
    ),
]
RuntimeOption = Annotated[
    PodRuntime | None,
    typer.Option(
        "--runtime",
        envvar="FAIRLEAD_LAB_RUNTIME",
        help="Container runtime for pods (`spec.runtime`). Changing it drains and converts the nodes. Default: "
        "unchanged for an existing lab, `docker` for a new lab.",
        show_default=False,
    ),
]
DualStackOption = Annotated[
    bool,
    typer.Option(
        "--dual-stack",
        help="Create the servers and the cluster with both IPv4 and IPv6. Default: unchanged for an existing lab, "
        "only IPv4 for a new lab.",
    ),
]
FromOption = Annotated[
    LabImageOrigin | None,
    typer.Option(
        "--from",
        help="Where to get images. `upstream` pulls upstream's images and downloads its released binaries. `source` "
        "compiles everything. `auto` uses cached images, then upstream if it is reachable, and source otherwise. "
        "Default: unchanged for an existing lab, auto for a new lab.",
        show_default=False,
    ),
]
QuickOption = Annotated[
    bool,
    typer.Option(
        "--quick",
        help="Start a new lab with the `basic` add-ons if the others must be compiled. --addons takes precedence. "
        "Without --bundle, also skip the Helm image, which only `spec.charts` needs.",
    ),
]
SkipCheckOption = Annotated[
    list[HostCheck] | None,
    typer.Option(
        "--skip-check", metavar="NAME", help=f"Skip a preflight check: {', '.join(HostCheck)}. Can be repeated."
    ),
]
BundleOption = Annotated[
    Path | None,
    typer.Option(
        "--bundle",
        metavar="FILE",
        envvar="FAIRLEAD_BUNDLE",
        help="Load all images from this bundle instead of building or pulling them (offline).",
    ),
]


@app.command(
    epilog=format_examples(
        "fairlead lab up",
        "fairlead lab up --servers 5 --control-planes 3",
        "fairlead lab up --controllers 2",
        "fairlead lab up --servers 6 --zones 2",
        "fairlead lab up --servers 1 --name spare",
        "fairlead lab up --servers 2 --name newest --docker 29",
        "fairlead lab up --kubernetes v1.37.3",
        "fairlead lab up --addons none",
        "fairlead lab up --profile cis",
        "fairlead lab up --runtime containerd",
        "fairlead lab up --name dual --dual-stack",
        "fairlead lab up --from source",
        "fairlead lab up --bundle lab.tar",
    )
)
def up(
    name: NameOption = "lab",
    servers: ServersOption = None,
    control_planes: ControlPlanesOption = None,
    controllers: ControllersOption = None,
    zones: ZonesOption = 0,
    docker: DockerOption = None,
    kubernetes: KubernetesOption = "",
    addons: AddonsOption = None,
    profile: ProfileOption = None,
    runtime: RuntimeOption = None,
    dual_stack: DualStackOption = False,
    origin: FromOption = None,
    bundle: BundleOption = None,
    quick: QuickOption = False,
    skipped_checks: SkipCheckOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Create or update a local lab cluster.

    Starts a controller and a Kubernetes cluster on this machine. Each server is a Docker container. It is safe to run
    this command again: it creates only the parts of the lab that are missing.

    Requires Linux, and root or membership in the `docker` group. The first run builds or pulls images. It starts the
    cluster first and installs the add-ons afterward.
    """
    machine.require_linux()
    if origin and bundle:
        raise Invalid("--from cannot be used with a bundle.", "Omit --from, or omit --bundle and FAIRLEAD_BUNDLE.")
    console = EscapingConsole(stderr=output is not OutputFormat.TABLE)
    with lock_lab(Lab(name)):
        bundle_source = open_bundle_source(bundle) if bundle else None
        runtime = runtime or settings.load_runtime(name)
        if bundle_source and runtime is PodRuntime.CONTAINERD:
            bundle_source.require_images([CONTAINERD])
        release = resolve_kubernetes_release(kubernetes, bundle_source)
        lab = settings.resolve_lab(name, servers, control_planes, zones, docker, release, controllers)
        if lab.controllers > 1:
            postgres.require_programs()
        image_source = bundle_source or create_default_source(
            lab.kubernetes, origin or settings.load_image_origin(name)
        )
        if addons is None and settings.load_server_count(name) is None:  # an existing lab keeps its add-ons
            addons = _choose_default_addons(lab, image_source, bundle_source, quick)
        _save_lab(lab, dual_stack, addons, profile, runtime)
        skips_helm = quick and not bundle_source  # an offline lab could not build the image later
        selection, estimate = prepare_images(lab, image_source, skips_helm=skips_helm)
        print_lines(console, messages.format_host_warnings(lab))
        print_lines(console, messages.format_estimate_notice(image_source.origin, estimate))
        steps = bringup.build_steps(
            lab,
            image_source,
            selection,
            lambda: print_lines(console, messages.format_usable_notice(lab)),
            estimate.total,
            skipped_checks or (),
        )
        outcomes, seconds = run_with_progress(console, lab, steps)
    _print_summary(console, lab, selection, outcomes, seconds, output)


def _save_lab(
    lab: Lab, dual_stack: bool, addons: AddonSet | None, profile: SecurityProfile | None, runtime: PodRuntime
) -> None:
    """Store a lab's settings. An omitted option keeps its stored value. The caller holds the lab's lock."""
    if dual_stack:
        settings.enable_dual_stack(lab)
    if addons:
        settings.save_addons(lab, addons)
    if profile:
        settings.save_profile(lab, profile)
    settings.save_runtime(lab, runtime)
    settings.save_settings(lab)


def _print_summary(
    console: EscapingConsole,
    lab: Lab,
    selection: ImageSelection,
    outcomes: Sequence[StepOutcome],
    seconds: float,
    output: OutputFormat,
) -> None:
    """Print the completed steps of `lab up`, and the commands to try next."""
    console.print()
    console.print(build_summary_table(outcomes, seconds))
    print_lines(console, ["", *messages.format_notes(lab, selection), *messages.format_next_commands(lab)])
    if output is not OutputFormat.TABLE:
        result = {"context": lab.name, "kubeconfig": str(lab.kubeconfig), "steps": outcomes_to_plain(outcomes)}
        print_out(format_document(output, result))


@app.command("servers", epilog=format_examples("fairlead lab servers", "fairlead lab servers --servers 1 --name solo"))
def create_servers(
    name: NameOption = "bare", servers: ServersOption = None, output: OutputOption = OutputFormat.TABLE
) -> None:
    """Create bare servers with SSH, to try `fairlead install`.

    Each server is a container that boots systemd, with Docker, sshd, an inactive ufw and a user who may use sudo.
    `fairlead lab down` removes the servers.
    """
    machine.require_linux()
    lab = Lab(name, servers if servers is not None else settings.load_server_count(name) or Lab.servers)
    with lock_lab(lab):
        if settings.has_fleet(lab):
            raise Invalid(f"Lab {name} was created by `fairlead lab up`.", "Choose another name with --name.")
        settings.save_settings(lab)
        console = EscapingConsole(stderr=True)
        print_lines(console, messages.format_inotify_warning(lab))
        run_with_progress(console, lab, ssh_servers.build_steps(lab, ImageSource()), "servers")
    config = str(ssh_servers.get_config_path(lab))
    release = load_recipes(shipped_files.ROOT).release
    install = shlex.join(("fairlead", "install", *lab.nodes, "--ssh-config", config, "--bundle", "fairlead.tar"))
    commands = map(
        product_cli.format_command_line,
        (
            f"fairlead images bundle create --kubernetes {release} --out fairlead.tar",
            install,
            lab.format_command("down"),
        ),
    )
    print_result(output, {"servers": lab.nodes, "ssh_config": config}, lambda: "\n  ".join(("Next:", *commands)))


@app.command(epilog=format_examples("fairlead lab walk", "fairlead lab walk --name spare"))
def walk(name: NameOption = "lab", output: OutputOption = OutputFormat.TABLE) -> None:
    """Run a smoke test on the lab cluster.

    Creates an nginx pod with kubectl, edits the nginx configuration with `kubectl exec`, and deletes the pod.
    """
    machine.require_linux()
    lab = Lab(name)
    steps = [SetupStep("walk", "Test pod", lambda: None, lambda report: walkthrough.run_walkthrough(lab, report))]
    with lock_lab(lab):
        outcomes, _ = run_with_progress(EscapingConsole(stderr=output is not OutputFormat.TABLE), lab, steps, "walk")
    if output is not OutputFormat.TABLE:
        print_out(format_document(output, {"steps": outcomes_to_plain(outcomes)}))


@app.command(epilog=format_examples("fairlead lab failover", "fairlead lab failover --fault freeze -o json"))
def failover(
    name: NameOption = "lab", fault: FaultOption = Fault.KILL, output: OutputOption = OutputFormat.TABLE
) -> None:
    """Test a failover of the lab's controller.

    Kills or freezes the leader, and waits until a standby has taken over and the agents have reconnected. Then restarts
    the former leader as a standby. Requires a lab that was created with `--controllers 2` or `--controllers 3`.
    """
    machine.require_linux()
    lab = lab_status.load_lab(name)
    console = EscapingConsole(stderr=output is not OutputFormat.TABLE)
    with lock_lab(lab):
        attempt = Failover(lab, fault)
        try:
            outcomes, total = run_with_progress(console, lab, attempt.build_steps())
        finally:
            attempt.resume_former_leader()
    if output is OutputFormat.TABLE:
        console.print(build_summary_table(outcomes, total))
    else:
        seconds = {outcome.step.name: round(outcome.seconds, 1) for outcome in outcomes}
        leaders = {"former_leader": attempt.former_leader.name, "leader": attempt.leader.name}
        print_out(format_document(output, {**leaders, "seconds": seconds}))


@app.command(epilog=format_examples("fairlead lab down", "fairlead lab down --name spare"))
def down(name: NameOption = "lab", output: OutputOption = OutputFormat.TABLE) -> None:
    """Delete the lab.

    Removes the lab's containers, network, volumes, controllers, database and saved state. Cached images are kept.
    """
    machine.require_linux()
    lab = Lab(name)
    if engine.get_version() is None:
        raise StepError("cannot remove the lab's containers: Docker is not responding", "Start Docker and try again")
    with lock_lab(lab):
        removed = teardown.remove_lab(lab)
    text = f"Removed: {', '.join(removed)}." if removed else f"Lab `{name}` does not exist. Nothing to remove."
    print_result(output, {"removed": removed}, lambda: text)


@app.command(epilog=format_examples("fairlead lab status", "fairlead lab status --name spare -o json"))
def status(name: NameOption = "lab", output: OutputOption = OutputFormat.TABLE) -> None:
    """Show the health of the lab.

    Exits with code 1 if any part of the lab is unhealthy.
    """
    machine.require_linux()
    if engine.get_version() is None:
        raise StepError(
            "Docker is not responding", f"Run `{Lab(name).format_command('up')}` to start Docker and the lab"
        )
    lines = lab_status.collect_status(name)
    if output is not OutputFormat.TABLE:
        print_out(format_document(output, [asdict(line) for line in lines]))
    else:
        for line in lines:
            mark = colorize("✓", "green") if line.well else colorize("✗", "red")
            print_out(f"{mark} {line.what:<14} {line.told}")
    raise typer.Exit(0 if all(line.well for line in lines) else 1)


app.command("cache", epilog=cache.EXAMPLES)(cache.manage_cache)


def print_lines(console: EscapingConsole, lines: Sequence[str]) -> None:
    """Print lines without wrapping, so that the commands in them can be copied."""
    for line in lines:
        console.print(line, markup=False, highlight=False, soft_wrap=True)


def run_with_progress(
    console: EscapingConsole, lab: Lab, steps: Sequence[SetupStep], verb: str = "up"
) -> tuple[list[StepOutcome], float]:
    """Run a lab's steps with a progress display. The caller holds the lab's lock."""
    return run_with_display(console, steps, product_cli.format_command_line(lab.format_command(verb)))


def resolve_kubernetes_release(kubernetes: str, bundle: BundleImageSource | None) -> str:
    """Return the Kubernetes release that the option or the bundle selects. Raises Invalid if it is not available."""
    if bundle is None:
        available = load_recipes(shipped_files.ROOT).releases if kubernetes else []
        if kubernetes and kubernetes not in available:
            raise Invalid(f"Kubernetes version {kubernetes} is not available.", f"Use one of: {', '.join(available)}.")
        return kubernetes
    if kubernetes not in ("", bundle.release):
        message = f"The bundle contains Kubernetes {bundle.release}, not {kubernetes}."
        raise Invalid(
            message,
            f"Create a matching bundle with `fairlead images bundle create --for-lab --kubernetes {kubernetes} -o "
            "FILE`.",
        )
    return bundle.release


def _choose_default_addons(
    lab: Lab, image_source: ImageSource, bundle_source: BundleImageSource | None, quick: bool
) -> AddonSet:
    """Return the add-ons of a new lab whose user has not chosen any."""
    if bundle_source:  # older bundles have no add-on images
        has_addons = all(map(bundle_source.has_image, ADDON_SET_IMAGES[AddonSet.ALL]))
        return AddonSet.ALL if has_addons else AddonSet.NONE
    return choose_quick_addons(lab, image_source) if quick else AddonSet.ALL


def open_bundle_source(bundle: Path) -> BundleImageSource:
    """Verify a bundle and return it as an image source.

    Raises Invalid if it is invalid or was not created for a lab.
    """
    from fairlead_cli.commands.bundle import verify_with_progress
    from fairlead_cli.lab.images.from_bundle import BundleImageSource

    return BundleImageSource(verify_with_progress(bundle, ""))


def create_default_source(release: str, origin: LabImageOrigin) -> ImageSource:
    """Return the local lab's default source of images: the image cache, backed by the newest cached bundle.

    The bundle is verified on first use. It is ignored unless `origin` is `AUTO`, because it may have another origin.
    """
    bundle = cached_bundle.find_newest_bundle()
    if bundle is None or origin is not LabImageOrigin.AUTO:
        return ImageSource(release, origin)
    return cached_bundle.CacheFirstImageSource(lambda: open_bundle_source_quietly(bundle), release=release)


def open_bundle_source_quietly(bundle: Path) -> BundleImageSource:
    """Verify a bundle that was found in the cache, without showing progress, and return it as an image source."""
    from fairlead_cli.bundle.open_verified import open_verified_bundle
    from fairlead_cli.lab.images.from_bundle import BundleImageSource

    silent = StepReporter("verify", lambda _: None, time.monotonic)
    return BundleImageSource(open_verified_bundle(bundle, "", silent))
