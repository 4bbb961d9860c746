"""Keeps secrets that a user has passed in place of a name or a path out of a program's errors and tracebacks.

`FairleadError` hides the credentials that have a known format. This module also covers plain passwords, usage errors
and the messages of other libraries, because it knows the program's arguments.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, redirect_stderr
from typing import Any, TextIO, cast

from fairlead_wire.credentials import HIDDEN, find_credentials, has_private_key
from fairlead_wire.errors import Invalid

_SECRET_OPTION = re.compile(r"--(?:[a-z0-9-]*(?:password|passphrase|secret|key|credentials|url)-file|web-key|keys)")
_RANDOM_KEY = re.compile(r"(?=.*[A-Z].*[A-Z])(?=.*[a-z])[A-Za-z0-9+/\r\n]{40,}={0,2}\s*", re.DOTALL)
_FILE_NAME = re.compile(r"(?:~|\.{0,2})/[\w./-]+|[\w./-]+\.(?:txt|key|pem|json|ya?ml|url|csv|env)")
_FILE_CONTENT = re.compile(r'\n|"\s*:\s*"')
_MIN_LENGTH = 4
_MIN_FRAGMENT_LENGTH = 16


class _HidingStream:
    """Wraps a text stream, and replaces the matches of a pattern in everything that is written."""

    def __init__(self, stream: TextIO, secrets: re.Pattern[str]) -> None:
        self._stream = stream
        self._secrets = secrets

    def write(self, text: str) -> int:
        self._stream.write(self._secrets.sub(HIDDEN, text))
        return len(text)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)


@contextmanager
def hiding_pasted_secrets(arguments: Sequence[str]) -> Iterator[None]:
    """Hide the secrets among a program's arguments and FAIRLEAD_ variables in `sys.stderr` inside the block."""
    forms = {form for secret in _list_secrets(arguments) for form in _list_forms(secret) if len(form) >= _MIN_LENGTH}
    if not forms:
        yield
        return
    pattern = re.compile("|".join(map(_build_pattern, sorted(forms, key=len, reverse=True))))
    with redirect_stderr(cast(TextIO, _HidingStream(sys.stderr, pattern))):
        yield


def reject_private_key(arguments: Sequence[str]) -> None:
    """Raise `Invalid` if a program's arguments contain a private key, which a shell may have split into words."""
    if has_private_key(" ".join(arguments)):
        raise Invalid(
            "An argument contains a private key, such as the content of a context file.",
            "Write the content to a file with mode 0600, and pass the path of that file.",
        )


def is_secret_option(option: str) -> bool:
    """Return whether an option, such as `--password-file`, names a file that contains a secret."""
    return bool(_SECRET_OPTION.fullmatch(option))


def is_credential(value: str) -> bool:
    """Return whether a name or a path that a user has passed looks like a credential or the content of a file."""
    return any(find_credentials(value)) or _is_random_key(value) or bool(_FILE_CONTENT.search(value))


def _is_random_key(value: str) -> bool:
    if not _RANDOM_KEY.fullmatch(value):
        return False
    directory = value.rpartition("/")[0]
    return not (_is_present(value) or _is_present(directory))


def _is_present(path: str) -> bool:
    return os.path.exists(path)  # noqa: PTH110 - `Path` raises if the path is too long


def _list_secrets(arguments: Sequence[str]) -> Iterator[str]:
    variables = [("", value) for name, value in os.environ.items() if name.startswith("FAIRLEAD_")]
    attached = [argument.partition("=")[::2] for argument in arguments if argument.startswith("--")]
    for option, value in (*variables, *attached, *zip(["", *arguments], arguments, strict=False)):
        yield from find_credentials(value)
        is_password = is_secret_option(option) and not (_FILE_NAME.fullmatch(value) or _is_present(value))
        if is_password or _is_random_key(value):
            yield value


def _list_forms(secret: str) -> Iterator[str]:
    """Yield the ways in which a message can quote a secret: escaped, as a path, or in parts."""
    yield from (secret, repr(secret)[1:-1], json.dumps(secret)[1:-1], shlex.quote(secret), os.path.normpath(secret))
    yield from (part for part in re.split(r"\\n|\s", secret) if len(part) >= _MIN_FRAGMENT_LENGTH)


def _build_pattern(form: str) -> str:
    """Return the pattern for a secret. A short one must be a whole word, because it can be part of an unrelated one."""
    return re.escape(form) if len(form) >= _MIN_FRAGMENT_LENGTH else rf"(?<![\w-]){re.escape(form)}(?![\w-])"
