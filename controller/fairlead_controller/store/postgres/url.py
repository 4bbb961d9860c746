"""Reads the file with the database's URL. Errors never quote the file's content, because it may contain a password."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from ipaddress import ip_address
from pathlib import Path

import psycopg
from psycopg.conninfo import conninfo_to_dict

from fairlead_wire.errors import Invalid, Missing
from fairlead_wire.util.text_files import normalize_invisible, read_text

_SCHEMES = ("postgresql://", "postgres://")
_FORMAT_HINT = "Write one line of the form postgresql://USER:PASSWORD@HOST:5432/DATABASE to the file."
_ESCAPE_HINT = "Percent-encode special characters in the password, such as %40 for @, %2F for / and %25 for %."
_PORT_LIST = re.compile(r"[0-9]{0,5}(,[0-9]{0,5})*")


@dataclass(frozen=True)
class DatabaseUrl:
    """The libpq connection parameters that a URL file specifies."""

    file: Path
    parameters: Mapping[str, str] = field(repr=False)

    def accepts_unverified_server(self, environment: Mapping[str, str]) -> bool:
        """Return whether a host is remote, and its certificate is not verified. A service file is not inspected."""
        mode = self.parameters.get("sslmode", environment.get("PGSSLMODE", ""))
        root_certificate = self.parameters.get("sslrootcert", environment.get("PGSSLROOTCERT", ""))
        # With a root certificate, libpq treats `require` as `verify-ca`. `system` implies `verify-full`.
        is_implied = root_certificate == "system" or (mode == "require" and bool(root_certificate))
        if mode in ("verify-ca", "verify-full") or is_implied or "service" in self.parameters:
            return False
        hosts = self.parameters.get("hostaddr") or self.parameters.get("host", "")
        return not all(_is_local(host) for host in hosts.split(","))


def _is_local(host: str) -> bool:
    """Return whether a libpq host is a loopback address or a Unix socket. An empty host is the default socket."""
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host in ("", "localhost") or host.startswith(("/", "@"))


def read_url_file(path: Path) -> DatabaseUrl:
    """Read a URL, or a libpq string of keywords and values. Raises `Missing` or `Invalid`.

    Empty lines, comment lines and quotes around the URL are ignored.
    """
    try:
        text = read_text(path, comment="#")
    except OSError as error:
        raise Missing(
            f"Cannot read the database URL file {path}: {error.strerror}.",
            "Restore the file, or specify its new location with --database-url-file.",
        ) from None
    stripped = (normalize_invisible(line).strip() for line in text.split("\n"))
    lines = [line for line in stripped if line and not line.startswith("#")]
    if len(lines) != 1:
        raise Invalid(f"{path} must contain one database URL, but has {len(lines)} lines.", _FORMAT_HINT)
    return DatabaseUrl(path, _parse_url(lines[0], path))


def _parse_url(line: str, path: Path) -> dict[str, str]:
    if line[0] in "\"'" and line[-1] == line[0]:
        line = line[1:-1]
    is_url = line.startswith(_SCHEMES)
    try:
        parameters = {name: str(value) for name, value in conninfo_to_dict(line).items()}
    except (psycopg.Error, UnicodeError):
        next_step = f"Check the names of the URL's parameters. {_ESCAPE_HINT}" if is_url else _FORMAT_HINT
        raise Invalid(f"{path} does not contain a valid PostgreSQL URL.", next_step) from None
    # libpq takes the rest of a password with an unescaped @ or / for the host, port or database, and would report it.
    has_misplaced_text = "@" in parameters.get("host", "") + parameters.get("dbname", "")
    if (is_url and has_misplaced_text) or not _PORT_LIST.fullmatch(parameters.get("port", "")):
        raise Invalid(f"The URL in {path} has an invalid host, port or database name.", _ESCAPE_HINT)
    if not parameters.keys() & {"host", "hostaddr", "service"}:
        raise Invalid(f"The URL in {path} does not specify a host.", _FORMAT_HINT)
    return parameters
