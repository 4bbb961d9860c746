"""Defines the steps of `lab up`, from a machine without Docker to a cluster that has run a pod.

Each `check_` function returns a short status if its step is already done, and None otherwise.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

from fairlead_cli.bringup.kubectl import find_kubectl
from fairlead_cli.bringup.steps import ReportStatus, SetupStep, StepAction, StepCheck
from fairlead_cli.builder.estimate import BuildCost
from fairlead_cli.bundle.kubernetes_release import RESTIC
from fairlead_cli.lab import cluster, egress_guard, first_pod, install, ipv6, kubectl, network, product_cli, servers
from fairlead_cli.lab.controller import group, postgres, process, registry_binary, restic_binary
from fairlead_cli.lab.host import docker, engine, machine
from fairlead_cli.lab.images import image_source as image_sources
from fairlead_cli.lab.images import mirror, unpacked
from fairlead_cli.lab.images.image_source import AGENT_IMAGES, ImageSource
from fairlead_cli.lab.images.selection import ImageSelection
from fairlead_cli.lab.names import Lab
from fairlead_cli.lab.preflight.checks import HostCheck
from fairlead_cli.lab.preflight.inspection import require_suitable_host
from fairlead_cli.lab.spec import prepare_spec
from fairlead_wire.errors import Invalid

NOT_SHARED = "each server loads its own copy, because sharing requires root and a local Docker Engine"


def build_steps(
    lab: Lab,
    image_source: ImageSource | None = None,
    selection: ImageSelection | None = None,
    on_usable: Callable[[], None] = lambda: None,
    cost: BuildCost | None = None,
    skipped_checks: Collection[HostCheck] = (),
) -> list[SetupStep]:
    """Build the steps of `lab up` with their dependencies.

    `image_source` provides the images in `selection`, by default all of them. If images are deferred, `on_usable` is
    called between the first pod and their build. `cost` is that of the images that are not cached.
    """
    source = image_source or ImageSource()
    selection = selection or ImageSelection()
    return [
        *build_preflight_steps(lab, cost or BuildCost(), skipped_checks),
        *build_host_steps(lab, source, selection.initial),
        *(step for node in lab.nodes for step in build_server_steps(lab, node, source, selection.initial)),
        *build_cluster_steps(lab, source),
        *(build_addon_steps(lab, source, selection.deferred, on_usable) if selection.deferred else ()),
    ]


def build_preflight_steps(lab: Lab, cost: BuildCost, skipped: Collection[HostCheck]) -> list[SetupStep]:
    """Build the quick steps that precede every build, so that an unsuitable machine is reported at once."""
    return [
        SetupStep("engine", "Docker Engine", check_engine, lambda report: str(engine.ensure_engine())),
        SetupStep("network", "Network", partial(check_network, lab), lambda report: create_network(lab), ("engine",)),
        # The checks change nothing, so they are the step's `check`, and the step is never reported as a change.
        SetupStep(
            "preflight",
            "Preflight checks",
            partial(require_suitable_host, lab, cost, skipped),
            lambda report: "",
            ("network",),
        ),
    ]


def build_host_steps(lab: Lab, source: ImageSource, images: Sequence[str]) -> list[SetupStep]:
    """Build the steps that prepare this machine. The three image builds start together, to use all CPUs."""
    return [
        SetupStep("images", "Component images", *create_image_build_callbacks(source, *images), ("preflight",)),
        SetupStep(
            "lab images",
            "Lab images",
            partial(check_lab_images, lab, source),
            create_lab_images_action(lab, source),
            ("preflight",),
        ),
        SetupStep("agent image", "Agent image", *create_image_build_callbacks(source, *AGENT_IMAGES), ("preflight",)),
        SetupStep(
            "registry program",
            "Fleet registry",
            *create_registry_binary_callbacks(lab, source),
            ("lab images", "network"),
        ),
        build_guard_step(lab, source, image_sources.AGENT_BASE, "agent image"),
        *build_controller_steps(lab, source),
        *([build_ipv6_step(lab, source)] if lab.dual_stack_marker.exists() else []),
        SetupStep(
            "unpacked",
            "Unpacked images",
            partial(check_unpacked_images, lab, source, images),
            partial(unpack_server_images, lab, source, images),
            ("images", "lab images", "agent image", "network"),
        ),
        # kubectl shares most Go packages with the components, so a parallel build would compile them twice.
        SetupStep(
            "kubectl", "kubectl", check_kubectl, partial(kubectl.ensure_kubectl, lab, source.get_program), ("images",)
        ),
    ]


def build_guard_step(lab: Lab, source: ImageSource, image: str, after: str) -> SetupStep:
    """Build the step that every server waits for. `image` has the `nft` program, and the step `after` builds it."""

    def write_rules(report: ReportStatus) -> str:
        [loaded] = source.load([image], report)
        return egress_guard.ensure_guard(lab, loaded.images[0])

    return SetupStep("guard", "Egress guard", partial(egress_guard.check_guard, lab), write_rules, (after,))


def build_ipv6_step(lab: Lab, source: ImageSource) -> SetupStep:
    """Build the step that connects this machine to a dual-stack lab over IPv6."""

    def assign_address(report: ReportStatus) -> str:
        [server] = source.get(image_sources.SERVER_IMAGES[lab.docker])
        return ipv6.assign_host_address(lab, server.images[0])

    return SetupStep("ipv6", "IPv6 address", partial(ipv6.check_host_address, lab), assign_address, ("lab images",))


def build_controller_steps(lab: Lab, source: ImageSource) -> list[SetupStep]:
    """Build the steps that start the controller, or PostgreSQL and several controllers."""
    if lab.controllers == 1:
        callbacks = partial(check_controller, lab), partial(start_controller, lab)
        return [SetupStep("controller", "Controller", *callbacks, ("registry program",))]
    return [
        SetupStep("postgres", "PostgreSQL", partial(check_postgres, lab), partial(start_postgres, lab), ("preflight",)),
        SetupStep(
            "controller",
            "Controllers",
            lambda: group.check_controllers(lab, network.require_addresses(lab)),
            partial(start_controllers, lab, source),
            ("registry program", "postgres"),
        ),
    ]


def build_server_steps(lab: Lab, node: str, source: ImageSource, images: Sequence[str]) -> list[SetupStep]:
    """Build the steps that create one server, load its images and install its agent."""
    server, load, agent_image, agent = (f"{kind} {node}" for kind in ("server", "images", "agent image", "agent"))
    start = partial(start_server, lab, node, source, images)
    agent_callbacks = partial(check_agent, lab, node, source), partial(install_agent, lab, node, source)
    return [
        SetupStep(server, f"Server {node}", partial(check_server, node), start, ("unpacked", "guard")),
        SetupStep(agent_image, f"Agent image on {node}", *create_agent_image_callbacks(node, source), (server,)),
        SetupStep(agent, f"Agent on {node}", *agent_callbacks, (agent_image, "controller")),
        SetupStep(load, f"Images on {node}", *create_image_load_callbacks(node, source, images), (server,)),
    ]


def build_cluster_steps(lab: Lab, source: ImageSource) -> list[SetupStep]:
    """Build the steps that create the cluster and run its first pod, which does not need the Docker Hub mirror."""
    prepared = tuple(f"{kind} {node}" for node in lab.nodes for kind in ("agent", "images"))
    return [
        SetupStep(
            "cluster", "Cluster", partial(check_cluster, lab), partial(create_cluster, lab), (*prepared, "kubectl")
        ),
        SetupStep("pod", "Test pod", partial(check_first_pod, lab), partial(run_first_pod, lab, source), ("cluster",)),
        SetupStep(
            "components",
            "Cluster components",
            partial(check_cluster_settled, lab),
            partial(cluster.wait_until_settled, lab),
            ("cluster",),
        ),
        SetupStep(
            "registry",
            "Docker Hub mirror",
            partial(check_mirror, lab, source),
            partial(start_mirror, lab, source),
            ("lab images", "network"),
            # The pods of an existing cluster may need the mirror to restart.
            yields_to=() if lab.kubeconfig.exists() else ("cluster",),
        ),
    ]


def build_addon_steps(
    lab: Lab, source: ImageSource, images: Sequence[str], on_usable: Callable[[], None]
) -> list[SetupStep]:
    """Build the steps that add the deferred images and their add-ons to a cluster that already runs pods."""
    check, build = create_image_build_callbacks(source, *images)

    def announce_and_build(report: ReportStatus) -> str:
        on_usable()
        return build(report)

    loads = [
        SetupStep(
            f"add-on images {node}",
            f"Add-on images on {node}",
            *create_image_load_callbacks(node, source, images),
            ("add-on images",),
        )
        for node in lab.nodes
    ]
    enable = partial(cluster.enable_addons, lab)
    return [
        SetupStep("add-on images", "Add-on images", check, announce_and_build, ("pod", "components", "registry")),
        *loads,
        SetupStep("add-ons", "Add-ons", lambda: None, enable, tuple(step.name for step in loads)),
    ]


def check_engine() -> str | None:
    """Return the version of the host's Docker Engine, or None if it does not respond."""
    running = engine.find_engine()
    return str(running) if running else None


def check_lab_images(lab: Lab, image_source: ImageSource) -> str | None:
    """Return a status if the host's Docker Engine has the lab's own images, otherwise None."""
    images = image_source.find(image_sources.list_host_images(lab))
    return None if images is None or image_sources.list_missing_on_host(images) else f"{len(images)} images"


def create_lab_images_action(lab: Lab, image_source: ImageSource) -> StepAction:
    """Return the step action that builds the lab's own images and loads them into the host's Docker Engine."""
    return lambda report: image_sources.format_image_origins(
        image_source.load(image_sources.list_host_images(lab), report)
    )


def create_image_build_callbacks(image_source: ImageSource, *names: str) -> tuple[StepCheck, StepAction]:
    """Return the check and the action of a step that builds or pulls images into the cache."""

    def check() -> str | None:
        images = image_source.find(names)
        return f"{len(images)} image{'s' if len(images) > 1 else ''}" if images else None

    return check, lambda report: image_sources.format_image_origins(image_source.build(names, report))


def find_unpacked_images(lab: Lab, source: ImageSource, images: Sequence[str]) -> Path | None:
    """Return the cached image store for a new server, or None if there is none."""
    server, *rest = source.get(image_sources.SERVER_IMAGES[lab.docker], *images, *AGENT_IMAGES)
    return unpacked.find_cached(server, rest)


def check_unpacked_images(lab: Lab, source: ImageSource, images: Sequence[str]) -> str | None:
    """Return a status if the servers' images are cached in unpacked form or no new server can use them, else None."""
    if not machine.is_root():
        return NOT_SHARED
    if find_unpacked_images(lab, source, images):
        return "cached"
    return "not needed" if set(lab.nodes) <= set(docker.list_names("container", lab.label)) else None


def unpack_server_images(lab: Lab, source: ImageSource, images: Sequence[str], report: ReportStatus) -> str:
    """Unpack the servers' images once for all servers, if this machine allows it."""
    server, *rest = source.get(image_sources.SERVER_IMAGES[lab.docker], *images, *AGENT_IMAGES)
    is_unpacked = unpacked.unpack_into_cache(lab, network.require_addresses(lab), server, rest, report)
    return "unpacked once for all servers" if is_unpacked else NOT_SHARED


def check_network(lab: Lab) -> str | None:
    """Return the CIDR of the lab's network, or None if the network does not exist."""
    addresses = network.find_addresses(lab)
    return str(addresses.subnet) if addresses else None


def create_network(lab: Lab) -> str:
    """Create the lab's state directory and network, and return the network's CIDR."""
    lab.directory.mkdir(parents=True, exist_ok=True, mode=0o700)
    return str(network.create_networks(lab).subnet)


def check_server(node: str) -> str | None:
    """Return the Docker version of a running server, or None if its Engine does not respond."""
    version = servers.get_engine_version(node)
    return f"Docker {version}" if version else None


def start_server(lab: Lab, node: str, source: ImageSource, images: Sequence[str], report: ReportStatus) -> str:
    """Start a server, creating it first if needed."""
    report("starting Docker Engine")
    [server] = source.get(image_sources.SERVER_IMAGES[lab.docker])

    def populate_volumes(name: str) -> None:
        if unpacked_dir := find_unpacked_images(lab, source, images):
            unpacked.populate_volumes(unpacked_dir, name)

    machine.raise_inotify_limit()
    version = servers.ensure_server(lab, node, network.require_addresses(lab), server.images[0], populate_volumes)
    return f"Docker {version}"


def create_image_load_callbacks(node: str, source: ImageSource, names: Sequence[str]) -> tuple[StepCheck, StepAction]:
    """Return the check and the action of a step that loads the missing images into a server's Docker Engine."""

    def check() -> str | None:
        images = source.get(*names)
        return None if image_sources.list_missing_on_node(node, images) else f"{len(images)} images"

    return check, lambda report: image_sources.load_missing_images(node, source.get(*names), report)


def check_mirror(lab: Lab, image_source: ImageSource) -> str | None:
    """Return a status if the Docker Hub mirror is running and has the nginx image, otherwise None."""
    [content] = image_source.get(image_sources.NGINX)
    return f"serving {content.images[0]}" if mirror.is_serving(lab, content) else None


def start_mirror(lab: Lab, image_source: ImageSource, report: ReportStatus) -> str:
    """Start the Docker Hub mirror and push the nginx image to it."""
    report("pushing nginx")
    image, content = image_source.get(image_sources.REGISTRY, image_sources.NGINX)
    return mirror.ensure_mirror(lab, network.require_addresses(lab), image, content)


def check_controller(lab: Lab) -> str | None:
    """Return a status if the lab's controller is listening, otherwise None."""
    addresses = network.require_addresses(lab)
    return f"listening on {addresses.host}" if process.is_up(lab, addresses) else None


def create_registry_binary_callbacks(lab: Lab, image_source: ImageSource) -> tuple[StepCheck, StepAction]:
    """Return the check and the action of the step that provides the controller's optional registry and restic."""

    def extract(report: ReportStatus) -> str:
        if image_source.list_available([RESTIC]):
            with suppress(Invalid):  # a bundle has only the image, so the controller uses the host's restic
                restic_binary.install_binary(lab, image_source.get_program(RESTIC, report))
        [image] = image_source.get(image_sources.REGISTRY)
        failure = registry_binary.install_binary(lab, image)
        return f"unavailable: {failure}" if failure else "binary extracted from the registry image"

    return lambda: "installed" if registry_binary.find_binary(lab) else None, extract


def start_controller(lab: Lab, report: ReportStatus) -> str:
    """Start the controller, with the fleet's registry if its binary is available."""
    report("starting")
    return process.ensure_controller(lab, network.require_addresses(lab))


def check_postgres(lab: Lab) -> str | None:
    """Return a status if the lab's PostgreSQL server accepts connections, otherwise None."""
    return f"listening on loopback port {postgres.PORT}" if postgres.is_up(lab) else None


def start_postgres(lab: Lab, report: ReportStatus) -> str:
    """Start the lab's PostgreSQL server, creating its database first if needed."""
    report("starting")
    postgres.ensure_server(lab, network.require_addresses(lab))
    return f"listening on loopback port {postgres.PORT}"


def start_controllers(lab: Lab, source: ImageSource, report: ReportStatus) -> str:
    """Start the leader and its standbys, each on its own IP address."""
    addresses = network.require_addresses(lab)
    [server] = source.get(image_sources.SERVER_IMAGES[lab.docker])
    group.assign_addresses(lab, addresses, server.images[0])
    return group.ensure_controllers(lab, addresses, report)


def create_agent_image_callbacks(node: str, image_source: ImageSource) -> tuple[StepCheck, StepAction]:
    """Return the check and the action of the step that loads the agent's image with `docker load`."""

    def check() -> str | None:
        return None if image_sources.list_missing_on_node(node, image_source.get(image_sources.AGENT)) else "loaded"

    def load(report: ReportStatus) -> str:
        agent, base = image_source.get(image_sources.AGENT, image_sources.AGENT_BASE)
        return image_sources.load_missing_images(node, [agent], report, base)

    return check, load


def check_agent(lab: Lab, node: str, image_source: ImageSource) -> str | None:
    """Return a status if a server's agent runs the current image and is connected, otherwise None."""
    [agent] = image_source.get(image_sources.AGENT)
    return "connected" if install.is_installed(lab, node, agent.ids) else None


def install_agent(lab: Lab, node: str, image_source: ImageSource, report: ReportStatus) -> str:
    """Install the agent by running the join command from `fairlead node token create` on a server."""
    [agent] = image_source.get(image_sources.AGENT)
    report("running the join command from `fairlead node token create`")
    return install.ensure_agent(lab, node, agent.images[0], agent.ids)


def check_kubectl() -> str | None:
    """Return the path of a usable kubectl, or None if there is none."""
    path = find_kubectl()
    return product_cli.shorten_path(path) if path else None


def check_cluster(lab: Lab) -> str | None:
    """Return a status if the spec is applied and every server is a Ready node, otherwise None."""
    is_done = not lab.spec_changed_marker.exists() and cluster.is_ready(lab)
    return f"{len(lab.nodes)} of {len(lab.nodes)} nodes Ready" if is_done else None


def create_cluster(lab: Lab, report: ReportStatus) -> str:
    """Apply the spec and wait until every server is a Ready node and pods can run."""
    lab.first_pod_marker.unlink(missing_ok=True)  # the marker applies to the cluster before this change
    report(f"fairlead apply -f {product_cli.shorten_path(prepare_spec(lab))}")
    return cluster.ensure_cluster(lab, report)


def check_cluster_settled(lab: Lab) -> str | None:
    """Return the status text "up to date" if the lab's cluster has no running operation, otherwise None."""
    return "up to date" if cluster.is_settled(lab) else None


def check_first_pod(lab: Lab) -> str | None:
    """Return a status if a pod has already run in the lab's cluster, otherwise None."""
    return "ran successfully" if lab.first_pod_marker.exists() else None


def run_first_pod(lab: Lab, image_source: ImageSource, report: ReportStatus) -> str:
    """Run an idle pod from an image that the servers already have, and record that it ran."""
    [image] = image_source.get(image_sources.PAUSE)
    status = first_pod.run_pod(lab, image.images[0], report)
    lab.first_pod_marker.touch()
    return status
