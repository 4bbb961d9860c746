"""The JSON result with which a `fairlead-controller` command reports its error to `fairlead fleet controller`.

The file is named by a variable instead of an option, because a controller before 0.5.0 would refuse an unknown option.
"""

from __future__ import annotations

import json
from dataclasses import asdict

from fairlead_wire.errors import FairleadError, Problem

RESULT_FILE_VARIABLE = "FAIRLEAD_RESULT_FILE"


def encode_error(error: FairleadError) -> bytes:
    """Return the result of a failed command."""
    problems = [asdict(problem) for problem in error.problems]
    fields = {"reason": error.reason, "message": error.message, "next_step": error.next_step, "problems": problems}
    return json.dumps({"error": fields}).encode()


def decode_error(content: bytes) -> FairleadError | None:
    """Return the error in a result, or None if the command did not write a complete result."""
    try:
        fields = json.loads(content)["error"]
    except ValueError:
        return None
    problems = [Problem(item["where"], item["what"]) for item in fields["problems"]]
    return FairleadError(fields["message"], fields["next_step"], problems, fields["reason"])
