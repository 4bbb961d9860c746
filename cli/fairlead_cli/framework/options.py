"""Shared options, global settings, and helpers for defining and running commands."""

from __future__ import annotations

import inspect
import re
import shlex
import time
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from enum import StrEnum
from functools import cache, partial, wraps
from typing import TYPE_CHECKING, Annotated, Any, TypeVar

import typer

from fairlead_cli.framework.command_group import AliasGroup
from fairlead_wire.errors import FairleadError
from fairlead_wire.util.pasted_secrets import is_credential

if TYPE_CHECKING:
    from fairlead_cli.connection.client import Client

T = TypeVar("T")
_CONTROLLER_COMMAND_PATTERN = re.compile("`fairlead (?!--context |user context |lab )")


class BasicFormat(StrEnum):
    """The output formats of commands that support only a table and JSON."""

    TABLE = "table"
    JSON = "json"


BasicOutputOption = Annotated[BasicFormat, typer.Option("--output", "-o", help="Output format.")]
SPEC_FILE_HELP = "Path to the cluster spec, or - for stdin. Default: ./cluster.yaml."
SpecFileOption = Annotated[str, typer.Option("--file", "-f", metavar="FILE", help=SPEC_FILE_HELP)]
"""Declare it without a default. `add_spec_argument` adds the default and the FILE argument."""


class ChartHooks(StrEnum):
    """Whether Helm runs the hooks that need consent."""

    RUN = "run"
    SKIP = "skip"


ChartHooksOption = Annotated[
    ChartHooks | None,
    typer.Option(
        "--chart-hooks",
        help="Run or skip the Helm hooks that need consent: delete hooks, and hooks that could repeat after an etcd "
        "restore. Default: refuse such changes.",
    ),
]
YesFlag = Annotated[bool, typer.Option("--yes", "-y", help="Skip the confirmation prompt.")]
YesOption = Annotated[
    str,
    typer.Option(
        "--yes", "-y", metavar="[NAME]", help="Skip the confirmation prompts. With NAME, fail unless the name matches."
    ),
]
"""For commands that prompt for a name. The value is that name, `BARE_YES`, or empty to prompt."""
BARE_YES = "\0"
"""The value of a `YesOption` without a name. No command line can contain it."""
DryRunFlag = Annotated[bool, typer.Option("--dry-run", help="Show the effects without changing anything.")]
WaitFlag = Annotated[bool, typer.Option("--wait/--no-wait", help="Wait for the operation to complete.")]
ClusterName = Annotated[str, typer.Argument(metavar="CLUSTER", help="Name of the cluster.")]
ClusterFilter = Annotated[
    str,
    typer.Argument(metavar="CLUSTER", help="Show only this cluster. Default: the whole fleet.", show_default=False),
]


@dataclass(frozen=True)
class GlobalOptions:
    """The options of the root command. `context` is the value of --context, or empty for the current context."""

    context: str = ""

    @property
    def program(self) -> str:
        """The command prefix that runs the CLI again with the same global options."""
        if not self.context or is_credential(self.context):
            return "fairlead"
        return f"fairlead --context {shlex.quote(self.context)}"


def get_global_options(context: typer.Context) -> GlobalOptions:
    """Return the options of the root command, or their defaults."""
    global_options = context.find_root().find_object(GlobalOptions)
    return global_options or GlobalOptions()


def is_specified(context: typer.Context, parameter: str) -> bool:
    """Return whether the command line has a value for a parameter, even an empty one or the default."""
    source = context.get_parameter_source(parameter)
    return source is not None and source.name == "COMMANDLINE"


def run_with_client(context: typer.Context, work: Callable[[Client], Coroutine[Any, Any, T]]) -> T:
    """Run `work` with a client for the selected context and return its result."""
    from fairlead_cli.connection import client

    with add_global_options(context):
        return client.run_with_client(get_global_options(context).context, partial(_run_work, work))


async def _run_work(work: Callable[[Client], Coroutine[Any, Any, T]], client: Client) -> T:
    """Run a command's calls, and maintain the recovery files. Their modules are slow to import."""
    from fairlead_cli.local_state.recovery_files import claim_daily_check, is_user_refusal

    try:
        result = await work(client)
    except FairleadError as error:
        if is_user_refusal(error):
            from fairlead_cli.kubeconfigs.emergency_kubeconfig import record_refusal

            record_refusal(client.context)
        raise
    if claim_daily_check(client.context, time.time()):
        from fairlead_cli.kubeconfigs.admin_recovery import maintain_recovery_files

        await maintain_recovery_files(client)
    return result


@contextmanager
def add_global_options(context: typer.Context) -> Iterator[None]:
    """Add the --context option to the commands that an error suggests, unless that context cannot be loaded."""
    try:
        yield
    except FairleadError as error:
        options = get_global_options(context)
        if options.context and _can_load_context(options.context):
            error.next_step = _CONTROLLER_COMMAND_PATTERN.sub(lambda _: f"`{options.program} ", error.next_step)
        raise


def _can_load_context(name: str) -> bool:
    from fairlead_cli.local_state import contexts

    try:
        contexts.find(name)
    except FairleadError:
        return False
    return True


def format_examples(*lines: str) -> str:
    """Format example commands as the epilog of a help text, with a marker that keeps Click from rewrapping them."""
    return "\b\nExamples:\n" + "\n".join(f"  {line}" for line in lines)


def create_group_app(name: str, help_text: str) -> typer.Typer:
    """Create the Typer app for a group of subcommands."""
    return typer.Typer(
        name=name, cls=AliasGroup, help=help_text, no_args_is_help=True, rich_markup_mode=None, add_completion=False
    )


def create_command_app() -> typer.Typer:
    """Create the Typer app for a single command."""
    return typer.Typer(rich_markup_mode=None, add_completion=False)


@cache
def build_option(declare: Callable[..., None]) -> Any:
    """Return the Click option or argument for a function's only parameter. Typer builds them only from signatures."""
    app = create_command_app()
    app.command()(declare)
    return typer.main.get_command(app).params[0]


def expand_options(command: Callable[..., None]) -> Callable[..., None]:
    """Replace a command's first parameter, a dataclass, with its fields. Typer reads options from signatures."""
    first, *own = inspect.signature(command, eval_str=True).parameters.values()
    shared = inspect.signature(first.annotation, eval_str=True).parameters
    context, *options = shared.values()

    @wraps(command)
    def run_command(**values: Any) -> None:
        grouped = first.annotation(**{name: values.pop(name) for name in shared})
        command(grouped, **values)

    run_command.__signature__ = inspect.Signature([context, *own, *options])  # type: ignore[attr-defined]
    return run_command
