"""Redacts secrets from documents and logs.

A secret that is identified in a document is also redacted everywhere else.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from fairlead_cli.support.secret_patterns import find_secrets, is_harmless, is_secret_name
from fairlead_wire.protocol.hook_logs import remove_hook_log

REMOVED = "[removed]"
_SAFE_VARIABLES = re.compile(r"PATH|HOME|LANG|TZ|GO[A-Z]{2,8}|NODE_NAME|(?i:(https?|no)_proxy)")
_ANSI_COLORS = re.compile(r"\x1b\[[0-9;]*m")
_SETTING = re.compile(r"([\w.-]+)=(.*)", re.DOTALL)
# A shorter value or a plain word would also match unrelated text.
_DISTINCTIVE_VALUE = re.compile(r"(?![a-z]{,14}[.,:]?$).{8,}", re.DOTALL)


class Redactor:
    """Redacts secrets from text and documents, and remembers those that it finds in documents.

    Pass every document through it once before using any output, so that it learns all secrets first.
    """

    def __init__(self) -> None:
        self._learned_secrets: set[str] = set()

    def redact_text(self, text: str, learn: bool = False) -> str:
        """Return the text without secrets and ANSI colors.

        With `learn`, the secrets are also remembered.
        """
        text = _ANSI_COLORS.sub("", text)
        spans = find_secrets(text)
        if learn:
            for begin, end in spans:
                self._redact_secret(text[begin:end])
        for learned_secret in self._learned_secrets:
            if learned_secret in text:
                spans += [match.span() for match in re.finditer(re.escape(learned_secret), text)]
        pieces = []
        position = 0
        for begin, end in sorted(spans):
            if begin >= position:
                pieces += [text[position:begin], REMOVED]
            position = max(position, end)
        return "".join([*pieces, text[position:]])

    def redact_document(self, value: Any, is_secret: bool = False) -> Any:
        """Return a redacted copy of a parsed JSON or YAML value.

        `is_secret` means that the value is under a key that names a secret.
        """
        if isinstance(value, Mapping):
            return {self.redact_text(str(key)): self._redact_entry(value, key, is_secret) for key in value}
        if isinstance(value, list):
            pairs = zip(["", *value], value, strict=False)
            return [
                self.redact_document(item, is_secret or _is_secret_flag_value(previous, item))
                for previous, item in pairs
            ]
        if value is None or isinstance(value, bool) or (isinstance(value, int | float) and not is_secret):
            return value
        if is_secret:
            return self._redact_secret(str(value))
        if (setting := _SETTING.fullmatch(str(value))) and is_secret_name(setting[1]):
            return f"{setting[1]}={self._redact_secret(setting[2])}"
        return self.redact_text(remove_hook_log(str(value)), learn=True)

    def _redact_entry(self, mapping: Mapping[Any, Any], key: Any, is_secret: bool) -> Any:
        """Redact the value of one mapping key, recognizing name/value pairs and Docker's `Env` list."""
        name = mapping.get("name", key) if key == "value" else key
        value = self.redact_document(mapping[key], is_secret or is_secret_name(str(name)))
        return (
            [_redact_env_variable(str(item)) for item in value] if key == "Env" and isinstance(value, list) else value
        )

    def _redact_secret(self, value: str) -> str:
        """Return the placeholder for a secret and remember the secret, unless the value is harmless."""
        if is_harmless(value):
            return value
        if _DISTINCTIVE_VALUE.match(value):
            self._learned_secrets.add(value)
        return REMOVED


def _is_secret_flag_value(previous: object, argument: object) -> bool:
    """Return whether an argument is the value of a preceding secret flag, as in ["--password", "hunter2"]."""
    is_flag = isinstance(previous, str) and previous.startswith("-") and "=" not in previous
    return is_flag and is_secret_name(str(previous)) and not str(argument).startswith("--")


def _redact_env_variable(pair: str) -> str:
    """Redact the value of a NAME=VALUE pair unless it is known to be safe.

    A secret can be in a variable of any name.
    """
    name, _, value = pair.partition("=")
    return pair if _SAFE_VARIABLES.fullmatch(name) or is_harmless(value) else f"{name}={REMOVED}"
