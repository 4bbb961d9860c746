"""Reports the leader, the standbys and the database for `GetFleet`, the metrics and the dashboard."""

from __future__ import annotations

from fairlead.api.v1 import controllers_pb2 as pb
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.views.messages import build_concern_message, to_timestamp
from fairlead_controller.model.controllers import ControllerRecord, ControllerRole
from fairlead_controller.plan.status.checks import AVAILABILITY_CHECKS, run_checks
from fairlead_controller.plan.status.facts import FleetFacts

_ROLES = {
    ControllerRole.LEADER: pb.CONTROLLER_ROLE_LEADER,
    ControllerRole.STANDBY: pb.CONTROLLER_ROLE_STANDBY,
    ControllerRole.STOPPED: pb.CONTROLLER_ROLE_STOPPED,
    ControllerRole.MISSING: pb.CONTROLLER_ROLE_MISSING,
}
_REPLICATION = {None: pb.REPLICATION_UNSPECIFIED, True: pb.REPLICATION_SYNCHRONOUS, False: pb.REPLICATION_ASYNCHRONOUS}


async def read_high_availability(deps: ApiDependencies) -> pb.HighAvailability:
    """Return the API message with the database, the controllers and the warnings about them."""
    status = deps.get_availability()
    s3_settings = await deps.store.read(lambda repositories: repositories.s3_settings.get())
    facts = FleetFacts(now=deps.clock.now(), availability=status, s3_settings=s3_settings)
    return pb.HighAvailability(
        database=pb.DATABASE_KIND_POSTGRESQL if status.uses_postgres else pb.DATABASE_KIND_SQLITE,
        replication=_REPLICATION[status.is_synchronous],
        controllers=map(_build_controller_message, status.controllers),
        concerns=map(build_concern_message, run_checks(facts, AVAILABILITY_CHECKS)),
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
