"""Where a text has secrets: known by their shape, or by the name in front of them. Pure.

Logs are anybody's text, so no pattern goes back over more than a bounded stretch.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import lru_cache

Span = tuple[int, int]

_SECRET_NAME = re.compile(
    r"passw(or)?d|passphrase|secret|token|credential|(api|access|private).?key"
    r"|((?<!by)pass|pwd|(?<![a-z])pw|auth|authorization|cookie|key|key.?data|signature|dockerconfigjson|dockercfg)$"
)
_ABOUT_ONE = re.compile(r"(file|path|dir|name|ttl|expiration|\.go|\.py)$|^(sandboxkey|io\.fairlead\.image-key)$")
_WITH_SPACES = re.compile(r"pass|pw|secret|auth|cookie", re.IGNORECASE)
_HARMLESS = re.compile(r"|…|true|false|null|/(etc|var|run|usr|opt)/[\w./-]+")

_KEY = r"[A-Z ]{0,20}PRIVATE KEY[A-Z ]{0,10}-----"
_SHAPES = [
    (sign, re.compile(pattern))
    for sign, pattern in (
        ("private key", rf"(?s)(-----BEGIN{_KEY}.{{0,16000}}?-----END{_KEY})"),
        # The short last line of a key whose beginning was cut off; the others look random.
        ("private key", rf"(?<![\w+/=])([\w+/=]++)\r?\n[^\n]{{0,80}}?-----END{_KEY}"),
        ("flt1-", r"(?i)(FLT1-[\w-]+)"),
        ("eyj", r"(eyJ[\w-]{8,}[\w.-]*)"),
        ("bearer", r"(?i)bearer +([\w.~+/=-]{8,})"),
        ("basic ", r"Basic +(?![a-z]+\b)([\w+/=]{8,})"),
        ("@", r"://[^\s/:\"]{0,200}:(?!\d+/)([^\s\"]{1,500})@"),
        ("@", r"://([^\s/:@\"]{1,500})@"),
        ("@", r"(?<![^\s=\"'])[\w.-]++:([^\s/\"]{1,200})@(?!sha256:)"),
        (" -", r" (?:-u|--user|--proxy-user|--creds)[ =][\"']?[^\s:]{1,100}:(\S+)"),
        ("login", r"login\b[^\n]{0,200}? -p[ =]?(\"[^\"\n]*\"|'[^'\n]*'|\S+)"),
        # Kubernetes' bootstrap tokens; those of GitHub, GitLab, Docker Hub, Slack and AWS.
        (".", r"(?<![\w.-])([a-z0-9]{6}\.(?=[a-z]{0,15}\d)[a-z0-9]{16})(?![\w-])"),
        ("", r"\b((?:gh[pousr]_|github_pat_|glpat-|dckr_pat_|xox[abprs]-|AKIA)[\w-]{12,})"),
    )
]
"""Each with what a text has to have for it, in small letters: most are never run."""
_BASE64 = re.compile(r"(?<![\w+/-])[\w+/-]{40,}={0,2}", re.ASCII)
_WORDS = re.compile(r"[A-Z]?[a-z]{4,}|[0-9a-f-]{12,}")
_NAMED = re.compile(r"(?<![\w.-])([\w.-]++)(?:\\*+[\"'])?(?:[ \t]*+([:=])[ \t]*+|[ \t]++|, ?)")
_NAME_AND_VALUE = re.compile(r"(?i)name[\\\"]*: ?[\\\"]*([\w.-]++)[\\\"]*,?\s*[\\\"]*value[\\\"]*: ?")
_QUOTED = re.compile(r"""b?(?:"((?:\\.|[^"\n])*+)|'((?:\\.|''|[^'\n])*+)|\\+"(.*?)(?:(?<!\\)\\"|$)|([\[{].*))""", re.M)
_WORD, _LINE = re.compile(r"(\S*)"), re.compile(r"(.*)")


@lru_cache(maxsize=4096)
def names_a_secret(name: str) -> bool:
    """Of a flag, a variable or a key: `--db-password` does, `--password-file` does not."""
    return bool(_SECRET_NAME.search(name.lower())) and not _ABOUT_ONE.search(name.lower())


def is_harmless(value: str) -> bool:
    """Under whichever name: a switch, or where a file lies."""
    return bool(_HARMLESS.fullmatch(value))


def secrets_in(text: str) -> list[Span]:
    """In order; they may overlap."""
    return sorted([*_shaped(text), *(span for span in _named(text) if not is_harmless(text[slice(*span)]))])


def _shaped(text: str) -> Iterator[Span]:
    small = text.lower()
    for sign, shape in _SHAPES:
        if sign in small:
            yield from (found.span(1) for found in shape.finditer(text))
    yield from (found.span() for found in _BASE64.finditer(text) if _looks_random(found[0]))


def _looks_random(text: str) -> bool:
    """As keys in base64 do; digests, paths and long names don't."""
    rest = _WORDS.sub("", text)
    return sum(map(str.isupper, rest)) >= 6 and sum(map(str.islower, rest)) >= 3


def _named(text: str) -> Iterator[Span]:
    end = 0
    for found in _NAMED.finditer(text):
        name, sign = found.groups()
        follows = sign or name == "auth_pass" or (name.startswith("-") and not text.startswith("--", found.end()))
        if follows and found.end() > end and names_a_secret(name):
            begin, end = _value(text, found.end(), whole_line=sign == ":" and bool(_WITH_SPACES.search(name)))
            yield begin, end
    for found in _NAME_AND_VALUE.finditer(text):
        if names_a_secret(found[1]):
            yield _value(text, found.end(), whole_line=True)


def _value(text: str, at: int, whole_line: bool) -> Span:
    found = _QUOTED.match(text, at) or (_LINE if whole_line else _WORD).match(text, at)
    assert found is not None
    return found.span(found.lastindex or 0)
