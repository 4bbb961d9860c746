"""Parsing of join tokens as users paste them."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fairlead_wire.errors import Invalid
from fairlead_wire.security.join_token import create_token, derive_token_id, hash_secret, parse_token

TOKEN = create_token(bytes(32), bytes(range(16)))


@given(st.binary(min_size=32, max_size=32), st.binary(min_size=16, max_size=16))
def test_token_round_trips(digest: bytes, random: bytes) -> None:
    token = create_token(digest, random)
    assert parse_token(f"  {token}\n") == token


@pytest.mark.parametrize(
    ("text", "what"),
    [
        ("", "FLT1"),
        ("SWMTKN-1-abc-def", "FLT1"),
        (str(TOKEN)[:-1], "truncated"),
        (str(TOKEN)[:30], "truncated"),
        (str(TOKEN) + "x", "truncated"),
        (str(TOKEN).replace("-aaaa", "-aa!a", 1), "invalid characters"),
    ],
)
def test_invalid_token_error_includes_cause_and_remedy(text: str, what: str) -> None:
    with pytest.raises(Invalid, match=what) as caught:
        parse_token(text)
    assert "fairlead node token create" in caught.value.next_step


def test_a_token_does_not_show_its_secret() -> None:
    assert TOKEN.secret not in repr(TOKEN)
    assert TOKEN.secret not in hash_secret(TOKEN.secret)
    assert hash_secret(TOKEN.secret).startswith(derive_token_id(TOKEN.secret))
