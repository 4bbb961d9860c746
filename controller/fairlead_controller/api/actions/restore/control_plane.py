"""Names the servers that replace a lost control plane. An apply cannot, because it requires enrolled nodes."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import yaml

from fairlead_controller.model.cluster_state import Cluster, ClusterState
from fairlead_controller.plan.operations.restore.restore_members import list_survivors
from fairlead_controller.spec.documents import set_field
from fairlead_controller.spec.parse import parse_spec
from fairlead_wire.errors import Refused
from fairlead_wire.kubernetes.spec_yaml import load_spec_document


def rename_control_plane(
    state: ClusterState, restored: Cluster, spec_yaml: str, names: Sequence[str]
) -> tuple[Cluster, str]:
    """Return the next revision, with `names` as its control plane, and its YAML. Raises `Refused` or `Invalid`."""
    if survivors := list_survivors(state):
        raise Refused(
            f"The restore cannot change the control plane nodes, because {survivors[0].name} is connected.",
            "Change `spec.controlPlane` with `fairlead apply` after the restore.",
        )
    document = load_spec_document(spec_yaml).content
    settings = restored.spec.spec.control_plane.model_dump(
        mode="json", by_alias=True, exclude_defaults=True, exclude={"count", "match", "spread"}
    )
    set_field(document["spec"], ["controlPlane"], settings | {"nodes": list(names)})
    spec_yaml = yaml.safe_dump(document, sort_keys=False)
    parsed = parse_spec(spec_yaml, restored.files, "cluster.yaml", accepted=True)
    # The stored spec can have protections from earlier revisions, which the YAML omits.
    config = restored.spec.spec.model_copy(update={"control_plane": parsed.spec.control_plane})
    spec = restored.spec.model_copy(update={"spec": config})
    return replace(restored, revision=state.cluster.revision + 1, spec=spec), spec_yaml
