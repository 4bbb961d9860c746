"""Reports the leader, the standbys and the database for `GetFleet`, the concerns, the metrics and the dashboard."""

from __future__ import annotations

from collections.abc import Sequence

from fairlead.api.v1 import controllers_pb2 as pb
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.views.messages import build_concern_message, to_timestamp
from fairlead_controller.model.concern import Concern
from fairlead_controller.model.controllers import ControllerRecord, ControllerRole
from fairlead_controller.plan.status.controllers import (
    SHARED_STORAGE,
    describe_unshared_storage,
    list_availability_concerns,
)

_ROLES = {
    ControllerRole.LEADER: pb.CONTROLLER_ROLE_LEADER,
    ControllerRole.STANDBY: pb.CONTROLLER_ROLE_STANDBY,
    ControllerRole.STOPPED: pb.CONTROLLER_ROLE_STOPPED,
    ControllerRole.MISSING: pb.CONTROLLER_ROLE_MISSING,
}
_REPLICATION = {None: pb.REPLICATION_UNSPECIFIED, True: pb.REPLICATION_SYNCHRONOUS, False: pb.REPLICATION_ASYNCHRONOUS}


async def read_availability_concerns(deps: ApiDependencies) -> Sequence[Concern]:
    """Return the warnings about the controllers, their storage and PostgreSQL's replication."""
    status = deps.get_availability()
    concerns = [*list_availability_concerns(status)]
    ids = {controller.name: controller.shared_dir_id for controller in status.list_running()}
    if len({*ids.values()}) > 1:
        s3 = await deps.store.read(lambda repositories: repositories.s3_settings.get())
        if (warning := describe_unshared_storage(ids, s3)) is not None:
            concerns.append(Concern((), SHARED_STORAGE, warning[0], cure=warning[1], warning=True))
    return concerns


async def read_high_availability(deps: ApiDependencies) -> pb.HighAvailability:
    """Return the API message with the database, the controllers and the warnings about them."""
    status = deps.get_availability()
    return pb.HighAvailability(
        database=pb.DATABASE_KIND_POSTGRESQL if status.uses_postgres else pb.DATABASE_KIND_SQLITE,
        replication=_REPLICATION[status.is_synchronous],
        controllers=map(_build_controller_message, status.controllers),
        concerns=[build_concern_message(concern, "") for concern in await read_availability_concerns(deps)],
    )


def _build_controller_message(controller: ControllerRecord) -> pb.Controller:
    return pb.Controller(
        name=controller.name,
        address=controller.address,
        version=controller.version,
        role=_ROLES[controller.role],
        since_time=to_timestamp(controller.since),
        last_seen_time=to_timestamp(controller.last_seen),
    )
