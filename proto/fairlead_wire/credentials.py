"""Recognizes credentials by their format, so that no message repeats one that a user pasted by mistake. No I/O.

The text can come from any user, so the time of every function is linear in its length.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

HIDDEN = "[hidden]"
_LINE_BREAKS = re.compile(r"\\+[nr]|\s")
_KEY_LABEL = r"[A-Z ]{0,20}PRIVATE KEY-----"
_PRIVATE_KEY = re.compile(rf"-----BEGIN{_KEY_LABEL}(?=.{{0,20}}[\w+/]{{16}}).*?(?:-----END{_KEY_LABEL}|\Z)", re.DOTALL)
_BASE64_LINES = re.compile(r"[\w+/=-]{40,}+(?:(?:\\+[nr]|\s){1,2}[\w+/=-]{4,}+)*+", re.ASCII)
_ENCODED_KEY_LABELS = ("UFJJVkFURSBLRVkt", "UklWQVRFIEtFWS0t", "SVZBVEUgS0VZLS0t")
"""The Base64 of "PRIVATE KEY---" at each of the three possible offsets."""
_SHORT_CREDENTIALS = (
    # Join tokens and invitations, JSON Web Tokens, and the tokens of GitHub, GitLab and Docker Hub.
    re.compile(r"(FLT1-[\w-]{53,}+)", re.IGNORECASE),
    re.compile(r"(?<![\w-])(eyJ[\w-]{8,}+\.[\w-]++\.[\w-]*+)"),
    re.compile(r"\b((?:gh[pousr]_|github_pat_|glpat-|dckr_pat_)[\w-]{20,}+)"),
    # The password in a URL. `Path` removes one of the two slashes. Advice uses the placeholder PASSWORD.
    # Without a password, the pattern consumes the rest of the word, so that no later match searches it again.
    re.compile(r'\w:/{1,2}[^\s/:"\[]{0,200}+:(?!\d++[/?]|PASSWORD@)(?:([^\s`]+)@(?!sha256:)|[^\s`]*+)'),
    # A password or token in the query of a URL.
    re.compile(r'[?&][\w.-]{0,40}(?:password|passwd|pwd|secret|token|api[_-]?key|signature)=([^\s&`"]++)', re.I),
)


def has_private_key(text: str) -> bool:
    """Return whether a text contains a private key or a context file, as plain text or in Base64."""
    return any(_find_private_keys(text))


def find_credentials(text: str) -> Iterator[str]:
    """Yield the private keys, tokens, invitations and passwords of URLs in a text."""
    yield from _find_private_keys(text)
    for pattern in _SHORT_CREDENTIALS:
        yield from filter(None, pattern.findall(text))


def hide_credentials(text: str) -> str:
    """Return a text without the credentials that `find_credentials` recognizes."""
    text = _PRIVATE_KEY.sub(HIDDEN, text)
    text = _BASE64_LINES.sub(lambda match: HIDDEN if _is_encoded_key(match[0]) else match[0], text)
    for pattern in _SHORT_CREDENTIALS:
        text = pattern.sub(_hide_group, text)
    return text


def _hide_group(match: re.Match[str]) -> str:
    if match[1] is None:
        return match[0]
    return f"{match.string[match.start() : match.start(1)]}{HIDDEN}{match.string[match.end(1) : match.end()]}"


def _find_private_keys(text: str) -> Iterator[str]:
    yield from _PRIVATE_KEY.findall(text)
    yield from filter(_is_encoded_key, _BASE64_LINES.findall(text))


def _is_encoded_key(encoded: str) -> bool:
    joined = _LINE_BREAKS.sub("", encoded)
    return any(label in joined for label in _ENCODED_KEY_LABELS)
