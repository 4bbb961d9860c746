"""`fairlead cluster secrets`: rotates the key that encrypts a cluster's Secrets in etcd."""

from __future__ import annotations

import typer

from fairlead_cli.commands.keys.rotation import DryRunOption, PauseOption, Rotation, WaitOption
from fairlead_cli.framework.operation import OperationRun
from fairlead_cli.framework.options import ClusterName, YesOption, create_group_app, format_examples
from fairlead_cli.framework.output import OutputFormat, OutputOption

EXAMPLES = format_examples(
    "fairlead cluster secrets rotate-key main --dry-run  # show restarts and dependents",
    "fairlead cluster secrets rotate-key main",
    "fairlead cluster secrets rotate-key main --yes main",
)

app = create_group_app("secrets", "Rotate the encryption key for Secrets.")


@app.callback()
def keep_group() -> None:
    """Rotate the encryption key for Secrets."""  # Without a callback, Typer collapses a group with one command.


@app.command("rotate-key", epilog=EXAMPLES)
def rotate_key(
    context: typer.Context,
    name: ClusterName,
    yes: YesOption = "",
    dry_run: DryRunOption = False,
    pause_before_drop: PauseOption = False,
    wait: WaitOption = True,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Replace the key that encrypts Secrets at rest.

    Adds a new key to all API servers, rewrites every Secret with it, and drops the old key. Before the drop, the
    command shows the snapshots that need the old key, and prompts for the cluster name. Until then, `fairlead rollout
    undo` returns to the old key.

    Ctrl-C stops watching the progress but does not cancel the rotation. Run the same command to continue.
    """
    Rotation(OperationRun(context, wait, output), name, ["encryption"], yes, pause_before_drop).run(dry_run)
