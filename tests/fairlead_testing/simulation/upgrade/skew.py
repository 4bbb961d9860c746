"""The Kubernetes version skew policy, applied to running containers without using the planner's code."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from fairlead_wire.protocol.task import TaskSpec

APISERVER = "kube-apiserver"
MAX_MINORS_BEHIND = {APISERVER: 1, "kube-controller-manager": 1, "kube-scheduler": 1, "kubelet": 3, "kube-proxy": 3}
"""How far each Kubernetes component may be behind the newest API server."""


@dataclass(frozen=True)
class Instance:
    """A running Kubernetes component. `binary` is the minor version of its image, and `effective` the emulated one."""

    node: str
    component: str
    binary: int
    effective: int

    @classmethod
    def from_task(cls, node: str, task: TaskSpec) -> Instance:
        binary = int(task.image.rpartition(":v1.")[2].partition(".")[0])
        emulated = re.search(r"--emulated-version=1\.(\d+)", " ".join(task.args))
        return cls(node, task.component, binary, int(emulated[1]) if emulated else binary)

    def __str__(self) -> str:
        return f"{self.component} 1.{self.effective} on {self.node}"


def list_skew_violations(instances: Sequence[Instance]) -> Iterator[str]:
    """Yield a message for each pair of a component and an API server that the policy does not allow."""
    for apiserver in (instance for instance in instances if instance.component == APISERVER):
        for instance in instances:
            if apiserver.effective - instance.effective > MAX_MINORS_BEHIND[instance.component]:
                yield f"version skew: {instance} is too old for {apiserver}"
            if instance.component != APISERVER and instance.effective > apiserver.effective:
                yield f"version skew: {instance} is newer than {apiserver}"
