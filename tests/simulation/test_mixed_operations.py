"""Operations that interrupt each other, with the real controller and agents."""

from __future__ import annotations

import shutil

import pytest

from fairlead_testing.seeds import list_seeds
from fairlead_testing.simulation.mixed.schedule import (
    INTERRUPTIONS,
    PHASES_BY_OPERATION,
    choose_servers,
    run_seed,
    run_steps,
)

pytestmark = pytest.mark.slow
UPGRADED = "start_upgrade settle"
REGRESSIONS = {
    "aborted-restore-keeps-rotation": f"{UPGRADED} start_rotation @reissue abort_restore",
    "restore-during-rotation-keeps-etcd-version": f"{UPGRADED} start_renewal restore_oldest",
    "restore-stops-rotation": "start_rotation @reissue restore_newest +20",
    "older-backup-does-not-downgrade": f"{UPGRADED} restore_controller",
    "backup-does-not-repeat-upgrade": "start_upgrade restore_controller_later",
    "backup-from-before-the-waves": "start_upgrade @etcd save_backup @nodes +5 restore_controller",
    "backup-does-not-repeat-restore": "start_restore restore_controller_later",
    "change-before-upgrade-approval": "start_upgrade @await-finalize apply_urgently",
    "change-before-rotation-approval": "start_rotation @await-drop apply_urgently",
    "repair-before-upgrade-approval": "start_upgrade @await-finalize lose_node",
    "restore-across-minors-keeps-spec": f"{UPGRADED} apply_urgently settle restore_oldest",
    "conversion-follows-upgrade": "start_upgrade_and_conversion",
    "conversion-follows-rotation": "start_rotation @await-drop start_conversion",
    "conversion-follows-older-backup": "start_conversion settle restore_controller",
    "restore-reverts-volume-binding": "start_volume_move @bind restore_newest",
    "backup-does-not-repeat-volume-move": "start_volume_move @stop-pods restore_controller_later",
    "abandoned-volume-move-is-undone": "start_volume_move @copy-changes save_backup restore_controller",
    "unknown-volume-move-is-undone": "start_volume_backup settle start_volume_move @copy-changes restore_controller",
}
SERVERS_BY_SAMPLE_SEED = dict.fromkeys((1, 2, 313, 445), 2) | dict.fromkeys((3, 4, 5, 6, 7, 8, 57, 136, 273, 359), 1)
"""The samples have few servers, because the cost grows faster than the number of servers."""
KNOWN_SEEDS = {104915891: "a hook that was running during a quorum recovery never finished in the fake cluster"}
"""Each of these seeds found a bug. A changed fake changes their timing, so the bugs also have their own tests."""


@pytest.mark.parametrize("name", REGRESSIONS)
def test_known_combination(tmp_path, name):
    run_steps(REGRESSIONS[name], tmp_path, servers=1)


@pytest.mark.matrix
@pytest.mark.parametrize("interruption", INTERRUPTIONS)
@pytest.mark.parametrize(
    ("operation", "phase"), [(name, phase) for name, phases in PHASES_BY_OPERATION.items() for phase in phases]
)
def test_each_phase_survives_each_interruption(tmp_path, operation, phase, interruption):
    crosses_minors = interruption in ("restore_oldest", "abort_restore")
    history = UPGRADED if crosses_minors and operation not in ("start_upgrade", "start_rollback") else ""
    run_steps(f"{history} {operation} @{phase} ?{interruption}", tmp_path)


@pytest.mark.matrix
@pytest.mark.parametrize("operation", ["start_upgrade", "start_rotation", "start_reboot", "start_conversion"])
@pytest.mark.parametrize("steps", ["{} start_volume_move", "start_volume_move @stop-pods ?{}"])
def test_volume_moves_during_other_operations(tmp_path, steps, operation):
    run_steps(steps.format(operation), tmp_path)


@pytest.mark.parametrize("seed", sorted(SERVERS_BY_SAMPLE_SEED))
def test_sample_schedule(tmp_path, seed):
    run_seed(seed, tmp_path, SERVERS_BY_SAMPLE_SEED[seed])


@pytest.mark.parametrize("seed", KNOWN_SEEDS)
def test_seed_that_found_a_bug(tmp_path, seed):
    run_seed(seed, tmp_path, choose_servers(seed))


@pytest.mark.parametrize("seed", list_seeds(3))
def test_schedule_of_this_commit(tmp_path, seed):
    run_seed(seed, tmp_path, servers=1)


@pytest.mark.exhaustive
@pytest.mark.timeout(3000)
def test_random_schedules(tmp_path, seeds):
    for seed in seeds:
        run_seed(seed, tmp_path / f"seed-{seed}", choose_servers(seed))
        shutil.rmtree(tmp_path / f"seed-{seed}")
