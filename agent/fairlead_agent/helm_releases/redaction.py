"""Removes a release's passwords from Helm's errors and the logs of hooks. No I/O."""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from decimal import Decimal
from typing import Any
from urllib.parse import quote

import yaml

from fairlead_agent.helm_releases.api import HelmReleaseError
from fairlead_agent.helm_releases.records import HelmRecord
from fairlead_wire.credentials import HIDDEN, find_credentials, hide_credentials
from fairlead_wire.kubernetes.object_fields import get_map
from fairlead_wire.util.helm_yaml import TextLoader

_MIN_LENGTH = 4
_GO_ESCAPES = {ord(letter): f"\\u{ord(letter):04x}" for letter in "<>&"}
_SECRET_KEY = re.compile(r"pass|pwd|secret|token|key|credential|auth|dsn|connection|private|license", re.IGNORECASE)
_NUMBER = re.compile(r"[-+]?[0-9]+(\.[0-9]*)?([eE][-+]?[0-9]+)?")
_OCTAL = re.compile(r"0[0-7]+")
_SWITCHES = frozenset(("true", "false", "null", "none"))
_SETTING = re.compile(r"""^[ \t]*+(?:export +)?["']?([\w.-]++)["']?[ \t]*+[:=](.+)$""", re.MULTILINE)
_URL_PASSWORD = re.compile(r"(://[^\s/:@]{0,200}:)([^\s@]{1,500})@")
"""Also matches a password that starts like a port, as in `://app:12/ab@db`, which `hide_credentials` keeps."""


def list_release_secrets(values_files: Iterable[str], records: Iterable[HelmRecord] = ()) -> set[str]:
    """Return the values whose keys suggest a secret, and the data of the Secrets in a release's revisions.

    Raises `HelmReleaseError` if anything cannot be parsed. The caller must then withhold the text that it would redact.
    """
    secrets: set[str] = set()
    for number, text in enumerate(values_files, 1):
        try:
            secrets.update(list_secret_values(list(yaml.load_all(text, TextLoader))))
        except (yaml.YAMLError, ValueError, RecursionError):
            raise HelmReleaseError(f"cannot parse the YAML of values file {number}") from None
    for record in records:
        # An uninstallation has no values files, and a rollback can use other values.
        secrets.update(list_secret_values(record.values))
        for item in (*record.list_objects(), *(hook.target for hook in record.list_hooks(*record.hook_events))):
            if item.kind == "Secret":
                secrets.update(list_secret_data(item.content))
    return secrets


def describe_withheld_error(problem: HelmReleaseError) -> str:
    """Return the text that replaces Helm's error and the hook's log if `list_release_secrets` has failed."""
    return f"{problem}. Helm's output is withheld, because passwords in it could not be hidden"


def redact(text: str, secrets: Iterable[str]) -> str:
    """Return a text without these secrets, private keys, tokens, and passwords in URLs."""
    values = {value for secret in secrets for value in (secret, *_list_inner_secrets(secret))}
    values.update([number for value in values for number in _list_number_forms(value)])
    forms = {form for value in values if len(value) >= _MIN_LENGTH for form in _list_forms(value)}
    for form in sorted(forms, key=len, reverse=True):
        if len(form) >= _MIN_LENGTH:
            text = text.replace(form, HIDDEN)
    return hide_credentials(_URL_PASSWORD.sub(rf"\1{HIDDEN}@", text))


def list_secret_data(secret: Mapping[str, Any]) -> Iterator[str]:
    """Yield the values of a Kubernetes Secret, both encoded and decoded."""
    yield from map(str, get_map(secret, "stringData").values())
    for value in map(str, get_map(secret, "data").values()):
        yield value
        with suppress(ValueError):
            yield base64.b64decode(value).decode(errors="replace")


def list_secret_values(document: Any) -> Iterator[str]:
    """Yield the scalars below keys that suggest a secret. A template or `!!binary` can decode them from Base64."""
    visited: set[tuple[int, bool]] = set()  # YAML aliases would otherwise multiply the work.
    pending = [(document, False)]
    while pending:
        value, is_secret = pending.pop()
        if isinstance(value, Mapping | list):
            if (id(value), is_secret) not in visited:
                visited.add((id(value), is_secret))
                pending += [(child, is_secret or bool(_SECRET_KEY.search(key))) for key, child in _list_children(value)]
        elif is_secret and str(value).lower() not in _SWITCHES:
            yield str(value)
            with suppress(ValueError):
                yield base64.b64decode("".join(str(value).split()), validate=True).decode()


def _list_children(value: Mapping[Any, Any] | list[Any]) -> list[tuple[str, Any]]:
    """Return the items of a collection with their keys. The key of an environment variable's value is its `name`."""
    if isinstance(value, list):
        return [("", item) for item in value]
    name = value.get("name")
    return [(name if key == "value" and isinstance(name, str) else str(key), item) for key, item in value.items()]


def _list_inner_secrets(secret: str) -> Iterator[str]:
    """Yield the passwords in a secret that is a URL or a configuration file."""
    yield from (match[2] for match in _URL_PASSWORD.finditer(secret))
    yield from find_credentials(secret)
    for key, text in _SETTING.findall(secret):
        value = text.strip().rstrip(",;").strip("\"'")
        if _SECRET_KEY.search(key) and value.lower() not in _SWITCHES:
            yield value


def _list_forms(secret: str) -> Iterator[str]:
    """Yield the ways in which a message can quote a secret: by line, in Base64, or escaped for JSON, Go, URLs or sh."""
    yield base64.b64encode(secret.encode(errors="replace")).decode()
    for line in map(str.strip, secret.splitlines()):
        escaped = json.dumps(line, ensure_ascii=False)[1:-1]
        nested = json.dumps(escaped, ensure_ascii=False)[1:-1]
        traced = (line.replace("'", "'\\''"), line.replace("'", "'\"'\"'"))
        forms = (line, escaped, nested, escaped.translate(_GO_ESCAPES), quote(line, safe="", errors="replace"), *traced)
        yield from forms
        yield from (" ".join(form.split()) for form in forms)


def _list_number_forms(secret: str) -> Iterator[str]:
    """Yield the ways in which a template prints an unquoted number. Helm reads 12345678 as the float 1.2345678e+07."""
    digits = secret.replace("_", "")
    with suppress(ValueError):
        digits = str(int(digits, 8 if _OCTAL.fullmatch(digits) else 0))
    if not _NUMBER.fullmatch(digits):
        return
    number = Decimal(repr(float(digits))).normalize()
    if number.is_finite():
        mantissa, _, exponent = f"{number:e}".partition("e")
        yield f"{mantissa}e{int(exponent):+03d}"
        yield f"{number:f}"
