"""Runs `kubectl exec` with the user's own credential, whatever their kubeconfig selects."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from fairlead_cli.bringup.kubectl import find_kubectl
from fairlead_cli.deploy.session import Session
from fairlead_cli.kubeconfigs.issuing import write_kubeconfig
from fairlead_cli.kubeconfigs.kubeconfig_file import build_kubeconfig
from fairlead_wire.errors import Missing


def require_kubectl() -> str:
    """Return the path of kubectl. Raises `Missing`."""
    if path := find_kubectl() or shutil.which("kubectl"):
        return str(path)
    raise Missing("This command requires kubectl.", "Install it: https://kubernetes.io/docs/tasks/tools/")


@contextmanager
def open_exec_command(session: Session, namespace: str, pod: str, container: str) -> Iterator[list[str]]:
    """Yield the start of a command that runs a program in a container. Options and `--` must follow."""
    program = require_kubectl()
    session.api.get("/version")  # This renews the certificate if it is due.
    server = session.api.find_server()
    access = session.api.access
    config = build_kubeconfig(
        session.access.cluster,
        server["server"],
        access.ca_bundle.encode(),
        access.certificate.encode(),
        access.key.encode(),
    )
    config["clusters"][0]["cluster"] |= server
    with TemporaryDirectory(prefix="fairlead-") as directory:
        path = Path(directory, "kubeconfig")
        write_kubeconfig(path, config)
        yield [program, f"--kubeconfig={path}", f"--namespace={namespace}", "exec", pod, f"--container={container}"]
