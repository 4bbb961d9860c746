"""Failed requests to the API server, and the one table of the errors that are temporary. No I/O."""

from __future__ import annotations

import re
from collections.abc import Mapping

from fairlead_agent.effects import HostFailure
from fairlead_agent.http_client import NO_RESPONSE, extract_error_message

SCHEMA_MISMATCH = "failed to create typed patch object"
"""Text in the 500 response for a field that the object's kind does not have."""

RetryRules = Mapping[int | str, bool]
"""Whether an error is temporary, by HTTP status or by a regex for the body. A regex takes precedence."""

DEFAULT_RULES: RetryRules = {
    NO_RESPONSE: True,
    401: True,  # During a CA rotation, the API server can learn of a CA later than the agent.
    408: True,
    409: True,  # The object has changed since it was read.
    410: True,  # The token for the next page has expired, so the list must start again.
    429: True,
    **dict.fromkeys(range(500, 600), True),
    SCHEMA_MISMATCH: False,
    "not yet ready to handle request": True,  # Admission plugins return 403 until their caches are filled.
}
OBJECT_RULES: RetryRules = {
    **DEFAULT_RULES,
    404: True,  # Another object of the assignment can be the missing Namespace or CRD.
    "is already allocated": True,  # An interrupted creation of a Service blocks its IP address for a minute or more.
    "is being terminated": True,  # The Namespace is recreated after its deletion.
    "definition is terminating": True,  # So is the CRD.
    "status unknown for quota": True,  # The ResourceQuota is new.
    "forbidden: .* (not|was) found": True,  # The object refers to another one that is just being created.
}
SECRET_REWRITE_RULES: RetryRules = {
    **DEFAULT_RULES,
    403: True,  # A rotation has just restarted the API server, which denies valid requests for a few seconds.
}
SANDBOX_RULES: RetryRules = {
    **DEFAULT_RULES,
    NO_RESPONSE: False,  # Nothing restarts a sandbox's API server.
    404: True,  # A custom resource is not served until the server has processed the patch of its CRD.
    500: False,  # This is the response for a damaged object.
    "conversion webhook": True,  # The patch of the CRD removes the webhook.
}


class ApiFailure(HostFailure):
    """The API server rejected a request, or the status is `NO_RESPONSE`. The message can quote an object's values."""

    def __init__(self, status: int, message: str, body: str = "") -> None:
        super().__init__(message)
        self.status = status
        self.body = body

    @property
    def is_temporary(self) -> bool:
        return is_temporary(self.status, self.body)


def is_temporary(status: int, body: str, rules: RetryRules = DEFAULT_RULES) -> bool:
    """Return whether a failed request may succeed later without a change by a user."""
    texts = (verdict for key, verdict in rules.items() if isinstance(key, str) and re.search(key, body))
    return next(texts, rules.get(status, False))


def describe_failure(status: int, body: str) -> str:
    """Return why a request has failed."""
    if status == NO_RESPONSE:
        return f"the API server is not responding: {body}"
    return f"the API server returned HTTP {status}: {extract_error_message(body) or 'no reason given'}"
