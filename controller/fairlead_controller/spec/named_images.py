"""Finds the images that the manifests and charts of stored revisions name, whether or not a cluster has them yet."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Set

from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.spec.charts import list_chart_texts
from fairlead_wire.images.mentions import find_image_names
from fairlead_wire.images.references import get_repository, to_familiar_name
from fairlead_wire.kubernetes.helm_releases import CHART_FILE_PREFIX, RELEASE_FILE_PREFIX, Chart, decode_fields

_WORD = re.compile(r"[\w.-]+", re.ASCII)


def find_named_images(revisions: Iterable[Cluster], names: Set[str]) -> dict[str, str]:
    """Return the names that these revisions use, each with the last file that does. Blocks."""
    files = {
        (path, text): f"{path} in revision {revision.revision} of cluster {revision.name}"
        for revision in revisions
        for path, text in revision.files.items()
        if not path.startswith(RELEASE_FILE_PREFIX)
    }
    users: dict[str, str] = {}
    for (path, text), user in files.items():
        is_chart = path.startswith(CHART_FILE_PREFIX)
        used = _select_chart_images(text, names) if is_chart else find_image_names(text) & names
        users |= dict.fromkeys(used, user)
    return users


def _select_chart_images(stored_chart: str, names: Set[str]) -> set[str]:
    """Return the names whose parts are all in a chart or its values, because templates join the parts."""
    texts = list_chart_texts(decode_fields(Chart, json.loads(stored_chart)))
    words = {word for text in texts for word in _WORD.findall(text)}
    words |= {f"v{word}" for word in words}  # Templates often prepend a "v" to `appVersion`.
    return {name for name in names if words.issuperset(_list_parts(name))}


def _list_parts(name: str) -> list[str]:
    """Return the words that a chart needs for an image. The default registry and tag can be omitted."""
    repository = get_repository(name)
    version = name.rpartition(":")[2]
    parts = _WORD.findall(to_familiar_name(repository))
    return parts if version == "latest" else [*parts, version]
