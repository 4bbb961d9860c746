"""The options of `fairlead restore`. Every run of `fairlead backup` imports this module."""

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

import typer

from fairlead_cli.commands.install import PasswordOption, SkipCheckOption, SshConfigOption
from fairlead_cli.framework.options import DryRunFlag, YesFlag
from fairlead_cli.framework.output import OutputFormat, OutputOption

SPEC_FILE = Path("cluster.yaml")


@dataclass(frozen=True)
class RestoreOptions:
    """The options of the command. `successor` is the value of --with, and `survivor` that of --host."""

    context: typer.Context
    node: Annotated[str | None, typer.Option("--lost", metavar="NODE", help="Node whose server is lost.")] = None
    successor: Annotated[
        str | None,
        typer.Option("--with", metavar="[USER@]HOST|NODE", help="New server, or a node, that replaces the lost node."),
    ] = None
    survivor: Annotated[
        str,
        typer.Option(
            "--host",
            metavar="[USER@]HOST",
            help="SSH destination of the server that takes over the controller. Default: a control plane node.",
        ),
    ] = ""
    key_file: Annotated[
        str, typer.Option("--key-file", metavar="FILE", help="File with the encryption key. Default: the saved key.")
    ] = ""
    assume_stopped: Annotated[
        bool, typer.Option("--assume-stopped", help="Continue if no API server can confirm that the node has stopped.")
    ] = False
    ignore_unreachable: Annotated[
        bool, typer.Option("--ignore-unreachable", help="Continue if an unreachable node or S3 may have newer data.")
    ] = False
    allow_no_copy: Annotated[
        bool,
        typer.Option("--allow-no-copy", help="With --yes: remove the node even if a volume has no copy or backup."),
    ] = False
    skip_checks: SkipCheckOption = None
    ssh_config: SshConfigOption = None
    password_file: PasswordOption = None
    dry_run: DryRunFlag = False
    yes: YesFlag = False
    output: OutputOption = OutputFormat.TABLE

    @property
    def lost(self) -> str:
        """The name of the lost node, or ""."""
        return self.node or ""
