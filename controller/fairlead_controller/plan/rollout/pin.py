"""Plan pins. An apply with a pin either makes exactly the changes that the plan showed, or is rejected."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from fairlead_controller.model.cluster_spec import ClusterSpec
from fairlead_controller.model.cluster_state import ImagePins
from fairlead_controller.model.move import Move
from fairlead_wire.protocol.task import compute_digest, to_canonical_json

DIGEST_LENGTH = 8


def compute_pin(
    base_revision: int,
    spec: ClusterSpec,
    files: Mapping[str, str],
    moves: Iterable[Move],
    image_pins: ImagePins | None = None,
) -> str:
    """Return the identifier of a plan: its base revision and a digest of its content, such as "3-1f9ac2e0".

    Wait reasons are excluded, because they change constantly while the plan stays the same. The image pins are
    included, because a move does not identify the add-on images that it changes.
    """
    content = [spec.model_dump(mode="json"), dict(files), [list(move.key) for move in moves], image_pins or {}]
    return f"{base_revision}-{compute_digest(to_canonical_json(content).encode())[:DIGEST_LENGTH]}"
