"""Reads S3 credentials from a file in the format of ~/.aws/credentials. Errors never quote the file's values."""

from __future__ import annotations

import configparser
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from fairlead_wire.errors import Invalid, Missing
from fairlead_wire.util.text_files import decode_text, normalize_invisible

DEFAULT_PROFILE = "default"
MAX_FILE_BYTES = 1024 * 1024
_KEY_ID, _SECRET = "aws_access_key_id", "aws_secret_access_key"
_FORMAT_HINT = f"Use three lines: `[default]`, `{_KEY_ID} = ID` and `{_SECRET} = SECRET`."


@dataclass(frozen=True)
class S3Credentials:
    """An access key. Only temporary credentials have a session token."""

    access_key_id: str
    secret_access_key: str = field(repr=False)
    session_token: str = field(default="", repr=False)


def read_credentials_file(path: Path, profile: str = "") -> S3Credentials:
    """Read a file and parse it with `parse_credentials`. Raises `Missing` or `Invalid`."""
    try:
        with path.open("rb") as file:
            return parse_credentials(file.read(MAX_FILE_BYTES), str(path), profile)
    except FileNotFoundError:
        raise Missing(f"Credentials file {path} not found.", "Check the path and try again.") from None
    except OSError as error:
        raise Invalid(f"Cannot read {path}: {error.strerror}.", "Specify a readable credentials file.") from None


def parse_credentials(content: bytes, name: str, profile: str = "") -> S3Credentials:
    """Return the access key of a profile in the file `name`. Raises `Invalid`.

    Without `profile`, this uses the default profile or the only profile that has a key.
    """
    profiles = _parse_profiles(normalize_invisible(decode_text(content, name, comment="#")), name)
    if not profiles:
        raise Invalid(f"{name} contains no `{_KEY_ID}`.", _FORMAT_HINT)
    selected = profile or (next(iter(profiles)) if len(profiles) == 1 else DEFAULT_PROFILE)
    if (values := profiles.get(selected)) is None:
        raise Invalid(
            f"{name} has no access key in profile {selected!r}.",
            f"Specify one of its profiles: {', '.join(profiles)}.",
        )
    if missing := [key for key in (_KEY_ID, _SECRET) if not values.get(key)]:
        raise Invalid(f"Profile {selected!r} in {name} has no value for `{missing[0]}`.", _FORMAT_HINT)
    return S3Credentials(values[_KEY_ID], values[_SECRET], values.get("aws_session_token", ""))


def _parse_profiles(text: str, name: str) -> Mapping[str, Mapping[str, str]]:
    """Return the settings of each profile that has a key. Settings before the first header are the default profile."""
    parser = configparser.RawConfigParser(inline_comment_prefixes=("#", ";"), default_section="")
    # An indented line would otherwise continue the previous value.
    lines = ["[ ]", *(line.strip().removeprefix("export ") for line in text.split("\n"))]
    try:
        parser.read_file(lines)
    except (configparser.DuplicateOptionError, configparser.DuplicateSectionError) as error:
        raise Invalid(
            f"Line {(error.lineno or 1) - 1} of {name} repeats a profile or a setting.", "Remove the duplicate."
        ) from None
    except configparser.ParsingError as error:
        raise Invalid(
            f"Line {error.errors[0][0] - 1} of {name} is not in the AWS credentials format.", _FORMAT_HINT
        ) from None
    profiles: dict[str, Mapping[str, str]] = {}
    for section in parser.sections():
        if parser.has_option(section, _KEY_ID) or parser.has_option(section, _SECRET):
            profile = section.strip().removeprefix("profile ") or DEFAULT_PROFILE
            if profile in profiles:
                raise Invalid(f"{name} has two access keys for profile {profile!r}.", "Remove the duplicate.")
            profiles[profile] = {key: _unquote(value) for key, value in parser.items(section)}
    return profiles


def _unquote(value: str) -> str:
    return value[1:-1] if len(value) > 1 and value[0] == value[-1] and value[0] in "'\"" else value
