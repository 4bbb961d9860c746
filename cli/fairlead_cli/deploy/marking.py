"""Writes the marks of a project's claims. `decisions.marks` computes them."""

from __future__ import annotations

from collections.abc import Sequence

from fairlead_cli.deploy.decisions.marks import compute_mark, is_restored, read_mark
from fairlead_cli.deploy.decisions.releases import CLAIM, ProjectRelease, Releases
from fairlead_cli.deploy.session import Namespace
from fairlead_cli.deploy.translation.inputs import Document
from fairlead_cli.deploy.translation.objects import get_name
from fairlead_wire.protocol.projects import MARK_ANNOTATION, RESTORED_ANNOTATION


def mark_claims(
    namespace: Namespace,
    history: Releases,
    release: ProjectRelease,
    claims: Sequence[Document],
    jobs: Sequence[Document] = (),
) -> None:
    """Record that a recorded release runs on these claims, and that these jobs have completed."""
    for claim in claims:
        mark = compute_mark(claim, history, release, jobs)
        if mark != read_mark(claim) or is_restored(claim):
            annotations = {MARK_ANNOTATION: str(mark), RESTORED_ANNOTATION: None}
            namespace.patch(CLAIM, get_name(claim), {"metadata": {"annotations": annotations}})
