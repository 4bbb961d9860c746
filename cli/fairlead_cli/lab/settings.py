"""Resolves and saves a lab's settings. An option overrides the saved value, which overrides the default."""

from __future__ import annotations

from pathlib import Path

from fairlead_cli.bringup.processes import StepError
from fairlead_cli.lab.names import (
    DEFAULT_SERVERS,
    AddonSet,
    DockerVersion,
    Lab,
    LabImageOrigin,
    PodRuntime,
    SecurityProfile,
)


def resolve_lab(
    name: str,
    servers: int | None = None,
    control_planes: int | None = None,
    zones: int = 0,
    docker: DockerVersion | None = None,
    kubernetes: str = "",
    controllers: int | None = None,
) -> Lab:
    """Return the lab that `up` creates, using the saved value for each setting that is not given.

    Raises StepError for invalid settings, and for fewer servers or controllers than the lab already has.
    """
    saved_count = load_server_count(name)
    count = servers if servers is not None else saved_count or DEFAULT_SERVERS
    if saved_count is not None and 0 < count < saved_count and has_started(Lab(name)):
        raise StepError(
            f"lab `{name}` already has {saved_count} servers, and `fairlead lab up` cannot remove servers",
            f"Set --servers to {saved_count} or more, or remove the lab first with "
            f"`{Lab(name).format_command('down')}`",
        )
    control_plane_count = control_planes if control_planes is not None else load_control_plane_count(name)
    release = kubernetes or load_kubernetes_release(name)
    controller_count = controllers if controllers is not None else load_controller_count(name)
    lab = Lab(name, count, zones, docker or load_docker_version(name), release, control_plane_count, controller_count)
    _check_controller_count(lab)
    return lab


def _check_controller_count(lab: Lab) -> None:
    """Raise StepError if the lab already has a fleet that cannot change to this number of controllers."""
    saved_count = load_controller_count(lab.name)
    down = lab.format_command("down")
    if not has_fleet(lab):
        return
    if saved_count == 1 and lab.controllers > 1:
        raise StepError(
            f"lab `{lab.name}` has one controller with SQLite, and several controllers require PostgreSQL",
            f"Create another lab with --name, or remove this lab first with `{down}`",
        )
    if lab.controllers < saved_count:
        raise StepError(
            f"lab `{lab.name}` already has {saved_count} controllers, and `fairlead lab up` cannot remove controllers",
            f"Omit --controllers, or remove the lab first with `{down}`",
        )


def has_started(lab: Lab) -> bool:
    """Return whether the lab may have servers. After failed preflight checks, it has none and can still shrink."""
    return has_fleet(lab) or (lab.directory / "servers").exists()


def has_fleet(lab: Lab) -> bool:
    """Return whether the creation of the lab's fleet has started."""
    return lab.controller_data.exists() or lab.get_controller_data(0).exists()


def load_controller_count(name: str) -> int:
    """Return the saved number of controllers, or 1 by default."""
    return _read_integer(Lab(name).controller_count_file) or 1


def load_server_count(name: str) -> int | None:
    """Return the saved number of servers, or None if the lab does not exist."""
    return _read_integer(Lab(name).server_count_file)


def load_control_plane_count(name: str) -> int:
    """Return the saved number of control plane nodes, or 1 by default."""
    return _read_integer(Lab(name).control_plane_count_file) or 1


def _read_integer(path: Path) -> int | None:
    """Return the integer in a lab's setting file, or None if the file is unreadable or invalid."""
    try:
        return int(path.read_text(encoding="ascii"))
    except (OSError, ValueError):
        return None


def load_docker_version(name: str) -> DockerVersion:
    """Return the saved Docker version of the lab's newest servers, or Debian's by default."""
    try:
        return DockerVersion(Lab(name).docker_version_file.read_text(encoding="ascii").strip())
    except (OSError, ValueError):
        return DockerVersion.DEBIAN


def load_kubernetes_release(name: str) -> str:
    """Return the saved Kubernetes release, or an empty string if none was requested."""
    try:
        return Lab(name).release_file.read_text(encoding="ascii").strip()
    except (OSError, ValueError):
        return ""


def save_settings(lab: Lab) -> None:
    """Save a lab's settings. `up` does this first, so that an interrupted run continues with the same settings."""
    settings = {
        lab.server_count_file: lab.servers,
        lab.control_plane_count_file: lab.control_planes,
        lab.controller_count_file: lab.controllers,
        lab.docker_version_file: lab.docker,
        lab.release_file: lab.kubernetes,
    }
    for path, value in settings.items():
        _write_setting(path, value)


def load_addons(name: str) -> AddonSet:
    """Return the saved add-on set, or `USUAL` for a lab that was created before this setting existed."""
    try:
        return AddonSet(Lab(name).addons_file.read_text(encoding="ascii").strip())
    except (OSError, ValueError):
        return AddonSet.USUAL


def save_addons(lab: Lab, addons: AddonSet) -> None:
    """Save the add-on set, and make `up` apply the spec again if the set has changed."""
    if addons is not load_addons(lab.name):
        _write_setting(lab.spec_changed_marker, "")
    _write_setting(lab.addons_file, addons)


def load_profile(name: str) -> SecurityProfile:
    """Return the saved security profile, or `DEFAULT` if none was requested."""
    try:
        return SecurityProfile(Lab(name).profile_file.read_text(encoding="ascii").strip())
    except (OSError, ValueError):
        return SecurityProfile.DEFAULT


def save_profile(lab: Lab, profile: SecurityProfile) -> None:
    """Save the security profile, and make `up` apply the spec again if the profile has changed."""
    if profile is not load_profile(lab.name):
        _write_setting(lab.spec_changed_marker, "")
    _write_setting(lab.profile_file, profile)


def load_runtime(name: str) -> PodRuntime:
    """Return the saved pod runtime, or `DOCKER` if none was requested."""
    try:
        return PodRuntime(Lab(name).pod_runtime_file.read_text(encoding="ascii").strip())
    except (OSError, ValueError):
        return PodRuntime.DOCKER


def save_runtime(lab: Lab, runtime: PodRuntime) -> None:
    """Save the pod runtime, and make `up` apply the spec again if the runtime has changed."""
    if runtime is not load_runtime(lab.name):
        _write_setting(lab.spec_changed_marker, "")
    _write_setting(lab.pod_runtime_file, runtime)


def enable_dual_stack(lab: Lab) -> None:
    """Record that the lab is dual-stack. Raises StepError if the lab was created with only IPv4."""
    if has_started(lab) and not lab.dual_stack_marker.exists():
        raise StepError(
            f"lab `{lab.name}` has only IPv4, and an existing cluster cannot change to dual stack",
            f"Create another lab with --name, or remove this lab first with `{lab.format_command('down')}`",
        )
    _write_setting(lab.dual_stack_marker, "")


def can_defer_addons(lab: Lab) -> bool:
    """Return whether the cluster has no add-ons yet, so that a spec without add-ons removes nothing."""
    return lab.addons_deferred_marker.exists() or not has_fleet(lab)


def save_addons_deferred(lab: Lab, is_deferred: bool) -> None:
    """Record whether the cluster must run without add-ons. When that ends, `up` applies the spec again."""
    if is_deferred:
        _write_setting(lab.addons_deferred_marker, "")
    elif lab.addons_deferred_marker.exists():
        lab.addons_deferred_marker.replace(lab.spec_changed_marker)


def load_image_origin(name: str) -> LabImageOrigin:
    """Return the saved origin of the lab's images, or `AUTO` by default."""
    try:
        return LabImageOrigin(Lab(name).image_origin_file.read_text(encoding="ascii").strip())
    except (OSError, ValueError):
        return LabImageOrigin.AUTO


def save_image_origin(lab: Lab, origin: LabImageOrigin) -> None:
    """Save the origin of the lab's images, so that a later run does not replace them when the network changes."""
    _write_setting(lab.image_origin_file, origin)


def _write_setting(path: Path, value: object) -> None:
    """Atomically write one setting of a lab to its own file."""
    path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    temporary = path.with_name(f".{path.name}")
    temporary.write_text(f"{value}\n", encoding="ascii")
    temporary.replace(path)  # atomically, because an empty file would be read as the default
