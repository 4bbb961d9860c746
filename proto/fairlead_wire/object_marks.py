"""What Fairlead writes on the Kubernetes objects that a spec brings, and reads there again. Pure.

They are annotations: people see them with kubectl, and neither the wire nor a journal needs a field for them.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from functools import lru_cache

from fairlead_wire.assignment import ObjectSpec

OWNER, PRUNE, AWAIT = "fairlead.dev/owner", "fairlead.dev/prune", "fairlead.dev/await"


@dataclass(frozen=True)
class Marks:
    """`owner`: the part of the spec that brings it, such as "metricsServer"; empty for what every cluster has.
    `stays`: it is left where it is when it is no longer wanted. `is_awaited`: it is well only while it works."""

    owner: str = ""
    stays: bool = False
    is_awaited: bool = False


_NONE = Marks()


def marks_of(spec: ObjectSpec) -> Marks:
    return _read_marks(spec.manifest) if OWNER in spec.manifest else _NONE


@lru_cache(maxsize=8192)
def _read_marks(manifest: str) -> Marks:
    written = json.loads(manifest)["metadata"]["annotations"]
    return Marks(written[OWNER], written.get(PRUNE) == "false", written.get(AWAIT) == "true")
