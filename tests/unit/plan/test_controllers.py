"""The roles of the controllers, the event for a new leader, and the warnings about high availability."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fairlead_controller.model.controllers import ControllerRecord, ControllerRole, HighAvailabilityStatus
from fairlead_controller.plan.status import controllers
from fairlead_controller.plan.status.checks import AVAILABILITY_CHECKS, run_checks
from fairlead_controller.plan.status.controllers import (
    FORGET_AFTER_SECONDS,
    MISSING_AFTER_SECONDS,
    describe_leader_change,
    resolve_controllers,
)
from fairlead_controller.plan.status.facts import FleetFacts

NOW = 1_000_000.0
LEADER, STANDBY, STOPPED, MISSING = ControllerRole


def list_availability_concerns(status):
    return run_checks(FleetFacts(now=0, availability=status), AVAILABILITY_CHECKS)


def build_record(instance: str, role: ControllerRole = STANDBY, silent: float = 1, **fields) -> ControllerRecord:
    """Return a controller that is named after the first letter of its instance, and has run for an hour."""
    record = ControllerRecord(instance, instance[0], version="1.0", schema="0030", role=role, last_seen=NOW - silent)
    return replace(record, **{"started_at": NOW - silent - 3600, **fields})


def resolve(*others: ControllerRecord) -> list[tuple[str, ControllerRole]]:
    resolved = resolve_controllers([*others, build_record("m1", LEADER)], "m1", NOW)
    assert resolved[0].instance == "m1"
    return [(record.instance, record.role) for record in resolved[1:]]


def list_subjects(*others: ControllerRecord, is_synchronous: bool | None = True) -> list[str]:
    resolved = resolve_controllers([*others, build_record("m1", LEADER)], "m1", NOW)
    concerns = [*list_availability_concerns(HighAvailabilityStatus(resolved, True, is_synchronous))]
    assert all(concern.warning and concern.cure for concern in concerns)
    return [concern.subject for concern in concerns]


@pytest.mark.parametrize(
    ("role", "silent", "expected"),
    [
        (STANDBY, MISSING_AFTER_SECONDS, [STANDBY]),
        (STANDBY, MISSING_AFTER_SECONDS + 1, [MISSING]),
        (LEADER, 0, [MISSING]),
        (STOPPED, FORGET_AFTER_SECONDS, [STOPPED]),
        (STOPPED, FORGET_AFTER_SECONDS + 1, []),
        (STANDBY, FORGET_AFTER_SECONDS + 1, []),
    ],
)
def test_role_follows_from_the_last_report(role, silent, expected):
    assert [role for _, role in resolve(build_record("a1", role, silent))] == expected


@pytest.mark.parametrize("role", [LEADER, STANDBY, STOPPED])
def test_restarted_controller_replaces_its_earlier_process_at_once(role):
    assert resolve(build_record("a1", role, 3), build_record("a2", started_at=NOW - 2)) == [("a2", STANDBY)]
    assert resolve(build_record("m0", role, 4000)) == []


def test_only_the_last_process_of_a_failed_controller_is_listed():
    assert resolve(build_record("a1", STOPPED, 500), build_record("a2", STANDBY, 60)) == [("a2", MISSING)]


def test_duplicate_name_is_reported_while_both_controllers_run():
    assert list_subjects(build_record("m2")) == [controllers.DUPLICATE_NAME]
    assert list_subjects(build_record("m2", STOPPED), build_record("a1")) == []


def test_leader_with_a_standby_and_a_synchronous_replica_has_no_warning():
    assert list_subjects(build_record("a1")) == []
    assert list_subjects(build_record("a1"), is_synchronous=None) == []
    assert list_subjects(build_record("a1"), is_synchronous=False) == [controllers.REPLICATION]


def test_unverified_server_gets_a_warning():
    running = (build_record("m1", LEADER), build_record("a1"))
    [concern] = list_availability_concerns(HighAvailabilityStatus(running, True, is_server_unverified=True))
    assert (concern.subject, concern.warning) == (controllers.UNVERIFIED_SERVER, True)


def test_sqlite_has_no_warning():
    assert [*list_availability_concerns(HighAvailabilityStatus((build_record("m1", LEADER),)))] == []


def test_stopped_and_missing_controllers_are_not_standbys():
    assert list_subjects(build_record("a1", STOPPED)) == [controllers.NO_STANDBY]
    assert list_subjects(build_record("a1", silent=60)) == [controllers.NO_STANDBY, controllers.MISSING]


@pytest.mark.parametrize("difference", [{"version": "1.1"}, {"schema": "0031"}])
def test_version_skew_counts_only_running_controllers(difference):
    assert list_subjects(build_record("a1", **difference)) == [controllers.VERSION_SKEW]
    assert list_subjects(build_record("a1"), build_record("b1", STOPPED, **difference)) == []


def test_version_warning_names_the_standby_that_cannot_take_over():
    older, newer = build_record("a1", name="older", schema="0029"), build_record("b1", name="newer", schema="0031")
    (concern,) = list_availability_concerns(HighAvailabilityStatus((build_record("m1", LEADER), older, newer), True))
    assert "older" in concern.cause
    assert "newer" not in concern.cause


def test_addresses_include_controllers_that_may_return():
    records = [build_record("m1", address="m.test"), build_record("a1", MISSING, address="a.test"), build_record("b1")]
    assert HighAvailabilityStatus(tuple(records)).list_addresses() == ("a.test", "m.test")


def test_leader_event_names_the_latest_former_leader_and_why_it_is_gone():
    leader = build_record("m1", LEADER, elected_at=NOW)
    first = build_record("a1", LEADER, name="first", elected_at=1.0)
    second = build_record("b1", STOPPED, name="second", elected_at=2.0)
    assert "previous" not in describe_leader_change([leader, build_record("c1")], leader)
    assert "first, failed" in describe_leader_change([leader, first], leader)
    assert "second, was shut down" in describe_leader_change([leader, second, first], leader)
    assert "again" in describe_leader_change([leader, replace(first, name="m")], leader)
