"""Contexts, which store the address of a controller and the credentials for it.

Each context is the file contexts/<name>.json in a configuration directory. It has mode 0600 because it contains a
private key. The file `current` names the current context. `fairlead-controller init --context-file` writes the same
format, and so does `fairlead user create`. A CI job can instead have that content in $FAIRLEAD_CREDENTIAL.
"""

from __future__ import annotations

import base64
import json
import os
import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from fairlead_wire.errors import Invalid, Missing
from fairlead_wire.util.atomic_files import write_private
from fairlead_wire.util.config_paths import CREDENTIAL_VARIABLE, find_config_file, list_config_directories
from fairlead_wire.util.hosts import is_address
from fairlead_wire.util.pasted_secrets import is_credential
from fairlead_wire.util.text_files import read_text

NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}")
VARIABLE_CONTEXT = f"env:{CREDENTIAL_VARIABLE}"
"""The name of the context in the environment variable. No saved context can have this name."""
_STORED_FIELDS = ("name", "endpoint", "fleet_id", "authority", "certificate", "key")
_OPTIONAL_FIELDS = ("sso_endpoint", "endpoints", "sso_endpoints", "takeover_endpoints")


@dataclass(frozen=True)
class Context:
    """The address of a controller and the credentials for connecting to it.

    `endpoint` is the "host:port" of the fleet listener. `authority` is the CA certificate, `certificate` is the client
    certificate chain, and `key` is its private key. All three are PEM.
    """

    name: str
    endpoint: str
    fleet_id: str
    authority: str
    certificate: str
    key: str = field(repr=False)
    file: str = field(default="", compare=False)
    """The file that the context was loaded from, where a renewed certificate is saved.

    Empty for an in-memory context.
    """
    sso_endpoint: str = ""
    """The enrollment endpoint at which `fairlead login` repeats a single sign-on. Empty for other contexts."""
    endpoints: tuple[str, ...] = ()
    """The "host:port" of the fleet listeners to fail over to. Clients learn them from the controller."""
    sso_endpoints: tuple[str, ...] = ()
    """The enrollment endpoints to try if `sso_endpoint` does not respond."""
    takeover_endpoints: tuple[str, ...] = ()
    """The fleet listeners at which a controller can take over. Clients accept only such a controller at them."""


def config_directory(environment: Mapping[str, str] = os.environ) -> Path:
    """Return the directory for new contexts: $FAIRLEAD_CONFIG, $XDG_CONFIG_HOME/fairlead or ~/.config/fairlead."""
    return list_config_directories(environment)[0]


def context_path(name: str, directory: Path | None = None) -> Path:
    """Return the path of a context's file. Raises `Invalid` if the name is not a valid context name."""
    if is_credential(name) and name not in names(directory):
        raise _build_credential_error()
    if not NAME.fullmatch(name):  # The error omits the value, which can be a password.
        raise Invalid(
            "The context name is not valid.",
            _FILE_HINT
            if "/" in name
            else "Use up to 63 letters, digits, dots, dashes and underscores, starting with a letter or digit.",
        )
    return find_config_file(f"contexts/{name}.json", _list_directories(directory))


def get_reference(context: Context) -> str:
    """Return the value of `--context` that selects a context: its name if it is saved, or else the path of its file."""
    return context.name if is_saved(context) or not context.file else context.file


def is_saved(context: Context) -> bool:
    """Return whether a context is in a configuration directory, and not in another file or in a variable."""
    return context.name in names() and context.file == str(context_path(context.name).absolute())


def _build_credential_error() -> Invalid:
    return Invalid(
        "The context must be a name or a path, but the value looks like a credential or the content of a file.",
        f"Put the content in the variable {CREDENTIAL_VARIABLE}, or pass the path of a file with mode 0600. To use an "
        "invitation, run `fairlead login`.",
    )


def renewal_mark(path: Path) -> Path:
    """Return the path of the empty marker file whose modification time records an unfinished certificate renewal."""
    return path.with_name(f".{path.name}.renewal")


def save(context: Context, directory: Path | None = None) -> Path:
    """Write the context's file atomically with mode 0600, and return its path."""
    path = context_path(context.name, directory)
    write_private(path, f"{encode(context, indent=2)}\n".encode())
    return path


def encode(context: Context, indent: int | None = None) -> str:
    """Return a context as JSON, including its private key. Without `indent`, the result is one line."""
    keys = (*_STORED_FIELDS, *(key for key in _OPTIONAL_FIELDS if getattr(context, key)))
    return json.dumps({key: getattr(context, key) for key in keys}, indent=indent)


def load(path: Path) -> Context:
    """Load a controller's address and credentials from a context file.

    Raises `Missing` if it does not exist, and `Invalid` if it cannot be read.
    """
    if is_credential(str(path)) and not os.path.exists(path):  # noqa: PTH110 - `Path` raises if the path is too long
        raise _build_credential_error()
    try:
        # Users select a context by its file name, so that overrides the name stored in the file.
        return _parse_context(json.loads(read_text(path)), path.stem, str(path.absolute()))
    except FileNotFoundError:
        raise Missing(f"Context file {path.absolute()} not found.", _MISSING_FILE_HINT) from None
    except (OSError, ValueError) as error:
        raise Invalid(f"Cannot read the context file {path}: {error}.", _RECREATE_HINT) from None


def _load_variable() -> Context:
    """Load the context in the environment variable, as JSON or Base64. No error contains a part of the value."""
    text = os.environ.get(CREDENTIAL_VARIABLE, "").strip(_VARIABLE_PADDING)
    if not text:
        raise Missing(
            f"The variable {CREDENTIAL_VARIABLE} is empty or not set.",
            "Check that this job or step has access to the secret. To use a saved context, unset the variable.",
        )
    with suppress(ValueError, RecursionError, Invalid):
        if text.startswith("{\\"):  # a JSON string that contains the file
            text = json.loads(f'"{text}"')
        content = json.loads(text if text.startswith("{") else base64.b64decode(text))
        return _parse_context(content, VARIABLE_CONTEXT, "")
    raise Invalid(
        f"The variable {CREDENTIAL_VARIABLE} does not contain a complete credential.",
        f"Set it to the content of the file from `fairlead user create`. {_FILE_HINT}",
    )


def names(directory: Path | None = None) -> tuple[str, ...]:
    """Return the sorted names of all saved contexts."""
    paths = (path for candidate in _list_directories(directory) for path in candidate.glob("contexts/*.json"))
    return tuple(sorted({path.stem for path in paths if NAME.fullmatch(path.stem)}))


def _list_directories(directory: Path | None) -> tuple[Path, ...]:
    """Return the configuration directories to search: `directory` if it is given, or else the user's."""
    return (directory,) if directory else list_config_directories()


def current_name(directory: Path | None = None) -> str:
    """Return the name of the selected context, or of the oldest if none is selected. Empty if there are no contexts."""
    available = names(directory)
    if (selected := _read_selected_name(directory)) in available:
        return selected
    return min(available, key=lambda name: (context_path(name, directory).stat().st_mtime, name), default="")


def keep_current(directory: Path | None = None) -> str:
    """Write the name of the context in use to the `current` file, so that adding a context does not switch fleets.

    Returns its name if it was picked implicitly from several contexts, and an empty string otherwise.
    """
    name = current_name(directory)
    if not name or name == _read_selected_name(directory):
        return ""
    with suppress(OSError):  # the current context is then determined again each time
        use(name, directory)
    return name if len(names(directory)) > 1 else ""


def _read_selected_name(directory: Path | None) -> str:
    """Return the context name in the `current` file, or an empty string."""
    path = find_config_file("current", _list_directories(directory))
    return read_text(path).strip() if path.is_file() else ""


def use(name: str, directory: Path | None = None) -> None:
    """Select `name` as the current context. Raises `Missing` if it does not exist."""
    path = context_path(name, directory)
    if not path.is_file():
        raise Missing(f"Context {name!r} not found.", _FILE_HINT if name.endswith(".json") else _LIST_CONTEXTS_HINT)
    write_private((directory or config_directory()) / "current", f"{name}\n".encode())


def remove(name: str, directory: Path | None = None) -> None:
    """Delete a context, and deselect it if it is current. Raises `Missing` if it does not exist."""
    path = context_path(name, directory)
    if _read_selected_name(directory) == name:
        find_config_file("current", _list_directories(directory)).unlink()
    renewal_mark(path).unlink(missing_ok=True)
    try:
        path.unlink()
    except FileNotFoundError:
        raise Missing(f"Context {name!r} not found.", _LIST_CONTEXTS_HINT) from None


def find(name: str = "", directory: Path | None = None) -> Context:
    """Load a context by its name or the path of its file. Default: $FAIRLEAD_CREDENTIAL, or else the current context.

    A path contains a slash, or ends with ".json" and is not the name of a saved context. Raises `Missing` or `Invalid`.
    """
    if name == VARIABLE_CONTEXT or (not name and CREDENTIAL_VARIABLE in os.environ):
        return _load_variable()
    if "/" in name or (name.endswith(".json") and name not in names(directory)):
        return load(Path(os.path.expanduser(name)))  # noqa: PTH111 - `Path` raises for an unknown user
    selected = name or current_name(directory)
    if not selected:
        raise Missing(
            "No context is configured, so there is no controller to connect to.",
            _FIRST_CONTEXT_HINT.format(directory=(directory or config_directory()) / "contexts"),
        )
    path = context_path(selected, directory)
    try:
        return load(path)
    except Missing:
        raise Missing(f"Context {selected!r} not found ({path}).", _LIST_CONTEXTS_HINT) from None


def _parse_context(content: object, name: str, path: str) -> Context:
    """Build a context from the JSON content of its file. Raises `Invalid` if a field is missing."""
    if not isinstance(content, dict) or not all(isinstance(content.get(key), str) for key in _STORED_FIELDS):
        raise Invalid(
            f"The context file {path} must have these keys: {', '.join(sorted(_STORED_FIELDS))}.", _RECREATE_HINT
        )
    values = {key: content[key] for key in _STORED_FIELDS} | {"name": name}
    return Context(
        **values,
        file=path,
        sso_endpoint=str(content.get("sso_endpoint") or ""),
        endpoints=_parse_addresses(path, content, "endpoints"),
        sso_endpoints=_parse_addresses(path, content, "sso_endpoints"),
        takeover_endpoints=_parse_addresses(path, content, "takeover_endpoints"),
    )


def _parse_addresses(path: str, content: dict[str, object], key: str) -> tuple[str, ...]:
    """Return an optional list of addresses from a context file. Raises `Invalid` if it is malformed."""
    addresses = content.get(key) or []
    if not isinstance(addresses, list) or not all(isinstance(item, str) and is_address(item) for item in addresses):
        raise Invalid(
            f'The key "{key}" in the context file {path} must be a list of HOST:PORT strings.',
            "Fix the list, or remove the key.",
        )
    return tuple(dict.fromkeys(addresses))


_VARIABLE_PADDING = " \t\r\n\ufeff'\""
"""Editors add a byte order mark, and `docker run --env-file` and some CI systems keep the quotes around a value."""
_LIST_CONTEXTS_HINT = "Run `fairlead user context ls` to list contexts."
_FILE_HINT = "To use a context file, pass its path in --context or FAIRLEAD_CONTEXT."
_MISSING_FILE_HINT = "Check the path, or copy the context file to it with mode 0600."
_FIRST_CONTEXT_HINT = (
    "Set up servers with `fairlead install`, or a local lab with `fairlead lab up`. To use an existing controller, run "
    "`fairlead login` with an invitation, or copy the context file of `fairlead-controller init` into {directory}."
)
_RECREATE_HINT = (
    "Create a new context file with `fairlead user create`, or with `fairlead-controller admin-cert` on the "
    "controller's host."
)
