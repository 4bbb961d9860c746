"""When an agent runs Helm for a release, and with which command."""

from dataclasses import replace

import pytest

from fairlead_agent.helm_releases.decide import (
    Verdict,
    assess_release,
    choose_action,
    complete_run,
    find_outcome,
    is_up_to_date,
    is_used_by_another_helm,
    skip_run,
    start_run,
)
from fairlead_agent.helm_releases.records import FAILED, RUNNING, SUCCEEDED, HelmReleaseState, HelmRevision, Run
from fairlead_wire.kubernetes.helm_releases import RUN_HOOKS, HelmRelease, HelmReleaseAction
from fairlead_wire.protocol.assignment import ObservationReason

FIRST = HelmRelease("shop", "app", "first", digest="old")
SECOND = HelmRelease("shop", "app", "second", earlier_ids=("first",), digest="new")
UNDO = HelmRelease("shop", "app", "third", earlier_ids=("second", "first"), digest="old", is_undo=True)
REMOVAL = replace(UNDO, digest="", is_undo=False)
INSTALLED = Run("first", (), "old", SUCCEEDED, deployed={"old": "uid-1"})
UPGRADED = Run("second", ("first",), "new", SUCCEEDED, base=1, deployed={"old": "uid-1", "new": "uid-2"})
UPGRADING = replace(UPGRADED, phase=RUNNING, attempts=1, deployed=INSTALLED.deployed)
NO_REASON, DIFFERS = ObservationReason.UNSPECIFIED, ObservationReason.RELEASE_DIFFERS


def build_state(run, *statuses, restored_change=""):
    history = (HelmRevision(number, status, f"uid-{number}") for number, status in enumerate(statuses, 1))
    return HelmReleaseState(tuple(history), run, restored_change)


def assess(release, state):
    assessment = assess_release(release, state)
    return assessment.verdict, assessment.reason


def test_a_change_is_pending_until_it_has_succeeded_or_failed():
    assert assess(FIRST, build_state(None))[0] is Verdict.PENDING
    assert assess(SECOND, build_state(INSTALLED, "deployed"))[0] is Verdict.PENDING
    assert assess(SECOND, build_state(UPGRADING, "deployed", "pending-upgrade"))[0] is Verdict.PENDING
    assert assess(SECOND, build_state(UPGRADED, "superseded", "deployed")) == (Verdict.SETTLED, NO_REASON)
    assert assess(SECOND, build_state(replace(UPGRADING, phase=FAILED), "deployed", "failed"))[0] is Verdict.FAILED


def test_an_agent_with_an_old_assignment_does_not_repeat_a_superseded_change():
    assert assess(FIRST, build_state(UPGRADED, "superseded", "deployed")) == (Verdict.SETTLED, DIFFERS)


@pytest.mark.parametrize("statuses", [(), ("uninstalled",), ("superseded", "deployed")])
def test_a_users_change_to_the_release_is_reported_and_not_reverted(statuses):
    assert assess(FIRST, build_state(INSTALLED, *statuses)) == (Verdict.SETTLED, DIFFERS)


def test_after_a_restore_helm_runs_only_for_a_new_change_with_a_decision_about_hooks():
    state, held = build_state(INSTALLED, "deployed", restored_change="second"), ObservationReason.RELEASE_HELD
    retry = replace(SECOND, change_id="third", earlier_ids=("second", "first"))
    assert assess(replace(SECOND, hooks=RUN_HOOKS), state) == (Verdict.SETTLED, held)
    assert assess(retry, state) == (Verdict.FAILED, held)
    assert assess(replace(retry, hooks=RUN_HOOKS), state) == (Verdict.PENDING, held)
    assert assess(FIRST, replace(state, restored_change="first")) == (Verdict.SETTLED, NO_REASON)


@pytest.mark.parametrize("run", [None, Run("second", ("first",), "", SUCCEEDED)], ids=["never", "no-longer"])
def test_a_release_that_fairlead_does_not_manage_is_not_uninstalled(run):
    state = build_state(run, "deployed")
    assert is_up_to_date(REMOVAL, state)
    assert choose_action(REMOVAL, state) == (HelmReleaseAction.NONE, None)
    recorded = replace(state, run=skip_run(REMOVAL, run))
    assert (assess(REMOVAL, recorded), recorded.managed_run) == ((Verdict.SETTLED, NO_REASON), None)


def test_an_undo_rolls_back_only_to_the_revision_that_fairlead_deployed():
    state = build_state(UPGRADED, "superseded", "deployed")
    assert choose_action(UNDO, state) == (HelmReleaseAction.ROLLBACK, state.history[0])
    assert choose_action(replace(UNDO, is_undo=False), state) == (HelmReleaseAction.UPGRADE, None)
    reinstalled = replace(state, history=tuple(replace(item, uid=f"other-{item.number}") for item in state.history))
    assert choose_action(UNDO, reinstalled) == (HelmReleaseAction.UPGRADE, None)


def test_undo_of_an_adoption_never_uninstalls():
    state, undo = build_state(None, "deployed"), replace(REMOVAL, is_undo=True)
    upgraded = build_state(start_run(FIRST, state, "node"), "superseded", "deployed")
    upgraded = replace(upgraded, run=complete_run(upgraded.run, upgraded.history))
    assert choose_action(undo, upgraded) == (HelmReleaseAction.ROLLBACK, upgraded.history[0])
    assert choose_action(undo, replace(upgraded, history=upgraded.history[1:])) == (HelmReleaseAction.NONE, None)
    retried = replace(upgraded, run=start_run(undo, upgraded, "node"))
    assert choose_action(undo, retried)[0] is HelmReleaseAction.ROLLBACK
    assert choose_action(REMOVAL, upgraded) == (HelmReleaseAction.UNINSTALL, None)


def test_only_fairleads_own_failed_installation_is_installed_again():
    failed = replace(start_run(FIRST, build_state(None), "node"), phase=FAILED)
    assert choose_action(SECOND, build_state(failed, "failed"))[0] is HelmReleaseAction.INSTALL
    assert choose_action(SECOND, build_state(failed, "failed", "deployed"))[0] is HelmReleaseAction.UPGRADE
    assert choose_action(SECOND, build_state(None, "failed"))[0] is HelmReleaseAction.UPGRADE
    completed = complete_run(failed, build_state(None, "deployed").history)
    assert choose_action(SECOND, build_state(completed, "superseded", "failed"))[0] is HelmReleaseAction.UPGRADE


def test_attempts_are_counted_for_each_change():
    state = build_state(UPGRADING, "deployed", "failed")
    assert [start_run(release, state, "node").attempts for release in (SECOND, UNDO)] == [2, 1]


def test_an_interrupted_run_takes_its_outcome_only_from_a_newer_revision():
    def find(*statuses):
        return find_outcome(UPGRADING, build_state(None, *statuses).latest)

    assert [find("deployed", status) for status in ("deployed", "failed")] == [SUCCEEDED, FAILED]
    assert {find(), find("deployed"), find("failed"), find("deployed", "pending-upgrade")} == {RUNNING}
    assert find_outcome(replace(UPGRADING, digest=""), None) == SUCCEEDED


def test_a_users_helm_blocks_the_release_until_the_timeout():
    state = build_state(INSTALLED, "deployed", "pending-upgrade")
    assert is_used_by_another_helm(SECOND, state, SECOND.timeout_seconds - 1)
    assert not is_used_by_another_helm(SECOND, state, SECOND.timeout_seconds)
    assert not is_used_by_another_helm(SECOND, replace(state, run=UPGRADING), 0)


def test_a_removal_is_not_complete_until_its_own_run_has_succeeded():
    failed = Run("third", (), "", FAILED)
    for run in (INSTALLED, failed):
        assert not is_up_to_date(REMOVAL, build_state(run, "deployed"))
