"""`fairlead images registry`: ls, set, rm."""

from __future__ import annotations

import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated

import typer

from fairlead.api.v1 import registries_pb2
from fairlead_cli.connection.client import Client
from fairlead_cli.framework.options import DryRunFlag, YesFlag, create_group_app, format_examples, run_with_client
from fairlead_cli.framework.output import (
    ListFormat,
    ListOutputOption,
    OutputFormat,
    OutputOption,
    exit_with_preview,
    print_list,
    print_result,
)
from fairlead_cli.framework.prompts import confirm_on_terminal
from fairlead_cli.render.console import print_err
from fairlead_cli.render.plain_values import to_plain
from fairlead_cli.render.tables import format_table
from fairlead_wire.display.formatting import format_time_ago, get_short_name
from fairlead_wire.errors import Invalid, Missing, Refused
from fairlead_wire.util.text_files import read_stream_text, read_text

STDIN = "-"
NO_REGISTRIES_MESSAGE = (
    "No registries are configured. Nodes pull directly, without credentials. Run `fairlead images registry set --help` "
    "to learn how to add mirrors, credentials or a private CA."
)

app = create_group_app("registry", "Manage registry mirrors, credentials and private CAs.")

Host = Annotated[
    str, typer.Argument(metavar="HOST", help="Registry host, as written in image names. Use docker.io for Docker Hub.")
]


@app.command("ls", epilog=format_examples("fairlead images registry ls", "fairlead images registry ls -o json"))
def ls(context: typer.Context, output: ListOutputOption = ListFormat.TABLE) -> None:
    """List configured registries.

    Passwords are encrypted at rest and are never shown.
    """
    registries = run_with_client(context, _list_registries)
    names = (get_short_name(registry.name) for registry in registries)
    print_list(
        output, [to_plain(registry) for registry in registries], names, lambda _: format_registries_table(registries)
    )


@app.command(
    "set",
    epilog=format_examples(
        "fairlead images registry set registry.k8s.io --mirror mirror.example.com/k8s",
        "fairlead images registry set registry.example.com --username robot --password-file secret",
        "pass show robot | fairlead images registry set registry.example.com --username robot --password-file - --pods",
        "fairlead images registry set registry.example.com:5000 --ca-file ca.crt",
    ),
)
def set_registry(
    context: typer.Context,
    host: Host,
    mirror: Annotated[
        list[str] | None,
        typer.Option(
            "--mirror",
            metavar="HOST[/PATH]",
            help="Mirror to try before the registry. Can be repeated. Mirrors are tried in order.",
        ),
    ] = None,
    username: Annotated[str, typer.Option("--username", "-u", metavar="NAME", help="User name for the registry.")] = "",
    password_file: Annotated[
        str,
        typer.Option(
            "--password-file",
            metavar="FILE",
            help="Read the password from FILE, or from stdin with -. Default: keep the current password.",
        ),
    ] = "",
    pods: Annotated[
        bool,
        typer.Option(
            "--pods",
            help="Also use the credentials to pull pod images. The credentials are then stored in a root-owned "
            "file on each node.",
        ),
    ] = False,
    ca_file: Annotated[
        str,
        typer.Option(
            "--ca-file",
            metavar="FILE",
            help="Trust the CA certificates in FILE (PEM or DER) for this host on all nodes. Default: keep the current "
            "certificates.",
        ),
    ] = "",
    remove_ca: Annotated[
        bool, typer.Option("--remove-ca", help="Remove this host's CA certificates from all nodes.")
    ] = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Set the mirrors, credentials and CA for a registry.

    Use this command to pull from a private registry or through a mirror (pull-through cache). The new mirrors and
    credentials replace the previous ones. If you pass only --ca-file or --remove-ca, they stay unchanged.

    Agents install the CA certificates in /etc/docker/certs.d, where they apply to all pulls without a Docker restart.

    Mirrors apply to components and to pods on containerd. Set a mirror's CA and credentials for the mirror's own host,
    with --pods if pods need the credentials.

    Agents receive the credentials from the controller, keep them in memory and pass them to Docker with each pull. The
    credentials are used to pull the images of cluster components, and by `fairlead docker pull`, `run` and `build`.
    """
    request = registries_pb2.SetRegistryRequest(
        registry=registries_pb2.Registry(name=f"registries/{host}", mirrors=mirror or [], username=username, pods=pods),
        password=read_password(password_file),
        ca_file=read_ca_file(ca_file),
        remove_ca=remove_ca,
    )
    only_ca = bool(ca_file or remove_ca) and not (mirror or username or password_file or pods)
    registry = run_with_client(context, lambda client: _set_registry(client, request, only_ca))
    if ca_file and not registry.ca_certificates:
        raise Refused("The controller is too old to store CA certificates.", "Upgrade the controller and try again.")
    print_result(output, to_plain(registry), lambda: format_registries_table([registry]))


@app.command("rm", epilog=format_examples("fairlead images registry rm registry.example.com"))
def rm(
    context: typer.Context,
    host: Host,
    yes: YesFlag = False,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Delete the mirrors, credentials and CA for a registry."""
    if dry_run:
        matches = [item for item in run_with_client(context, _list_registries) if item.name == f"registries/{host}"]
        if not matches:
            raise Missing(f"Registry {host} not found.", "Run `fairlead images registry ls` to list registries.")
        exit_with_preview(
            output, to_plain(matches[0]), "This will delete these settings:", format_registries_table(matches)
        )
    confirm_on_terminal(f"Delete the mirrors, credentials and CA for {host}?", yes)
    request = registries_pb2.DeleteRegistryRequest(name=f"registries/{host}")
    run_with_client(context, lambda client: client.call(client.registries.DeleteRegistry, request))
    print_result(output, {"name": request.name}, lambda: f"Deleted the settings for {host}.")


def read_ca_file(file: str) -> bytes:
    """Return the certificates in a file as PEM, or b"" if `file` is empty. Raises `Missing` or `Invalid`.

    The file is validated here, so that a private key in it never leaves this machine.
    """
    if not file:
        return b""
    # Imported late to keep the startup of the other commands fast.
    from fairlead_wire.security.ca_bundle import MAX_CA_FILE_BYTES, normalize_ca_file

    try:
        with Path(file).open("rb") as stream:
            return normalize_ca_file(stream.read(MAX_CA_FILE_BYTES + 1), file).encode()
    except FileNotFoundError:
        raise Missing(f"CA file {file} not found.", "Check the path and try again.") from None
    except OSError as error:
        raise Invalid(f"Cannot read {file}: {error.strerror}.", "Pass a readable certificate file.") from None


def read_password(file: str) -> str:
    """Read a password from a file or standard input ("-"), so that it never appears in the command line.

    Returns an empty string if `file` is empty. Raises `Missing` if the file does not exist, and `Invalid` if it has no
    content.
    """
    if not file:
        return ""
    try:
        text = read_stream_text(sys.stdin.buffer, "stdin") if file == STDIN else read_text(Path(file))
    except FileNotFoundError:
        raise Missing(
            f"Password file {file} not found.", "Check the path, or use `--password-file -` to read from stdin."
        ) from None
    secret = text.rstrip("\r\n")
    if not secret:
        raise Invalid(
            f"The password from {'stdin' if file == STDIN else file} is empty.", "Provide the password and try again."
        )
    return secret


def format_registries_table(registries: list[registries_pb2.Registry]) -> str:
    """Format registries with their mirrors and logins as a table, followed by a table of their CA certificates."""
    if not registries:
        return NO_REGISTRIES_MESSAGE
    rows = [
        (
            get_short_name(registry.name),
            ", ".join(registry.mirrors),
            f"{registry.username} (also for pods)" if registry.pods else registry.username,
            format_time_ago(registry.update_time, time.time()),
        )
        for registry in registries
    ]
    table = format_table(("REGISTRY", "MIRRORS", "USERNAME", "UPDATED"), rows)
    ca_rows = [
        (get_short_name(registry.name), certificate.subject, _format_expiry(certificate))
        for registry in registries
        for certificate in registry.ca_certificates
    ]
    return f"{table}\n\n{format_table(('REGISTRY', 'TRUSTED CA', 'EXPIRES'), ca_rows)}" if ca_rows else table


def _format_expiry(certificate: registries_pb2.RegistryCaCertificate) -> str:
    date = f"{certificate.expire_time.ToDatetime():%Y-%m-%d}"
    return f"{date} (expired)" if certificate.expire_time.seconds < time.time() else date


async def _set_registry(
    client: Client, request: registries_pb2.SetRegistryRequest, only_ca: bool
) -> registries_pb2.Registry:
    """Store a registry's settings and return them. With `only_ca`, its mirrors and credentials stay unchanged."""
    name = request.registry.name
    stored = {registry.name: registry for registry in await _list_registries(client)}
    previous = stored.get(name, registries_pb2.Registry(name=name))
    if only_ca:
        request.registry.CopyFrom(previous)
    response: registries_pb2.SetRegistryResponse = await client.call(client.registries.SetRegistry, request)
    for warning in _list_change_warnings(previous, response.registry):
        print_err(f"Warning: {warning}")
    return response.registry


def _list_change_warnings(old: registries_pb2.Registry, new: registries_pb2.Registry) -> Iterator[str]:
    """Yield the settings that were lost by omitting their option, and who gains the use of the credentials."""
    if old.mirrors and not new.mirrors:
        yield f"Removed the mirrors {', '.join(old.mirrors)}. To keep them, repeat the command with --mirror."
    if old.username and not new.username:
        yield (
            f"Removed the credentials of {old.username}. To keep them, repeat the command with --username and "
            "--password-file."
        )
    if old.pods and not new.pods:
        yield "Pods can no longer pull with the credentials. To allow that, repeat the command with --pods."
    if new.pods and not old.pods:
        yield "Every pod in every cluster can now pull with these credentials, including the pods of tenants."


async def _list_registries(client: Client) -> list[registries_pb2.Registry]:
    """Fetch the settings of all configured image registries from the controller."""
    response = await client.call(client.registries.ListRegistries, registries_pb2.ListRegistriesRequest())
    return list(response.registries)
