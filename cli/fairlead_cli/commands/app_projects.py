"""Selects the project on which a command of `fairlead app` acts."""

from __future__ import annotations

import typer

from fairlead_cli.deploy.compose import ComposeOptions, open_compose
from fairlead_cli.deploy.history import History, find_projects
from fairlead_cli.deploy.session import Namespace, Session, open_session
from fairlead_cli.deploy.translation.inputs import Inputs, check_source
from fairlead_cli.deploy.translation.translate import choose_namespace
from fairlead_wire.errors import FairleadError


def open_project(
    context: typer.Context, project: str, cluster: str, *, only_reads: bool = False
) -> tuple[Session, Namespace]:
    """Open the named project, or the project of this directory. Unless the command only reads, check its source."""
    if project:
        name = choose_namespace(project)
        session = open_session(context, cluster, only_reads=only_reads)
        return session, session.open_namespace(name)
    with open_compose(ComposeOptions()) as compose:
        try:
            project = compose.read_name()
        except FairleadError as error:
            error.next_step = "Select a project with `-p PROJECT`. `fairlead app ls` lists the projects."
            raise
        session, namespace = open_project(context, project, cluster, only_reads=only_reads)
        # A label confirms the usual case, so the release records are rarely read.
        if not only_reads and namespace.name not in find_projects(session, compose.read_origin(Inputs()).source):
            known = History(namespace).inputs or Inputs()
            check_source(known, compose.read_origin(known), is_named=False)
    return session, namespace
