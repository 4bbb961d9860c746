"""Fairlead's error classes, each with a message and a suggested next step.

    FairleadError
    ├── Invalid            the input is invalid (lists all problems)             INVALID_ARGUMENT
    ├── Refused            the request is not allowed in the current state       FAILED_PRECONDITION
    ├── Missing            the resource does not exist                           NOT_FOUND
    ├── Exists             the resource already exists                           ALREADY_EXISTS
    ├── Denied             the caller does not have permission                   PERMISSION_DENIED
    ├── Unidentified       the caller is not authenticated                       UNAUTHENTICATED
    └── Unreachable        the peer cannot be reached                            UNAVAILABLE
        └── Overdue        the peer did not respond in time                      DEADLINE_EXCEEDED

Programs distinguish errors by `reason`. `fairlead_wire.protocol.grpc_status` sends them over gRPC.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from fairlead_wire.credentials import hide_credentials
from fairlead_wire.reasons import Reason


@dataclass(frozen=True)
class Problem:
    """One validation error in an input.

    `where` is the field path, with "file:line" if known. `what` describes the error.
    """

    where: str
    what: str

    def __str__(self) -> str:
        return f"{self.where}: {self.what}" if self.where else self.what


class FairleadError(Exception):
    """The base class of all errors that Fairlead reports to users.

    `message` states what is wrong and `next_step` what to do about it, in one sentence each. `reason` is a stable code
    for programs. `code` is the name of the gRPC status code.

    Messages often quote a name or a path, and a user may have pasted a credential instead. Such credentials are hidden.
    """

    code = "UNKNOWN"

    def __init__(
        self, message: str, next_step: str = "", problems: Sequence[Problem] = (), reason: Reason | str = ""
    ) -> None:
        self.message = hide_credentials(message)
        super().__init__(self.message)
        self.next_step = next_step
        self.problems = tuple(Problem(hide_credentials(item.where), hide_credentials(item.what)) for item in problems)
        self.reason = str(reason) or type(self).__name__.upper()

    def __str__(self) -> str:
        return f"{self.message} {self.next_step}".strip()


class Invalid(FairleadError):
    """The input is invalid. `problems` lists all validation errors."""

    code = "INVALID_ARGUMENT"


class Refused(FairleadError):
    """The request is valid but not allowed in the current state."""

    code = "FAILED_PRECONDITION"


class Missing(FairleadError):
    """The requested resource does not exist."""

    code = "NOT_FOUND"


class Exists(FairleadError):
    """The resource already exists."""

    code = "ALREADY_EXISTS"


class Denied(FairleadError):
    """The caller does not have permission for the request."""

    code = "PERMISSION_DENIED"


class Unidentified(FairleadError):
    """The caller is not authenticated."""

    code = "UNAUTHENTICATED"


class Unreachable(FairleadError):
    """The controller, a node or another peer cannot be reached."""

    code = "UNAVAILABLE"


class Overdue(Unreachable):
    """The peer did not respond before the deadline.

    As with any `Unreachable`, the caller may retry. However, the request may have taken effect or may still do so.
    """

    code = "DEADLINE_EXCEEDED"


BY_CODE: dict[str, type[FairleadError]] = {
    kind.code: kind for kind in (Invalid, Refused, Missing, Exists, Denied, Unidentified, Unreachable, Overdue)
}
