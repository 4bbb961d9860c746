"""Entry point of the `fairlead` console script."""

from __future__ import annotations

import sys

from fairlead_wire.util.entry_point import run_program


def run() -> int | None:
    """Import and run the CLI's main module, unless kubectl requests a credential that is cached."""
    if sys.argv[1:2] == ["credential"]:
        from fairlead_cli.kubeconfigs.credential_cache import replay_entry

        if (code := replay_entry(sys.argv[1:])) is not None:
            return code
    return run_program("fairlead_cli.main")
