"""Copies a local directory into a project's volume.

The files are uploaded to a hidden directory in the volume while its services still run. Only a complete upload
replaces the contents, and the services are stopped only for that step.
"""

from __future__ import annotations

import difflib
import secrets
import subprocess
import tarfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from fairlead_cli.deploy.copies import ProjectCopies, get_volume_name
from fairlead_cli.deploy.decisions.marks import read_mark
from fairlead_cli.deploy.decisions.releases import CLAIM
from fairlead_cli.deploy.decisions.restore_points import ID_LENGTH
from fairlead_cli.deploy.deployment import read_limits
from fairlead_cli.deploy.history import History
from fairlead_cli.deploy.kubectl import open_exec_command
from fairlead_cli.deploy.pausing import resume_services, stop_services
from fairlead_cli.deploy.session import Namespace, Session
from fairlead_cli.deploy.translation.inputs import Document
from fairlead_cli.deploy.translation.objects import (
    build_object,
    get_name,
    get_pod_template,
    list_claims,
)
from fairlead_cli.deploy.translation.volumes import build_claim, choose_default_size
from fairlead_cli.deploy.translation.workloads import build_helper_pod
from fairlead_cli.deploy.waiting import POLL_SECONDS, Waiter, WorkloadFailure
from fairlead_cli.render.console import print_err
from fairlead_wire.display.sizes import format_size
from fairlead_wire.errors import FairleadError, Missing, Overdue, Refused
from fairlead_wire.kubernetes.object_fields import get_annotations, get_field, is_pod_ready
from fairlead_wire.protocol.projects import INCOMPLETE_ANNOTATION, MARK_ANNOTATION, CopyPurpose, DataMark
from fairlead_wire.reasons import Reason

HELPER = "fairlead-copy"
MAX_COPY_SECONDS = 86_400
PROGRESS_SECONDS = 5.0
_STAGING = ".fairlead-upload"
_OLD = ".fairlead-replaced"
_CONTENTS = f"find . -mindepth 1 -maxdepth 1 ! -name {_STAGING} ! -name {_OLD} ! -name lost+found"
_LIST = f'cd "$0" && {_CONTENTS} | head -n 1'
_UPLOAD = f'cd "$0" && rm -rf {_STAGING} && mkdir {_STAGING} && tar -x --numeric-owner -C {_STAGING}'
_DISCARD = f'cd "$0" && rm -rf {_STAGING}'
_SWITCH = f"""set -e; cd "$0"; old=$(mkdir -p {_OLD} && mktemp -d {_OLD}/XXXXXX)
{_CONTENTS} -exec mv {{}} "$old/" ';'
[ -z "$({_CONTENTS})" ]
find {_STAGING} -mindepth 1 -maxdepth 1 -exec mv {{}} . ';'
chown "$(stat -c %u:%g {_STAGING})" .; chmod "$(stat -c %a {_STAGING})" .
rmdir {_STAGING}; rm -rf {_OLD}; sync
"""


def require_known_volume(namespace: Namespace, volume: str) -> None:
    """Raise `Missing` if a project has a release but not this volume, because no service would read the copy."""
    known = sorted(map(get_name, namespace.list_objects(CLAIM, "")))
    if volume in known or not History(namespace).releases:
        return
    similar = [name for name in known if name.endswith(f"-{volume}")] or difflib.get_close_matches(volume, known, 1)
    choice = f"Use {' or '.join(similar)}. " if similar else ""
    raise Missing(
        f"Project {namespace.name} has no volume {volume}. Its volumes: {', '.join(known) or 'none'}.",
        f"{choice}To create a volume for the next release, add `--create`.",
        reason=Reason.VOLUME_NOT_FOUND,
    )


@dataclass(frozen=True)
class VolumeCopy:
    """One copy into the claim `volume` of a locked namespace. `owner` replaces the files' user ID and group ID."""

    session: Session
    namespace: Namespace
    source: Path
    volume: str
    owner: tuple[int, int] | None
    replaces: bool
    timeout: float
    makes_copies: bool = True

    def run(self) -> int:
        """Copy the directory, and return the number of bytes. Raises `FairleadError`."""
        with self._run_helper():
            self._require_empty()
            try:
                size = self._upload()
            except BaseException:
                self._discard_upload()
                raise
            stopped = self._replace_contents()
        try:
            Waiter(self.namespace, self.timeout).wait(stopped)
        except WorkloadFailure as failure:
            raise FairleadError(
                f"The files were copied, but {failure.service} is not ready: {failure.cause}.",
                f"Run `fairlead app logs {failure.service}`. If it cannot access the files, copy them with `--owner`.",
                reason=Reason.RELEASE_FAILED,
            ) from None
        print_err("Creating a copy of the new contents.")
        ProjectCopies(self.session, self.namespace.name).copy_after_change(waits=True)
        return size

    def _save_contents(self) -> None:
        """Copy the contents with their last writes. That copy also has the upload, in its hidden directory."""
        copies = ProjectCopies(self.session, self.namespace.name)
        print_err("Creating a copy of the present contents.")
        try:
            operations = copies.wait(copies.start(CopyPurpose.BEFORE_REPLACEMENT))
            own = next((item for item in operations if get_volume_name(item.claim) == self.volume), None)
            if own is None:
                raise Refused("The volume gets no copies.")
        except FairleadError as error:
            raise Refused(
                f"Cannot keep the present contents of volume {self.volume}. Nothing was changed. {error.message}",
                f"{error.next_step} To delete the contents permanently, add `--no-copy`.".lstrip(),
                reason=error.reason,
            ) from None
        command = f"fairlead app restore {own.backup.instant[:ID_LENGTH]} -p {self.namespace.name}"
        print_err(f"To return to them within a week, run `{command}`.")

    def _discard_upload(self) -> None:
        """Delete what remains of an upload. A database does not initialize a directory that has other files."""
        with suppress(FairleadError):
            self._execute(_DISCARD)

    def _require_empty(self) -> None:
        if not self.replaces and self._execute(_LIST):
            raise Refused(
                f"Volume {self.volume} is not empty. Nothing was changed.",
                "Add `--replace` to replace its contents.",
            )

    @contextmanager
    def _run_helper(self) -> Iterator[None]:
        namespace = self.namespace
        if namespace.get(CLAIM, self.volume) is None:
            print_err(f"Creating the volume {self.volume}.")
            size = choose_default_size(read_limits(namespace).storage_quota_bytes)
            namespace.apply(build_claim(namespace.name, self.volume, size))
        # Before the first release, any service may need several of these volumes, so they must share a node.
        others = [] if namespace.list_objects("Deployment") else map(get_name, namespace.list_objects(CLAIM))
        spec = build_helper_pod(sorted({self.volume, *others}), ["sleep", str(MAX_COPY_SECONDS)])
        namespace.delete("Pod", HELPER)
        self._wait_until(lambda: namespace.get("Pod", HELPER) is None, "the pod of an earlier copy has stopped")
        namespace.apply(build_object("Pod", namespace.name, HELPER, spec=spec))
        try:
            self._wait_until(lambda: is_pod_ready(namespace.get("Pod", HELPER)), f"pod {HELPER} has started")
            yield
        finally:
            with suppress(FairleadError):
                namespace.delete("Pod", HELPER)

    def _replace_contents(self) -> list[Document]:
        """Stop the volume's services, move the upload into place, start the services, and return their Deployments."""
        namespace = self.namespace
        users = self._list_users("Deployment")
        workloads = [*users, *self._list_users("CronJob")]
        is_intact = INCOMPLETE_ANNOTATION not in get_annotations(namespace.get(CLAIM, self.volume))
        try:
            stop_services(namespace, workloads)
            self._wait_until(lambda: not self._list_other_pods(), f"no other pod uses volume {self.volume}")
            self._require_empty()  # A service may have written a file during the upload.
            if self.makes_copies and self.replaces and self._execute(_LIST):
                self._save_contents()
            is_intact = False
            self._mark_incomplete("true")
            self._execute(_SWITCH)
            self._mark_incomplete(None)
            is_intact = True
        finally:
            if is_intact:
                self._discard_upload()
                resume_services(namespace, workloads)
            else:
                print_err("The volume may be incomplete, so its services stay stopped. Copy again with --replace.")
        return users

    def _mark_incomplete(self, value: str | None) -> None:
        annotations = {INCOMPLETE_ANNOTATION: value}
        if value:  # The next release runs its jobs on the new data, even if nothing else has changed.
            mark = read_mark(self.namespace.get(CLAIM, self.volume) or {}) or DataMark()
            annotations[MARK_ANNOTATION] = str(DataMark(mark.release, serial=secrets.token_hex(4)))
        self.namespace.patch(CLAIM, self.volume, {"metadata": {"annotations": annotations}})

    def _list_users(self, kind: str) -> list[Document]:
        return [item for item in self.namespace.list_objects(kind) if self._is_user(get_pod_template(item))]

    def _is_user(self, pod: Document) -> bool:
        return self.volume in list_claims(pod)

    def _list_other_pods(self) -> Sequence[Document]:
        pods = filter(self._is_user, self.namespace.list_objects("Pod", ""))
        running = (pod for pod in pods if get_field(pod, "status", "phase") not in ("Succeeded", "Failed"))
        return [pod for pod in running if get_name(pod) != HELPER]

    def _upload(self) -> int:
        size = 0
        shown_at = time.monotonic()

        def adjust(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
            nonlocal size, shown_at
            if time.monotonic() - shown_at >= PROGRESS_SECONDS:
                print_err(f"  Copied {format_size(size) or 'nothing'} so far.")
                shown_at = time.monotonic()
            size += member.size
            member.uid, member.gid = self.owner or (member.uid, member.gid)
            return None if member.isdev() or member.name == "./lost+found" else member

        with self._start(_UPLOAD) as process:
            with (
                suppress(BrokenPipeError),
                tarfile.open(fileobj=process.stdin, mode="w|", format=tarfile.GNU_FORMAT) as archive,
            ):
                archive.add(self.source.resolve(), ".", filter=adjust)
            self._finish(process)
        return size

    def _execute(self, script: str) -> bytes:
        self.namespace.check_lock()
        with self._start(script) as process:
            return self._finish(process)

    @contextmanager
    def _start(self, script: str) -> Iterator[subprocess.Popen[bytes]]:
        with open_exec_command(self.session, self.namespace.name, HELPER, "helper") as command:
            arguments = [*command, "--stdin", "--", "sh", "-c", script, f"/volumes/{self.volume}"]
            process = subprocess.Popen(arguments, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
            with process:
                try:
                    yield process
                finally:
                    process.kill()

    def _finish(self, process: subprocess.Popen[bytes]) -> bytes:
        with suppress(subprocess.TimeoutExpired):
            output, _ = process.communicate(timeout=self.timeout)
            if process.returncode == 0:
                return output
        raise FairleadError(
            f"Cannot copy the files into volume {self.volume}.",
            "Check the error above and the server's free disk space, and run the command again.",
        )

    def _wait_until(self, condition: Callable[[], bool], description: str) -> None:
        deadline = time.monotonic() + self.timeout
        while not condition():
            if time.monotonic() >= deadline:
                raise Overdue(
                    f"Timed out while waiting until {description}. The volume's contents were not changed.",
                    f"Run `kubectl -n {self.namespace.name} get pods,events` for the cause.",
                )
            time.sleep(POLL_SECONDS)
