"""The interfaces through which the agent acts on its host. The Docker interface is in `runtime.port`.

All paths are host paths, and every call has its own timeout. `tests/fairlead_testing` has in-memory implementations.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Protocol, runtime_checkable

from fairlead_agent.machine.instructions import PROBE_TIMEOUT_SECONDS
from fairlead_agent.machine.outcomes import ApplyResult as ApplyResult
from fairlead_agent.machine.outcomes import LivenessResult
from fairlead_agent.machine.outcomes import ProbeResult as ProbeResult
from fairlead_agent.runtime.port import Runtime
from fairlead_wire.protocol.actions import Action
from fairlead_wire.protocol.assignment import CertificateSpec, FileSpec, ObjectSpec, Question
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.snapshots import Snapshot
from fairlead_wire.protocol.task import Footprint, Probe, TaskSpec


class HostFailure(Exception):
    """An operation on the host failed or was refused. The message says how to fix the problem."""


class PermanentFailure(HostFailure):
    """An operation on the host failed, and will fail again until a user fixes the cause."""


class SnapshotDamaged(PermanentFailure):
    """No intact copy of an etcd snapshot is available."""


class DiskFull(PermanentFailure):
    """The disk has too little free space for an operation."""


class DownloadInterrupted(HostFailure):
    """A download from the controller stalled or lost its connection."""


class Host(Protocol):
    """Access to the server's files, directories and mounts. Every method may raise `HostFailure`."""

    async def read_facts(self, runtime: Runtime) -> Facts:
        """Return the facts about the host and its Docker Engine that are reported to the controller."""

    def read_boot_id(self) -> str:
        """Return an ID that changes with every boot of the host: the kernel's boot ID and a random marker in /run."""
        ...

    async def make_directory(self, spec: str, cluster: str) -> None:
        """Create a directory and record it in the cluster's ledger. This is idempotent.

        `spec` is "/path", or "/path:rshared" to also make it a shared mount point.
        """
        ...

    async def read_file_digest(self, path: str) -> str:
        """Return the hexadecimal SHA-256 of a file's content, or "" if the file does not exist."""
        ...

    async def read_file_mode(self, path: str) -> int:
        """Return a file's permission bits, or 0 if the file does not exist."""
        ...

    async def read_file_ctime(self, path: str) -> int:
        """Return when a file last changed in Unix milliseconds, or 0 if the file does not exist."""
        ...

    async def write_file(self, file: FileSpec, cluster: str) -> None:
        """Write a host file atomically and durably, and record it in the cluster's undo log (ledger)."""
        ...

    async def read_file(self, path: str) -> bytes:
        """Return a file's content. Raises `HostFailure` if the file does not exist."""
        ...

    async def write_key_and_certificate(
        self, spec: CertificateSpec, key_pem: bytes, certificate_pem: bytes, cluster: str
    ) -> None:
        """Write the key (mode 0600) and then the certificate, each atomically, and record them in the ledger."""
        ...

    async def clean_footprint(self, footprint: Footprint, destroy_data: bool, runtime: Runtime) -> tuple[str, ...]:
        """Remove what a component has left on the host, and return a message for each item that remains."""
        ...

    async def list_ledgers(self) -> tuple[str, ...]:
        """Return the names of all non-empty undo logs (ledgers) of host changes."""
        ...

    async def undo_ledger(self, cluster: str) -> tuple[str, ...]:
        """Restore the host to its state before the cluster, and return a message for each item that remains."""
        ...


@runtime_checkable
class FileChangeSource(Protocol):
    """A host implementation that notifies the agent immediately when a managed file is edited.

    Otherwise the periodic resync finds them.
    """

    def watch_changes(self) -> AsyncIterator[str]:
        """Yield the path of each managed file that changes from now on."""
        ...


class Prober(Protocol):
    """Runs health probes against the components on this node."""

    async def probe(self, probe: Probe, seconds: float = PROBE_TIMEOUT_SECONDS) -> ProbeResult:
        """Run one probe and return its result within `seconds`. An unhealthy component does not raise."""
        ...


class LivenessProber(Protocol):
    """Tests whether the components on this node hang."""

    async def probe_liveness(self, component: str, probe: Probe) -> LivenessResult:
        """Run one liveness probe, which can take 15 seconds."""
        ...


class ObjectApplier(Protocol):
    """Applies and deletes Kubernetes objects through this node's API server."""

    async def apply(self, spec: ObjectSpec) -> ApplyResult:
        """Create or update an object."""

    async def remove(self, path: str) -> ApplyResult:
        """Delete an object. An object that is already gone counts as a success."""
        ...

    async def prune(self, path: str) -> ApplyResult:
        """Delete an object that was dropped from the manifests, unless it stores data or is marked to be kept."""
        ...


class ConnectivityChecker(Protocol):
    """Runs connectivity checks from an address in this node's pod network."""

    async def set_pod_address(self, address: str) -> None:
        """Attach to the pod network with this address, like a pod, and accept the checks of other nodes.

        An empty address detaches. Raises `HostFailure`, which leaves the checker detached.
        """
        ...

    async def run_checks(self, checks: Sequence[Question]) -> Mapping[str, ProbeResult]:
        """Run connectivity checks and return their results by name within 5 seconds.

        A check without a source address runs from the host's network. Raises `HostFailure` if no check can run from the
        pod address.
        """
        ...


class EtcdData(Protocol):
    """Changes this node's etcd data for a restore. Every method is idempotent, also after a crash at any point.

    Every method may raise `HostFailure` or `RuntimeFailure`.
    """

    async def perform(self, action: Action, node: str) -> tuple[Snapshot, ...]:
        """Perform an action for the etcd member named `node`, and return the snapshots to report."""
        ...

    async def finish_switch(self) -> None:
        """Complete a switch of data directories that was interrupted, if any. etcd must not start before that."""
        ...

    async def delete_copies(self) -> None:
        """Delete the staged data, and the previous data that restores have kept."""
        ...


class Rebooter(Protocol):
    """Reboots the server. Every method may raise `HostFailure`."""

    async def reboot_once(self, operation_id: str) -> None:
        """Return if the server has rebooted for this operation. Otherwise reboot it, which ends this process."""
        ...

    async def end_boot(self, boot_id: str) -> None:
        """Request a reboot unless the boot with this ID has already ended."""
        ...


class SecretRewriter(Protocol):
    """Writes the cluster's Secrets again during a key rotation."""

    async def perform(self, action: Action) -> None:
        """Perform `REWRITE_SECRETS` or `RENEW_TOKEN_SECRETS`. Both are idempotent. Raises `HostFailure`."""
        ...


class Policy(Protocol):
    """The limits on what any controller may request of this node."""

    def find_task_refusal(self, task: TaskSpec) -> str:
        """Return why the node policy forbids the task, or "" if it is allowed."""
        ...

    def find_file_refusal(self, path: str) -> str:
        """Return why the node policy forbids writing to this path, or "" if it is allowed."""

    def find_image_refusal(self, reference: str) -> str:
        """Return why the node policy forbids the image, or "" if it is allowed."""
        ...

    def find_check_refusal(self) -> str:
        """Return why the node policy forbids connectivity checks, or "" if they are allowed."""
        ...


class RelayTargets(Protocol):
    """Opens connections to the local services that relays may reach."""

    async def connect(self, target: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Connect to a named target. Raises `HostFailure` if it is not on the allowlist or does not respond."""
        ...


class PodRuntimeHooks(Protocol):
    """The host's part in running pods outside Docker. Both methods ignore other components, and raise HostFailure."""

    async def prepare(self, task: TaskSpec) -> None:
        """Write the node's own settings for a runtime that is about to start."""

    async def remove_pods(self, footprint: Footprint) -> None:
        """Kill the pods that a footprint lists."""
