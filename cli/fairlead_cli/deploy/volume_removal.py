"""Checks which of a project's volumes can be deleted, and describes what their deletion leaves."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress

from fairlead_cli.deploy.copies import read_volumes
from fairlead_cli.deploy.decisions.releases import CLAIM, ProjectRelease, ReleaseState, get_key
from fairlead_cli.deploy.history import History
from fairlead_cli.deploy.session import Namespace, Session
from fairlead_cli.deploy.translation.objects import get_name
from fairlead_wire.errors import FairleadError, Missing, Refused
from fairlead_wire.kubernetes.object_fields import get_field, get_list
from fairlead_wire.reasons import Reason


def check_unused(namespace: Namespace, volumes: Sequence[str]) -> None:
    """Raise `Missing` or `Refused` unless the project has these volumes, and no release or pod still needs one."""
    known = sorted(map(get_name, namespace.list_objects(CLAIM)))
    releases = [item for item in History(namespace).active if item.state is not ReleaseState.FAILED]
    pods = namespace.list_objects("Pod", "")
    for volume in volumes:
        if volume not in known:
            raise Missing(
                f"Project {namespace.name} has no volume {volume}. Its volumes: {', '.join(known) or 'none'}.",
                "Run `fairlead app ls` to list the volumes of all projects.",
                reason=Reason.VOLUME_NOT_FOUND,
            )
        for release in (item for item in releases if _has_volume(item, volume)):
            raise Refused(
                f"Release {release.number} of project {namespace.name} uses volume {volume}. Nothing was deleted.",
                "Remove the volume from the Compose file, and run `fairlead deploy` first.",
                reason=Reason.VOLUME_IN_USE,
            )
        for pod in pods:
            sources = get_list(pod, "spec", "volumes")
            if any(get_field(item, "persistentVolumeClaim", "claimName") == volume for item in sources):
                raise Refused(
                    f"Pod {get_name(pod)} uses volume {volume}. Nothing was deleted.",
                    f"Wait until the pod is gone, or run `kubectl -n {namespace.name} delete pod {get_name(pod)}`.",
                    reason=Reason.VOLUME_IN_USE,
                )


def describe_rollbacks(namespace: Namespace, volumes: Sequence[str]) -> Iterator[str]:
    """Yield a line for each volume that an earlier release uses."""
    releases = History(namespace).deployed
    for volume in volumes:
        if numbers := ", ".join(str(item.number) for item in releases if _has_volume(item, volume)):
            yield f"A rollback to these releases would not find the data of volume {volume}: {numbers}."


def list_restorable(session: Session, project: str, volumes: Sequence[str]) -> list[str]:
    """Return the volumes that are known to have a verified copy, which outlasts their deletion."""
    if volumes and session.has_controller:
        with suppress(FairleadError):
            copies = ((item.claim, copy) for item in read_volumes(session) for copy in item.copies)
            claims = {claim for claim, copy in copies if copy.HasField("verify_time") and not copy.earlier_volume}
            return [volume for volume in volumes if f"{project}/{volume}" in claims]
    return []


def describe_recovery(cluster: str, project: str, volumes: Sequence[str], restorable: Sequence[str]) -> Iterator[str]:
    """Yield a line for each deleted volume on whether its data can be restored."""
    for volume in volumes:
        if volume in restorable:
            command = f"fairlead volume restore {project}/{volume} --cluster {cluster}"
            yield f"For 7 days, as disk space permits, `{command}` restores volume {volume}."
        else:
            yield f"Volume {volume} has no known copy, so its deletion can be permanent."


def _has_volume(release: ProjectRelease, volume: str) -> bool:
    return (CLAIM, volume) in map(get_key, release.objects)
