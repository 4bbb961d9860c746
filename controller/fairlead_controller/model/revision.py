"""The stored revisions of a cluster's spec."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from fairlead_controller.model.cluster_state import ImagePins


@dataclass(frozen=True)
class Revision:
    """One accepted version of a cluster's spec, as the user wrote it. Times are Unix times in seconds."""

    cluster: str
    number: int
    spec_yaml: str
    accepted_at: float
    first_accepted_at: float
    files: Mapping[str, str] = field(default_factory=dict)
    principal: str = ""


@dataclass(frozen=True)
class RevisionSummary:
    """The number, acceptance time, Kubernetes version and image pins of a stored revision."""

    number: int
    accepted_at: float
    kubernetes: str
    image_pins: ImagePins = field(default_factory=dict)
