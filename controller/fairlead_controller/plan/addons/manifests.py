"""People's own objects. Their files were read when the spec was accepted, and are lists in JSON since."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Sequence

from fairlead_controller.model.cluster_spec import Declared
from fairlead_controller.plan.context import ClusterContext, NodeContext
from fairlead_controller.plan.kinds import (
    DEFINITION,
    Document,
    annotate,
)
from fairlead_wire.manifest_paths import is_under
from fairlead_wire.object_marks import PRUNE

HOLD_DATA = ("Namespace", "PersistentVolume", "PersistentVolumeClaim", DEFINITION)
"""More would go with these than the plan shows, so they stay unless their own annotation says otherwise."""


def find_files(spec: Declared, paths: Iterable[str]) -> list[str]:
    """Those of the spec's files that are manifests."""
    zones = spec.dns.zones.values()
    return sorted(
        path for path in paths if path not in zones and any(is_under(path, entry) for entry in spec.manifests)
    )


def build(cluster: ClusterContext, nodes: Sequence[NodeContext]) -> Iterator[Document]:
    files = cluster.cluster.files
    for path in find_files(cluster.spec.spec, files):
        for document in json.loads(files[path]):
            stays = document["kind"] in HOLD_DATA and PRUNE not in (document["metadata"].get("annotations") or {})
            yield annotate(document, {PRUNE: "false"}) if stays else document
