"""The rule for discarding old observations when an action is retried."""

from __future__ import annotations

from fairlead_wire.protocol.assignment import Observation, Subject
from fairlead_wire.protocol.task import TaskState


def can_discard_on_retry(observation: Observation) -> bool:
    """Return whether an agent's status report may be discarded: a failure, a removal or a deleted object.

    An observation that has since become healthy must be kept, because the agent would not report it again.
    """
    is_deleted_object = observation.subject is Subject.OBJECT and not observation.hash
    return is_deleted_object or observation.subject is Subject.REMOVAL or observation.state is TaskState.FAILED
