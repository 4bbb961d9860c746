"""The errors that both databases raise."""

from __future__ import annotations

from fairlead_wire.errors import FairleadError, Invalid
from fairlead_wire.reasons import Reason


class StorageFault(FairleadError):
    """A database operation failed. Its transaction was rolled back, unless the error is an `UnknownOutcome`."""

    code = "UNAVAILABLE"

    def __init__(self, message: str, next_step: str = "") -> None:
        super().__init__(message, next_step, reason=Reason.DATABASE_FAILED)


class UnknownOutcome(StorageFault):
    """The database did not confirm a commit, so the change may or may not be stored."""


class RejectedValue(Invalid):
    """The database cannot store a value, such as text with a NUL character. Repeating the transaction fails again."""
