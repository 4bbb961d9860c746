"""The rule for discarding old observations when an action is retried."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from fairlead_wire.protocol.assignment import Observation, Subject
from fairlead_wire.protocol.task import TaskState

Identity = tuple[Subject, str]


def drop_void_observations(
    observations: Mapping[Identity, Observation], identities: Collection[Identity]
) -> dict[Identity, Observation]:
    """Return a node's reports without those that are outdated once the items in `identities` run again or are dropped.

    A removed component's last report goes with the report of its removal. Otherwise, it would stay healthy forever.
    """

    def is_void(observation: Observation) -> bool:
        if observation.identity in identities and _can_discard_on_retry(observation):
            return True
        removal = observations.get((Subject.REMOVAL, observation.name))
        if observation.subject is not Subject.TASK or removal is None or removal.identity not in identities:
            return False
        return removal.state is TaskState.REMOVED and removal.observed_ms >= observation.observed_ms

    return {identity: observation for identity, observation in observations.items() if not is_void(observation)}


def _can_discard_on_retry(observation: Observation) -> bool:
    """Return whether an agent's status report may be discarded: a failure, a removal or a deleted object.

    An observation that has since become healthy must be kept, because the agent would not report it again.
    """
    is_deleted_object = observation.subject is Subject.OBJECT and not observation.hash
    return is_deleted_object or observation.subject is Subject.REMOVAL or observation.state is TaskState.FAILED
