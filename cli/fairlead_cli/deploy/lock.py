"""Keeps two commands from changing one project at the same time, with a Kubernetes Lease.

The holder renews the Lease in a thread. A waiting command takes a Lease that has not changed for `LEASE_SECONDS`, so
no two clocks are compared. Every write to the Lease names the version that was read, so only one of two commands wins.
Before each change to the project, the holder renews a Lease that may have expired, as after a laptop's sleep.
"""

from __future__ import annotations

import secrets
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from datetime import UTC, datetime
from http import HTTPStatus

from fairlead_cli.deploy.session import Namespace
from fairlead_cli.deploy.translation.inputs import Document
from fairlead_cli.deploy.translation.objects import build_object
from fairlead_cli.kubeconfigs.api_client import PATIENCE_SECONDS, ApiError
from fairlead_cli.render.console import print_err
from fairlead_wire.errors import FairleadError, Refused
from fairlead_wire.kubernetes.leases import LeaseWatch, get_holder
from fairlead_wire.reasons import Reason

NAME = "fairlead-deploy"
LEASE_SECONDS = 30
RENEWAL_SECONDS = 5.0
MAX_WAIT_SECONDS = 1800.0
POLL_SECONDS = 1.0


class _Lease:
    def __init__(self, namespace: Namespace, user: str) -> None:
        self._namespace = namespace
        self._identity = f"{user} ({secrets.token_hex(4)})"
        self._path = namespace.format_path("Lease", NAME)
        self._renewed_at = 0.0
        self._is_released = threading.Event()
        self._renewer = threading.Thread(target=self._keep_renewing, daemon=True, name="renew-lease")

    def acquire(self) -> None:
        deadline = time.monotonic() + MAX_WAIT_SECONDS
        watch = LeaseWatch()
        shown = None
        while time.monotonic() < deadline:
            lease = self._namespace.api.get(self._path)
            holder = watch.find_active_holder(lease, time.monotonic(), LEASE_SECONDS)
            if holder in ("", self._identity) and self._write(lease, PATIENCE_SECONDS):
                self._renewer.start()
                return
            if holder and holder != shown:
                print_err(f"Waiting for {holder} to finish. The lock of a killed command expires in {LEASE_SECONDS} s.")
                shown = holder
            time.sleep(POLL_SECONDS)
        raise Refused(
            f"{shown} is still changing project {self._namespace.name}. Nothing was changed.",
            "Run the command again when that change has finished.",
            reason=Reason.PROJECT_LOCKED,
        )

    def check(self) -> None:
        """Raise `Refused` if another command has taken the Lease."""
        while not 0 <= time.time() - self._renewed_at < LEASE_SECONDS / 3:
            self._renew(PATIENCE_SECONDS)

    def _keep_renewing(self) -> None:
        with closing(self._namespace.api):
            while not self._is_released.wait(RENEWAL_SECONDS):
                with suppress(FairleadError):  # `check` reports a lasting failure.
                    self._renew(0)

    def release(self) -> None:
        self._is_released.set()
        self._renewer.join(RENEWAL_SECONDS)  # A renewal would make the deletion fail.
        with suppress(FairleadError):  # The Lease then expires.
            lease = self._namespace.api.get(self._path, POLL_SECONDS)
            if lease and get_holder(lease) == self._identity:
                condition = {"preconditions": {"resourceVersion": lease["metadata"]["resourceVersion"]}}
                self._namespace.api.send("DELETE", self._path, condition, patience=0)

    def _renew(self, patience: float) -> None:
        lease = self._namespace.api.get(self._path, patience)
        if get_holder(lease) != self._identity:
            raise Refused(
                f"This command lost its lock on project {self._namespace.name}, and has stopped.",
                "Check `fairlead app history`, and run the command again.",
                reason=Reason.PROJECT_LOCKED,
            )
        self._write(lease, patience)

    def _write(self, current: Document | None, patience: float) -> bool:
        """Make this command the holder, and return False if the Lease has changed since it was read."""
        started_at = time.time()
        spec = {
            "holderIdentity": self._identity,
            "leaseDurationSeconds": LEASE_SECONDS,
            "renewTime": datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ"),
        }
        try:
            if current:
                self._namespace.api.send("PUT", self._path, {**current, "spec": spec}, patience=patience)
            else:
                lease = build_object("Lease", self._namespace.name, NAME, spec=spec)
                self._namespace.api.send("POST", self._namespace.format_path("Lease"), lease, patience=patience)
        except ApiError as error:
            is_outdated = error.status == HTTPStatus.CONFLICT or (current and error.status == HTTPStatus.NOT_FOUND)
            if not is_outdated:
                raise
            return False
        self._renewed_at = started_at
        return True


@contextmanager
def lock_project(namespace: Namespace, user: str) -> Iterator[Namespace]:
    """Wait for a project's lock, and yield its namespace, whose changes fail once the lock is lost."""
    lease = _Lease(namespace, user)
    lease.acquire()
    try:
        yield replace(namespace, check_lock=lease.check)
    finally:
        lease.release()
