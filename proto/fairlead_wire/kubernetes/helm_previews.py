"""An agent's description of a change to a Helm release. `helm.proto` describes each field."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from fairlead_wire.kubernetes.helm_releases import HelmReleaseAction


class RemarkKind(StrEnum):
    """The type of a remark. The values are the kinds of the API's impacts."""

    UNSPECIFIED = "unknown"
    OBJECT_KEPT = "object-kept"
    DATA_DELETED = "data-deleted"
    CRD_FIELDS_LOST = "crd-fields-lost"
    VALUES_REPLACED = "values-replaced"


@dataclass(frozen=True)
class Remark:
    """An effect that a user should know about before the change."""

    kind: RemarkKind
    subject: str
    message: str


@dataclass(frozen=True)
class HelmReleasePreview:
    """The effects of a change to a release."""

    action: HelmReleaseAction
    is_adoption: bool = False
    installed_chart: str = ""
    target_revision: int = 0
    changes: tuple[str, ...] = ()
    hooks: tuple[str, ...] = ()
    remarks: tuple[Remark, ...] = ()
    refusals: tuple[str, ...] = ()
    needs_hook_consent: bool = False
    error: str = ""
    may_lack_crds: bool = False
    installed_kinds: tuple[str, ...] = ()
