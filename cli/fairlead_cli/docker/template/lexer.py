"""Splits a template into text pieces and actions, and each action into tokens."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass

from fairlead_wire.errors import Invalid


class TemplateError(Invalid):
    """A template has invalid syntax or cannot be evaluated."""


@dataclass(frozen=True)
class ActionToken:
    """A token of a template action.

    `kind` is a group name of `_TOKEN`. `spaced` is whether whitespace precedes the token.
    """

    kind: str
    text: str
    spaced: bool


_TOKEN = re.compile(
    r"""
      (?P<string>"(?:[^"\\\n]|\\.)*" | `[^`]*`)
    | (?P<number>[+-]?(?:0[xX][0-9a-fA-F]{1,16} | [0-9]{1,18}(?:\.[0-9]+)?(?:[eE][+-]?[0-9]{1,3})?)(?![\w.]))
    | (?P<field>\.[^\W\d]\w*)
    | (?P<variable>\$\w*)
    | (?P<word>[^\W\d]\w*)
    | (?P<mark>:=|[=,()|.])
    """,
    re.VERBOSE,
)
_SPACE = re.compile(r"[ \t\r\n]*")


def build_template_error(reason: str) -> TemplateError:
    """Build the user-facing error for an unusable template."""
    return TemplateError(
        f"Invalid --format template: {reason}.",
        "See docs/reference/docker.md for the supported syntax, or `--help` for examples.",
    )


def tokenize_template(text: str) -> Iterator[str | list[ActionToken]]:
    """Yield a template's literal text pieces and the token list of each action, in order."""
    position = 0
    trim_start = False
    while True:
        begin = text.find("{{", position)
        piece = text[position:] if begin < 0 else text[position:begin]
        if trim_start:
            piece = piece.lstrip(" \t\r\n")
        trim_end = begin >= 0 and re.match(r"-[ \t\r\n]", text[begin + 2 : begin + 4]) is not None
        if trim_end:
            piece = piece.rstrip(" \t\r\n")
        if piece:
            yield piece
        if begin < 0:
            return
        tokens, position, trim_start = _tokenize_action(text, begin + (3 if trim_end else 2))
        if tokens is not None:
            yield tokens


def _tokenize_action(text: str, position: int) -> tuple[list[ActionToken] | None, int, bool]:
    """Return an action's tokens (None for a comment), its end position, and whether it trims the text after it."""
    comment = re.compile(r"[ \t\r\n]*/\*.*?\*/(?P<trim>[ \t\r\n]+-)?\}\}", re.DOTALL).match(text, position)
    if comment:
        return None, comment.end(), comment["trim"] is not None
    tokens: list[ActionToken] = []
    while True:
        space = _SPACE.match(text, position)
        spaced = bool(space and space.group())
        position = space.end() if space else position
        if text.startswith("}}", position):
            return tokens, position + 2, False
        if spaced and text.startswith("-}}", position):
            return tokens, position + 3, True
        match = _TOKEN.match(text, position)
        if match is None:
            unread = text[position : position + 10]
            raise build_template_error(f"unexpected {unread!r} inside {{{{ }}}}" if unread else "missing closing }}")
        tokens.append(ActionToken(str(match.lastgroup), match.group(), spaced))
        position = match.end()


_ESCAPE = re.compile(r"\\(x[0-9a-fA-F]{2}|u[0-9a-fA-F]{4}|U[0-9a-fA-F]{8}|.)", re.DOTALL)
_SIMPLE_ESCAPES = {"a": "\a", "b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v", "\\": "\\", '"': '"'}


def parse_literal(text: str) -> str | int | float:
    """Convert a Go string or number literal to its value."""
    if text[0] == "`":
        return text[1:-1]
    if text[0] == '"':
        return _ESCAPE.sub(_decode_escape, text[1:-1])
    if "x" in text.lower():
        return int(text, 16)
    return int(text) if text.lstrip("+-").isdigit() else float(text)


def _decode_escape(match: re.Match[str]) -> str:
    """Return the character for a backslash escape in a Go string literal. Raises TemplateError if it is invalid."""
    letter = match[1]
    if len(letter) == 1:
        if letter not in _SIMPLE_ESCAPES:
            raise build_template_error(f"unknown escape sequence \\{letter}")
        return _SIMPLE_ESCAPES[letter]
    code = int(letter[1:], 16)
    if code > 0x10FFFF or 0xD800 <= code < 0xE000:
        raise build_template_error(f"\\{letter} is not a valid Unicode character")
    return chr(code)
