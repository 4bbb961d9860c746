"""The requests that let a wave of nodes wait for its workloads, and the agent's report of their ready pods.

Both requests are one pseudo-object. Before the wave, it asks for the workloads on the wave's nodes. After the wave, it
contains those workloads, and is applied once they are as ready as before. Neither changes anything in the cluster.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from dataclasses import asdict, dataclass

from fairlead_wire.protocol.assignment import ObjectSpec
from fairlead_wire.protocol.object_targets import WorkloadReadiness
from fairlead_wire.protocol.task import to_canonical_json


@dataclass(frozen=True, order=True)
class Workload:
    """The object that recreates a pod, such as a Deployment or an operator's custom resource.

    `node` is set for a DaemonSet, whose pod on one node is no substitute for that on another.
    """

    namespace: str
    name: str
    kind: str
    api_version: str
    node: str = ""


@dataclass(frozen=True)
class ReadyPods:
    """The number of a workload's ready pods."""

    workload: Workload
    count: int


@dataclass(frozen=True)
class ReadinessRequest:
    """A request to count the ready pods of the workloads on `nodes`, or to wait for the `expected` counts."""

    nodes: tuple[str, ...]
    expected: tuple[ReadyPods, ...] | None = None


def encode_request(request: ReadinessRequest, occasion: str) -> ObjectSpec:
    """Return the pseudo-object for a request. `occasion` distinguishes it from an earlier, equal request."""
    expected = None if request.expected is None else encode_counts(request.expected)
    content = {"nodes": list(request.nodes), "expected": expected, "occasion": occasion}
    return ObjectSpec.from_manifest(WorkloadReadiness.name, "", to_canonical_json(content))


def decode_request(spec: ObjectSpec) -> ReadinessRequest:
    """Return the request in a pseudo-object."""
    content = json.loads(spec.manifest)
    expected = None if content["expected"] is None else decode_counts(content["expected"])
    return ReadinessRequest(tuple(content["nodes"]), expected)


def encode_counts(counts: Iterable[ReadyPods]) -> str:
    """Return the ready pods of workloads as the message of an observation."""
    return json.dumps([[asdict(item.workload), item.count] for item in counts])


def decode_counts(text: str) -> tuple[ReadyPods, ...]:
    """Return the ready pods in an agent's report. Raises `ValueError` if the report is malformed."""
    try:
        return tuple(
            ReadyPods(Workload(**{key: str(value) for key, value in fields.items()}), int(count))
            for fields, count in json.loads(text)
        )
    except (AttributeError, TypeError, OverflowError, RecursionError) as error:
        raise ValueError(f"invalid report of workloads: {error}") from None
