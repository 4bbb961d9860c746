"""Derives the roles of the controllers from their reports, and lists the concerns about high availability."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from fairlead_controller.model.backups.s3_settings import S3Settings
from fairlead_controller.model.concern import Concern
from fairlead_controller.model.controllers import ControllerRecord, ControllerRole
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.status.facts import FleetFacts

_SHARE_STEP = "Mount one directory on all controllers and pass it to `serve --shared-dir`"

MISSING_AFTER_SECONDS = 10.0
FORGET_AFTER_SECONDS = 86_400.0

REPLICATION = "database-replication"
LOST_WRITES = "database-lost-writes"
UNVERIFIED_SERVER = "database-tls"
NETWORK_FILESYSTEM = "database-filesystem"
NO_STANDBY = "controller-standby"
MISSING = "controller-missing"
VERSION_SKEW = "controller-version"
DUPLICATE_NAME = "controller-name"
SHARED_STORAGE = "controller-storage"


def resolve_controllers(records: Sequence[ControllerRecord], leader: str, now: float) -> tuple[ControllerRecord, ...]:
    """Return the controllers with their current roles, given the instance that holds the leader lock.

    The leader is first, and the others are sorted by name. Records that can be deleted are omitted: those of earlier
    processes of a restarted controller, and those that have not been updated for a day.
    """
    resolved = [_resolve_role(record, leader, now) for record in records]
    current = (
        record
        for record in resolved
        if record.instance == leader
        or (now - record.last_seen <= FORGET_AFTER_SECONDS and not any(_replaces(other, record) for other in resolved))
    )
    return tuple(sorted(current, key=lambda record: (record.instance != leader, record.name, record.started_at)))


def _resolve_role(record: ControllerRecord, leader: str, now: float) -> ControllerRecord:
    if record.instance == leader:
        return replace(record, role=ControllerRole.LEADER)
    is_silent = record.role is ControllerRole.STANDBY and now - record.last_seen > MISSING_AFTER_SECONDS
    # A former leader never becomes a standby without a restart.
    if is_silent or record.role is ControllerRole.LEADER:
        return replace(record, role=ControllerRole.MISSING, since=record.last_seen)
    return record


def _replaces(newer: ControllerRecord, older: ControllerRecord) -> bool:
    """Return whether `newer` is the current process of the controller that `older` belonged to.

    Two running processes with one name both keep reporting, so neither replaces the other.
    """
    if newer.name != older.name or newer.instance == older.instance:
        return False
    if older.role.is_running:
        return newer.role.is_running and newer.started_at > older.last_seen
    return newer.role.is_running or newer.last_seen > older.last_seen


def describe_leader_change(records: Sequence[ControllerRecord], leader: ControllerRecord) -> str:
    """Return the event message for a new leader. `records` are the stored records, with their reported roles."""
    former = (record for record in records if record.elected_at and record.instance != leader.instance)
    previous = max(former, key=lambda record: record.elected_at, default=None)
    if previous is None:
        return f"Controller {leader.name} became the leader."
    was_stopped = previous.role is ControllerRole.STOPPED
    cause = "was shut down" if was_stopped else "failed or lost its database connection"
    if previous.name == leader.name:
        return f"Controller {leader.name} became the leader again after it {cause}."
    return f"Controller {leader.name} became the leader. The previous leader, {previous.name}, {cause}."


def check_filesystem(facts: FleetFacts) -> Iterator[Concern]:
    """Warn if the SQLite database is on a network file system."""
    if filesystem := facts.availability.network_filesystem:
        yield Concern(
            (),
            NETWORK_FILESYSTEM,
            f"The controller's database is on a network file system ({filesystem}).",
            cause="SQLite requires reliable locks and shared memory, so the database can become corrupted.",
            cure="Stop the controller, and move its data directory to a local disk.",
        )


def check_server_verification(facts: FleetFacts) -> Iterator[Concern]:
    """Warn if the controller does not verify PostgreSQL's TLS certificate."""
    if facts.availability.is_server_unverified:
        yield Concern(
            (),
            UNVERIFIED_SERVER,
            "The controller does not verify PostgreSQL's TLS certificate.",
            cause="An attacker on the network can impersonate the server, and read or change the fleet's data.",
            cure="Add `sslmode=verify-full` and `sslrootcert` to each controller's database URL, and restart the "
            "controllers.",
        )


def check_lost_writes(facts: FleetFacts) -> Iterator[Concern]:
    """Warn if PostgreSQL has lost changes that a controller had committed."""
    for since, until in facts.availability.lost_writes:
        yield Concern(
            (),
            LOST_WRITES,
            f"PostgreSQL has lost the changes from {since} to {until}.",
            cause="The audit log is missing entries that a controller has seen. Revoked access may have returned.",
            cure="Check `fairlead user ls`, `fairlead node token ls` and `fairlead plan`, and repeat the lost changes.",
            identity=str(since),
        )


def check_replication(facts: FleetFacts) -> Iterator[Concern]:
    """Warn if PostgreSQL has no synchronous replica."""
    if facts.availability.is_synchronous is False:
        yield Concern(
            (),
            REPLICATION,
            "PostgreSQL has no synchronous replica.",
            cause="If its server fails, the latest changes can be lost.",
            cure="Add a replica, list it in synchronous_standby_names, and set synchronous_commit to on. If your "
            "provider replicates the disk, add `options=-cfairlead.synchronous_storage%3Don` to the database URL.",
        )


def check_standby(facts: FleetFacts) -> Iterator[Concern]:
    """Warn if a fleet on PostgreSQL has no standby controller."""
    if facts.availability.uses_postgres and not facts.availability.list_with_role(ControllerRole.STANDBY):
        yield Concern(
            (),
            NO_STANDBY,
            "No standby controller is running.",
            cause="If the leader fails, no controller takes over.",
            cure="Run `fairlead-controller serve` with the same database and encryption key on another server.",
        )


def check_missing_controllers(facts: FleetFacts) -> Iterator[Concern]:
    """Warn about a controller that has stopped reporting to PostgreSQL."""
    status = facts.availability
    for controller in status.list_with_role(ControllerRole.MISSING) if status.uses_postgres else ():
        yield Concern(
            (),
            MISSING,
            f"Controller {controller.name} has stopped reporting to the database.",
            cure="Check its server and its log. If you removed it, this warning expires after 24 hours.",
            since=controller.since,
            identity=controller.name,
        )


def check_versions(facts: FleetFacts) -> Iterator[Concern]:
    """Warn if the running controllers have different versions."""
    running = facts.availability.list_running()  # the leader is first
    if len({(controller.version, controller.schema) for controller in running}) < 2:
        return
    versions = ", ".join(f"{item.name} has {item.version} (schema {item.schema})" for item in running)
    outdated = [controller.name for controller in running if controller.schema < running[0].schema]
    yield Concern(
        (),
        VERSION_SKEW,
        f"The controllers run different versions: {versions}.",
        cause=f"The database schema is too new for {join_names(outdated)} to take over." if outdated else "",
        cure="Upgrade all controllers to the same version, standbys first.",
    )


def check_names(facts: FleetFacts) -> Iterator[Concern]:
    """Warn if several running controllers have the same name."""
    running = facts.availability.list_running()
    for name, count in Counter(controller.name for controller in running).items():
        if count > 1:
            yield Concern(
                (),
                DUPLICATE_NAME,
                f"{count} running controllers have the name {name}.",
                cause="If one of them fails, it is not reported as missing.",
                cure="Restart each of them with a different --name.",
                identity=name,
            )


def check_shared_storage(facts: FleetFacts) -> Iterator[Concern]:
    """Warn if a failover would lose access to the registry's images or to snapshot copies."""
    ids = {controller.name: controller.shared_dir_id for controller in facts.availability.list_running()}
    if warning := describe_unshared_storage(ids, facts.s3_settings):
        reason, remedy = warning
        yield Concern((), SHARED_STORAGE, reason, cure=remedy)


def describe_unshared_storage(ids_by_controller: Mapping[str, str], s3: S3Settings | None) -> tuple[str, str] | None:
    """Return a warning and its next step if a failover would lose access to images or snapshot copies.

    `ids_by_controller` has the ID of each controller's shared directory, or an empty string if it is unknown.
    """
    groups: dict[str, list[str]] = {}
    for name, directory_id in sorted(ids_by_controller.items()):
        if directory_id:
            groups.setdefault(directory_id, []).append(name)
    if len(groups) < 2 or (s3 is not None and s3.include_images):
        return None
    first, second, *_ = (names[0] for names in groups.values())
    content = "the registry's images" if s3 else "the registry's images and the controller's snapshot copies"
    return (
        f"Controllers {first} and {second} do not share a directory, so {content} are unavailable after a failover.",
        f"{_SHARE_STEP}, or run `fairlead backup set-s3` with --include-images.",
    )
