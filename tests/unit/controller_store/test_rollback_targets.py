"""`fairlead rollout undo` does not return to a control plane node that `node replace` has removed."""

from __future__ import annotations

from dataclasses import replace
from unittest.mock import Mock

import pytest
import yaml

from fairlead_controller.api.actions.rollback.targets import read_target
from fairlead_controller.model.operation import RECENT_OPERATIONS, Operation, OperationKind, OperationState
from fairlead_controller.model.rolling_operation import RollingKind, RollingOperation, UpgradeSettings
from fairlead_controller.process.history_expiry import RETENTION_SECONDS, expire_cluster_history
from fairlead_controller.store.port import Repositories
from fairlead_testing.controller.memory_store import MemoryStore
from fairlead_testing.planner.world import build_spec

NAME = build_spec().name


class History:
    """Stores a cluster's revisions and operations. Each letter of `nodes` is a control plane node."""

    def __init__(self, repositories: Repositories) -> None:
        self.repositories = repositories
        self.count = 0

    def add_operation(self, kind: OperationKind, revision: int, old: str = "", new: str = "") -> None:
        self.count += 1
        state = OperationState.SUCCEEDED
        self.repositories.operations.add(
            Operation(str(self.count), NAME, kind, revision, state, created_at=self.count, node=old, successor=new)
        )

    def add_revision(self, nodes: str, old: str = "", new: str = "", **fields: str) -> None:
        spec = build_spec(**fields)
        control_plane = spec.spec.control_plane.model_copy(update={"nodes": tuple(nodes)})
        spec = spec.model_copy(update={"spec": spec.spec.model_copy(update={"control_plane": control_plane})})
        text = yaml.safe_dump(spec.model_dump(mode="json", by_alias=True, exclude_defaults=True))
        cluster = self.repositories.clusters.add_revision(spec, text, {}, 0.0)
        self.add_operation(OperationKind.APPLY, cluster.revision, old, new)

    def set_upgrade(self, settings: UpgradeSettings) -> None:
        rolling = RollingOperation("id", RollingKind.UPGRADE, "images", upgrade=settings)
        self.repositories.clusters.set_operations(replace(self.repositories.clusters.get(NAME), rolling=rolling))

    def undo(self, number: int) -> tuple[str, int]:
        """Return the target's control plane nodes, and the number of its notes."""
        source = read_target(self.repositories, NAME, number, Mock()).source
        return "".join(source.spec.spec.control_plane.nodes), len(source.notes)


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        pytest.param([("dbc", "a", "d"), ("ebc", "d", "e")], ("ebc", 1), id="replaced-twice"),
        pytest.param([("dbc", "a", "d"), ("abc",)], ("abc", 0), id="returned-by-apply"),
        pytest.param([("dbc", "a", "d"), ("abc", "d", "a")], ("abc", 0), id="returned-by-replacement"),
        pytest.param([("dbc", "a", "d"), ("dac", "b", "a")], ("dac", 2), id="reused-for-another-node"),
        pytest.param([("dbc", "a", "d"), ("abc",), ("ebc", "a", "e"), ("abc", "e", "a")], ("abc", 0), id="two-returns"),
    ],
)
def test_target_follows_the_replacements(changes: list[tuple[str, ...]], expected: tuple[str, int]) -> None:
    def check(repositories: Repositories) -> None:
        history = History(repositories)
        for change in [("abc",), *changes]:
            history.add_revision(*change)
        assert history.undo(1) == expected

    MemoryStore().now(check)


def test_default_target_skips_a_replacement_after_many_operations() -> None:
    def check(repositories: Repositories) -> None:
        history = History(repositories)
        for change in [("a",), ("abc",), ("dbc", "a", "d")]:
            history.add_revision(*change)
        for _ in range(RECENT_OPERATIONS):
            history.add_operation(OperationKind.REBOOT, 3)
        expire_cluster_history(repositories, NAME, 2 * RETENTION_SECONDS)
        assert history.undo(0) == ("d", 1)

    MemoryStore().now(check)


def test_replacement_is_kept_for_the_revisions_that_a_restore_to_the_previous_minor_version_brings_back() -> None:
    def check(repositories: Repositories) -> None:
        history = History(repositories)
        for change in [("abc",), ("dbc", "a", "d")]:
            history.add_revision(*change, kubernetes="v1.36.8")
        history.add_revision("dbc", kubernetes="v1.37.2")
        for _ in range(RECENT_OPERATIONS):
            history.add_operation(OperationKind.REBOOT, 3)
        expire_cluster_history(repositories, NAME, 2 * RETENTION_SECONDS)
        history.add_revision("dbc", kubernetes="v1.36.8")
        assert history.undo(1) == ("dbc", 1)

    MemoryStore().now(check)


def test_replacement_expires_with_the_revisions_before_it() -> None:
    def check(repositories: Repositories) -> None:
        history = History(repositories)
        for change in [("abc",), ("dbc", "a", "d")]:
            history.add_revision(*change)
        history.add_revision("dbc")
        for _ in range(RECENT_OPERATIONS):
            history.add_operation(OperationKind.REBOOT, 3)
        repositories.clusters.remove_revisions(NAME, {1})
        expire_cluster_history(repositories, NAME, 2 * RETENTION_SECONDS)
        assert not any(operation.successor for operation in repositories.operations.all(NAME, limit=1000))

    MemoryStore().now(check)


def test_default_target_during_an_upgrade_is_never_older_than_the_upgrade() -> None:
    def check(repositories: Repositories) -> None:
        history = History(repositories)
        for change in [("a",), ("abc",), ("dbc", "a", "d")]:
            history.add_revision(*change)
        history.set_upgrade(UpgradeSettings(previous_revision=2))
        assert history.undo(0) == ("dbc", 1)

    MemoryStore().now(check)


def test_undo_of_an_upgrade_with_other_changes_keeps_the_current_nodes() -> None:
    def check(repositories: Repositories) -> None:
        history = History(repositories)
        for change in [("abc",), ("dbc", "a", "d"), ("dac", "b", "a"), ("eac", "d", "e")]:
            history.add_revision(*change)
        history.set_upgrade(UpgradeSettings(previous_revision=1, has_other_changes=True))
        assert history.undo(0) == ("eac", 0)

    MemoryStore().now(check)


def test_replacement_in_a_deleted_cluster_of_the_same_name_is_ignored() -> None:
    def check(repositories: Repositories) -> None:
        history = History(repositories)
        history.add_operation(OperationKind.APPLY, 5, "a", "d")
        history.add_operation(OperationKind.DELETE, 5)
        history.add_revision("abc")
        history.add_revision("b")
        assert history.undo(1) == ("abc", 0)

    MemoryStore().now(check)
