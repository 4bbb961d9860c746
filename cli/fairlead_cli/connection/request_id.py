"""The request ID that all API calls of one command carry, so that logs and audit records can be correlated."""

from __future__ import annotations

from fairlead.client.numbered import new_number

_request_id = new_number()
_used = False


def reset() -> None:
    """Generate a new ID for the API calls of the next CLI command in this process."""
    global _request_id, _used
    _request_id = new_number()
    _used = False


def get_current() -> str:
    """Return the request ID of the running command."""
    return _request_id


def allocate_for_mutation() -> str:
    """Return the `request_id` by which the controller recognizes retries of a mutating API call.

    Only a command's first mutation gets the command's ID. A second one with that ID would be treated as a retry of the
    first.
    """
    global _used
    was_used = _used
    _used = True
    return new_number() if was_used else _request_id
