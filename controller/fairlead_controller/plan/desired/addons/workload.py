"""Common settings of add-on pods: minimal privileges, scheduling on any node, and fast eviction from a failed node."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from fairlead_controller.plan.desired.objects import CONTROL_PLANE_TAINT
from fairlead_controller.plan.desired.rendering import deep_merge
from fairlead_controller.plan.k8s_objects import (
    Document,
    add_annotations,
    build_document,
    build_role_and_binding,
)
from fairlead_wire.kubernetes.annotations import AWAIT
from fairlead_wire.protocol.task import compute_digest, to_canonical_json

NAME_LABEL = "app.kubernetes.io/name"
UNPRIVILEGED_UID = 65534
EVICTION_DELAY_SECONDS = 15
"""How long a pod stays on a node that is not ready or unreachable. The Kubernetes default is five minutes."""


@dataclass(frozen=True)
class Workload:
    """Builds the manifests of an add-on workload.

    `container` and `pod` override the common settings. `sidecars` are more containers, which start first.
    """

    namespace: str
    name: str
    image: str
    container: Document
    pod: Document = field(default_factory=dict)
    sidecars: tuple[Document, ...] = ()

    @property
    def full_name(self) -> str:
        return f"{self.namespace}/{self.name}"

    @property
    def labels(self) -> dict[str, str]:
        return {NAME_LABEL: self.name}

    @property
    def service_account(self) -> Document:
        """The RBAC subject of the workload's ServiceAccount."""
        return {"kind": "ServiceAccount", "namespace": self.namespace, "name": self.name}

    def build_rbac(
        self, cluster_rules: Sequence[Document] = (), namespace_rules: Sequence[Document] = ()
    ) -> Iterator[Document]:
        """Yield the workload's ServiceAccount, with roles and bindings for the cluster and for its namespace."""
        yield build_document("v1", "ServiceAccount", self.full_name)
        for name, rules in ((f"fairlead:{self.name}", cluster_rules), (self.full_name, namespace_rules)):
            yield from build_role_and_binding(name, self.service_account, *rules) if rules else ()

    def build_deployment(self, replicas: int = 1) -> Document:
        """Build a Deployment that stops a pod only after its replacement is ready."""
        strategy = {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}}
        spec = {"replicas": replicas, "strategy": strategy, "selector": {"matchLabels": self.labels}}
        return mark_awaited(
            build_document(
                "apps/v1", "Deployment", self.full_name, spec={**spec, "template": self._build_pod_template()}
            )
        )

    def build_daemon_set(self, max_unavailable: str) -> Document:
        """Build a DaemonSet that runs on every node.

        `max_unavailable` has the same format as for workers in the spec.
        """
        count = max(1, int(max_unavailable.removesuffix("%")))
        rolling_update = {"maxUnavailable": f"{count}%" if max_unavailable.endswith("%") else count}
        template = self._build_pod_template(
            tolerations=[{"operator": "Exists"}], priorityClassName="system-node-critical"
        )
        spec = {"updateStrategy": {"rollingUpdate": rolling_update}, "selector": {"matchLabels": self.labels}}
        return mark_awaited(build_document("apps/v1", "DaemonSet", self.full_name, spec={**spec, "template": template}))

    def build_job(self) -> Document:
        """Build a Job whose name includes a digest of its spec, because Jobs are immutable."""
        spec = {"backoffLimit": 1000, "template": self._build_pod_template(restartPolicy="OnFailure")}
        name = f"{self.full_name}-{compute_digest(to_canonical_json(spec).encode())[:8]}"
        return mark_awaited(build_document("batch/v1", "Job", name, spec=spec))

    def _build_pod_template(self, **pod_fields: Any) -> Document:
        main = {"name": self.name, "image": self.image, **self.container}
        toleration = {"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": EVICTION_DELAY_SECONDS}
        failure_tolerations = [
            {"key": f"node.kubernetes.io/{state}", **toleration} for state in ("not-ready", "unreachable")
        ]
        pod = {
            "serviceAccountName": self.name,
            "priorityClassName": "system-cluster-critical",
            "terminationGracePeriodSeconds": 2,
            "tolerations": [CONTROL_PLANE_TAINT, *failure_tolerations],
            "containers": [_add_container_defaults(container) for container in (*self.sidecars, main)],
        }
        metadata: Document = {"labels": self.labels}
        if self.sidecars:
            metadata["annotations"] = {"kubectl.kubernetes.io/default-container": self.name}
        return {"metadata": metadata, "spec": {**pod, **pod_fields, **self.pod}}


def _add_container_defaults(container: Document) -> Document:
    defaults = {
        # Anyone could own the fairlead name on Docker Hub, so only the agent may provide these images.
        "imagePullPolicy": "Never" if container["image"].startswith("fairlead/") else "IfNotPresent",
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "resources": {"requests": {"cpu": "20m", "memory": "32Mi"}},
        "securityContext": {
            "runAsUser": UNPRIVILEGED_UID,
            "runAsGroup": UNPRIVILEGED_UID,
            "allowPrivilegeEscalation": False,
            "readOnlyRootFilesystem": True,
            "capabilities": {"drop": ["ALL"]},
        },
    }
    return deep_merge(defaults, container)


def mark_awaited(document: Document) -> Document:
    """Annotate an object so that an operation waits until it is ready."""
    return add_annotations(document, {AWAIT: "true"})


def build_namespace(name: str, security: str = "baseline", labels: Mapping[str, str] | None = None) -> Document:
    """Build a Namespace that enforces the Pod Security level `security`."""
    return build_document("v1", "Namespace", name, {"pod-security.kubernetes.io/enforce": security, **(labels or {})})


def build_http_probes(port: int, ready_path: str, live_path: str, **http_options: str) -> Document:
    """Build a container's startup, readiness and liveness probes. Only the startup probe runs every second."""
    ready_probe, live_probe = (
        {"httpGet": {"port": port, "path": path, **http_options}, "timeoutSeconds": 5}
        for path in (ready_path, live_path)
    )
    return {
        "startupProbe": {**ready_probe, "periodSeconds": 1, "failureThreshold": 300},
        "readinessProbe": {**ready_probe, "periodSeconds": 5},
        "livenessProbe": {**live_probe, "periodSeconds": 30},
    }


def build_field_ref_env(**fields: str) -> list[Document]:
    """Build environment variables that take their values from pod fields (the downward API)."""
    return [{"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}} for name, path in fields.items()]
