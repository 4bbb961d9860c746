"""Following page tokens returns every entry once at any page size. Tokens of other lists are rejected."""

from __future__ import annotations

from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fairlead_controller.api.pagination import (
    MAX_PAGE_SIZE,
    SortKey,
    decode_page_token,
    encode_page_token,
    paginate,
    resolve_page_size,
)
from fairlead_wire.errors import Invalid
from fairlead_wire.reasons import Reason

NAME_CHARACTERS = st.characters(codec="utf-8", exclude_characters="\0")


@given(st.sets(st.text(NAME_CHARACTERS, max_size=5), max_size=40), st.integers(1, 9))
def test_pages_concatenate_to_full_list(names: set[str], size: int) -> None:
    entries, collected, token = sorted(names), [], ""
    while True:
        page, token = paginate(entries, str, "names", size, token)
        assert len(page) <= size
        collected += page
        if not token:
            break
    assert collected == entries


@given(st.sets(st.text(NAME_CHARACTERS, max_size=3), min_size=2, max_size=30), st.integers(1, 5), st.randoms())
def test_removal_between_pages_skips_no_other_entry(names: set[str], size: int, chance: Random) -> None:
    entries, collected, token = sorted(names), [], ""
    while True:
        page, token = paginate(entries, str, "names", size, token)
        collected += page
        if not token:
            break
        removed = {page[-1], *chance.sample(entries, len(entries) // 4)}
        entries = [name for name in entries if name not in removed]
    assert collected == sorted(set(collected))
    assert set(entries) <= set(collected)


def test_page_size_has_default_and_limits() -> None:
    assert resolve_page_size(0) == 100
    assert resolve_page_size(7) == 7
    assert resolve_page_size(10**6) == MAX_PAGE_SIZE
    with pytest.raises(Invalid):
        resolve_page_size(-1)


@pytest.mark.parametrize("key", [5, 1.5, ("a", "b"), ("a", 5)])
def test_a_token_with_another_kind_of_key_is_refused(key: SortKey) -> None:
    with pytest.raises(Invalid) as caught:
        paginate(["a", "b"], str, "names", 1, encode_page_token("names", key))
    assert caught.value.reason == Reason.PAGE_TOKEN_INVALID


@pytest.mark.parametrize("token", ["nonsense", "e30=", encode_page_token("other", "a"), "\N{SNOWMAN}"])
def test_a_token_of_another_list_is_refused(token: str) -> None:
    with pytest.raises(Invalid) as caught:
        decode_page_token("names", token)
    assert caught.value.reason == Reason.PAGE_TOKEN_INVALID
