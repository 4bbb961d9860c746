"""Preflight checks of the programs that pod volumes need, and of volume data that a new kubelet would lose."""

from __future__ import annotations

from collections.abc import Iterator
from posixpath import dirname

from fairlead_controller.plan.catalog import KUBELET
from fairlead_controller.plan.validation.preflight.context import (
    PreflightContext,
    PreflightIssue,
    build_error,
    build_warning,
)
from fairlead_wire.protocol.inspection import KubeletFolder
from fairlead_wire.protocol.task import get_container_name

_PACKAGES = {
    "mount (util-linux on Fedora and RHEL)": ("mount", "umount"),
    "nfs-common (nfs-utils on Fedora and RHEL)": ("mount.nfs",),
}
"""The programs that the kubelet calls, by the package that provides them."""
_KUBELET_IMAGE_PHRASE = "the kubelet container, which the next `fairlead apply` replaces"


def check_mount_programs(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Check that the server has the mount programs, because the kubelet uses the server's and not its image's."""
    calls = "will need after the next apply" if context.kubelet_sees_image else "needs"
    for package, programs in _PACKAGES.items():
        if missing := [f"`{name}`" for name in programs if name in context.inspection.missing_programs]:
            yield build_error(
                f"The server is missing {' and '.join(missing)}, which the kubelet {calls} to mount pod volumes.",
                f"Install the package {package}.",
            )


def check_kubelet_directories(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Check whether pods use directories inside the kubelet's container, which the next apply replaces.

    This applies only to a kubelet that uses its image's file system.
    """
    if not context.kubelet_sees_image:
        return
    if not context.inspection.kubelet_folders_known:
        yield build_error(
            f"Cannot determine whether pods store files inside {_KUBELET_IMAGE_PHRASE}. Any such files would be lost.",
            "Upgrade the agent so that it can check (see docs/reference/upgrade-fairlead.md). "
            f"If Docker does not use overlay storage, check manually with `docker diff {get_container_name(KUBELET)}`.",
        )
    for directory in context.inspection.kubelet_folders:
        yield _build_unsaved_files_error(directory) if directory.unsaved else _build_directory_in_use_warning(directory)


def _build_unsaved_files_error(directory: KubeletFolder) -> PreflightIssue:
    """Return the error for pod files that exist only inside the kubelet's container."""
    # `docker cp -a` would make root the owner of the files.
    export_command = f"docker cp {get_container_name(KUBELET)}:{directory.path} -"
    copy_command = f"{export_command} | tar -x --keep-directory-symlink -C {dirname(directory.path)}"
    pods = ", ".join(directory.pods)
    return build_error(
        f"Pod files in {directory.path} exist only inside {_KUBELET_IMAGE_PHRASE}. They will be lost unless you copy "
        "them to the server.",
        (f"Stop the pods that use them ({pods}), then run" if pods else "Run")
        + f" `{copy_command}` on the server (this overwrites files with the same name). Then apply the spec"
        + (" and start the pods again." if pods else "."),
    )


def _build_directory_in_use_warning(directory: KubeletFolder) -> PreflightIssue:
    """Return the warning for pods that use a directory from the kubelet's image."""
    return build_warning(
        f"Pods ({', '.join(directory.pods)}) mount {directory.path} from inside {_KUBELET_IMAGE_PHRASE}.",
        f"Make sure that {directory.path} on the server has the files that these pods need. After the apply, "
        "recreate these pods so that they mount the server's directory.",
    )
