"""Runs the command line. A plain `run` bypasses Typer, which with pydantic adds a tenth to the agent's memory."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import Any

from fairlead_agent import service
from fairlead_wire.errors import FairleadError
from fairlead_wire.util.pasted_secrets import hiding_pasted_secrets

_PARAMETERS = {"--state": "state", "--host-root": "host_root", "--docker": "docker", "--address": "address"}


def parse_plain_run(args: Sequence[str]) -> dict[str, Any] | None:
    """Return the parameters of a valid `run` command that has only `--OPTION VALUE` pairs, or else None."""
    if len(args) % 2 == 0 or args[0] != "run":
        return None
    pairs = list(zip(args[1::2], args[2::2], strict=True))
    controllers = [value for option, value in pairs if option == "--controller"]
    if not controllers or any(option not in ("--controller", *_PARAMETERS) for option, _ in pairs):
        return None
    return {
        "controller": controllers,
        **{_PARAMETERS[option]: value for option, value in pairs if option in _PARAMETERS},
    }


def run() -> int:
    """Run the command line and return its exit code. A `FairleadError` is printed without a traceback."""
    try:
        if parameters := parse_plain_run(sys.argv[1:]):
            service.run_agent(**parameters)
        else:
            from fairlead_agent.app import app

            with hiding_pasted_secrets(sys.argv[1:]):
                app()
    except FairleadError as error:
        sys.stderr.write(f"fairlead-agent: {error}\n")
        return 1
    return 0
