"""A fleet whose agents run the real `HelmReleaseReconciler`, with the invariants of Helm releases."""

from __future__ import annotations

import asyncio
import base64
import json
from collections.abc import Callable
from contextvars import Context
from dataclasses import dataclass, field, replace
from typing import Any

from fairlead_controller.model.operation import Operation, OperationKind, OperationState
from fairlead_controller.plan.desired.helm_releases import read_chart, read_helm_releases
from fairlead_testing.simulation.mixed.fleet import MixedFleet
from fairlead_testing.simulation.releases.apiserver import FakeApiServer
from fairlead_testing.simulation.releases.helm import CONFIG_MAPS, JOBS, NAMESPACE, PODS, SECRETS, FakeHelm
from fairlead_testing.simulation.releases.node import HelmNode, Write
from fairlead_testing.simulation.restore.etcd_model import Database, EtcdCluster
from fairlead_testing.simulation.restore.node import EtcdNode
from fairlead_testing.simulation.server import SimulatedServer
from fairlead_testing.simulation.upgrade.agent_parts import DrainableObjects
from fairlead_testing.simulation.user import CLUSTER
from fairlead_wire.kubernetes.helm_releases import RUN_HOOKS, RUN_KEY, RUN_SECRETS_PATH, HelmRelease
from fairlead_wire.kubernetes.object_fields import get_field
from fairlead_wire.protocol.facts import Capability

HOOK_SECONDS = 1.5


@dataclass
class ReleaseObjects(DrainableObjects):
    """Kubernetes objects whose removals also reach the Secrets that record the runs of Helm."""

    apiserver: FakeApiServer = field(default_factory=FakeApiServer)

    async def remove(self, path: str):
        self.apiserver.objects.pop(path, None)
        return await super().remove(path)


@dataclass
class ReleaseFleet(MixedFleet):
    """A fleet that checks each start of Helm and of a hook.

    `hooks` lists the started hooks as "RELEASE EVENT VERSION". The hooks of `broken_versions` fail. `changes` has the
    accepted changes by ID, oldest first. `on_write` runs after each write of Helm or of an agent, before the response.
    """

    objects: ReleaseObjects = field(default_factory=ReleaseObjects)
    helm_nodes: list[HelmNode] = field(default_factory=list)
    hooks: list[str] = field(default_factory=list)
    hook_seconds: float = HOOK_SECONDS
    broken_versions: set[str] = field(default_factory=set)
    changes: dict[str, HelmRelease] = field(default_factory=dict)
    on_write: Callable[[Write], None] = lambda write: None
    _change_ids: dict[FakeHelm, str] = field(default_factory=dict)
    _started_ids: set[str] = field(default_factory=set)
    _completed_ids: set[str] = field(default_factory=set)
    _reverted_names: set[str] = field(default_factory=set)
    _objects_by_write: dict[int, dict[str, Any]] = field(default_factory=dict)
    _has_restored_jobs: bool = False

    @property
    def apiserver(self) -> FakeApiServer:
        return self.objects.apiserver

    def read_desired_versions(self) -> dict[str, str]:
        """Return the version of each release in the spec, in their order."""
        cluster = self.read_cluster()
        charts = {entry.name: read_chart(cluster.files, entry.key) for entry in cluster.spec.spec.charts}
        return {name: json.loads(chart.values[0])["version"] for name, chart in charts.items()}

    def read_live_version(self, name: str) -> str | None:
        return get_field(self.apiserver.objects.get(f"{CONFIG_MAPS}/{name}"), "data", "version")

    def read_history(self, name: str) -> list[str]:
        """Return the status of each of Helm's revisions, oldest first."""
        labels = (item["metadata"]["labels"] for item in self.apiserver.select(SECRETS, f"owner=helm,name={name}"))
        return [item["status"] for item in sorted(labels, key=lambda item: int(item["version"]))]

    def stop(self) -> None:
        super().stop()
        for node in self.helm_nodes:
            node.remove_containers()

    def _create_server(self, number: int) -> SimulatedServer:
        server = super()._create_server(number)
        node = HelmNode(self.nodes[-1], self.apiserver, self._check_helm_start, self._handle_write)
        self.helm_nodes.append(node)
        capabilities = (*server.facts.capabilities, Capability.HELM.value)
        server.facts = server.host.host_facts = replace(server.facts, capabilities=capabilities)
        build_parts = server.build_restore_parts
        server.build_restore_parts = lambda *arguments: node.add_agent_parts(build_parts(*arguments))
        return server

    def _write(self, cluster: EtcdCluster) -> None:
        super()._write(cluster)
        self._objects_by_write[self.model.write_count] = dict(self.apiserver.objects)

    def _check_etcd_start(self, node: EtcdNode, database: Database | None) -> None:
        before = self._newest_data
        super()._check_etcd_start(node, database)
        if self._newest_data is not before:
            self.apiserver.objects = dict(self._objects_by_write[self._newest_data.initial.writes[-1]])
            self._has_restored_jobs = True
            self._reverted_names = {release.name for release in read_helm_releases(self.read_cluster()).values()}
            self._forget_matching_releases()

    def _track_phase(self) -> None:
        super()._track_phase()
        if self._has_restored_jobs and not (self.phased and self.phased.is_running):
            self._resume_restored_jobs()
        cluster = self.database.now(lambda repositories: repositories.clusters.get(CLUSTER))
        added = {
            item.change_id: item for item in read_helm_releases(cluster).values() if item not in self.changes.values()
        }
        for release in added.values():
            self.trace.add_line("database", f"has {release}")
        if added:
            self.changes |= added
            self._forget_matching_releases()

    def _forget_matching_releases(self) -> None:
        desired = self.read_desired_versions()
        self._reverted_names = {
            name for name in self._reverted_names if self.read_live_version(name) != desired.get(name)
        }

    def _handle_write(self, write: Write) -> None:
        status = get_field(write.result, "metadata", "labels", "status") or ""
        self.trace.add_line(
            write.node.name, f"{'helm' if write.helm else 'agent'} {write.method} {write.path} {status}"
        )
        if write.helm is not None:
            self._check_helm_write(write, status)
        if write.method == "DELETE" and write.path.startswith(SECRETS):
            self._track_purge(write.result["metadata"]["labels"]["name"])
        if write.path == JOBS:
            self._start_job(write.result, write.node.get_time())
        elif write.path.startswith(JOBS) and write.method == "DELETE":
            self._delete_pod(write.result["metadata"]["name"])
        self.on_write(write)

    # The Job controller and the kubelets

    def _start_job(self, job: Any, now: float) -> None:
        name, uid = job["metadata"]["name"], job["metadata"]["uid"]
        metadata = {"labels": {"batch.kubernetes.io/job-name": name}, "ownerReferences": [{"kind": "Job", "uid": uid}]}
        status = {"containerStatuses": [{"name": "hook", "state": {"running": {"startedAt": "now"}}}]}
        self.apiserver.merge(f"{PODS}/{name}", {"metadata": metadata, "status": status}, now)
        asyncio.get_running_loop().call_later(self.hook_seconds, self._finish_job, job, now, context=Context())

    def _resume_restored_jobs(self) -> None:
        """Run the unfinished Jobs of restored data. A restore suspends them first, but a recovery does not."""
        self._has_restored_jobs = False
        for job in self.apiserver.select(JOBS):
            if not get_field(job, "status", "conditions") and not get_field(job, "spec", "suspend"):
                self._start_job(job, self.helm_nodes[0].get_time())

    def _finish_job(self, job: Any, now: float) -> None:
        name = job["metadata"]["name"]
        if self.apiserver.objects.get(f"{JOBS}/{name}") is job:
            condition = "Failed" if job["metadata"]["labels"]["version"] in self.broken_versions else "Complete"
            self.apiserver.merge(
                f"{JOBS}/{name}", {"status": {"conditions": [{"type": condition, "status": "True"}]}}, now
            )
            self.apiserver.objects.pop(f"{PODS}/{name}", None)

    def _delete_pod(self, name: str) -> None:
        if self.apiserver.objects.pop(f"{PODS}/{name}", None):
            self.record_violation(f"Helm has killed the running hook {name}")

    # Invariants

    def _check_helm_start(self, helm: FakeHelm) -> None:
        self._check_single_writer()
        if not helm.token:
            return
        change_id = self._change_ids[helm] = self._read_change_id(helm.name)
        ids = [key for key, release in self.changes.items() if release.name == helm.name]
        if newer := self._started_ids.intersection(ids[ids.index(change_id) + 1 :]):
            self.record_violation(f"change {change_id} of {helm.name} runs after the newer changes {sorted(newer)}")
        self._started_ids.add(change_id)
        if self.changes[change_id].hooks:
            self._reverted_names.discard(helm.name)

    def _read_change_id(self, name: str) -> str:
        secret = self.apiserver.objects[f"{RUN_SECRETS_PATH}/{HelmRelease(NAMESPACE, name).run_secret_name}"]
        return json.loads(base64.b64decode(secret["data"][RUN_KEY]))["change_id"]

    def _track_purge(self, name: str) -> None:
        """Count an uninstallation as complete once Helm or an agent has deleted the release's last revision."""
        if not self.read_history(name):
            self._completed_ids.add(self._read_change_id(name))

    def _check_single_writer(self) -> None:
        running = (helm for node in self.helm_nodes for helm in node.list_running())
        if sum(self.apiserver.is_authorized(helm.token) for helm in running) > 1:
            self.record_violation("two Helm processes have write access")

    def _check_helm_write(self, write: Write, status: str) -> None:
        self._check_single_writer()
        name, change_id = write.helm.name, self._change_ids.get(write.helm)
        if write.path == JOBS:
            self.hooks.append("{} {event} {version}".format(name, **write.result["metadata"]["labels"]))
        if change_id is None:
            return
        if write.path == JOBS and change_id in self._completed_ids:
            self.record_violation(f"the completed change {change_id} runs the hook {self.hooks[-1]}")
        if write.path == JOBS and name in self._reverted_names and self.changes[change_id].hooks != RUN_HOOKS:
            self.record_violation(f"the hook {self.hooks[-1]} runs without consent after an etcd restore")
        if status == "deployed" and write.method == "PATCH":
            self._completed_ids.add(change_id)

    def _check_ended_operation(self, operation: Operation) -> None:
        """Check that only an apply fails because of a release. A successful apply supersedes all earlier changes."""
        super()._check_ended_operation(operation)
        if operation.kind is not OperationKind.APPLY and f"release {NAMESPACE}/" in operation.error:
            self.record_violation(f"a release has failed the {operation.kind}: {operation.error}")
        if operation.kind is OperationKind.APPLY and operation.state is OperationState.SUCCEEDED:
            cluster = self.database.now(lambda repositories: repositories.clusters.get(CLUSTER, operation.revision))
            self._started_ids.update(release.change_id for release in read_helm_releases(cluster).values())
