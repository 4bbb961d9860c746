"""Zone files that CoreDNS accepts, and zone files with one error that would stop it from starting."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from fairlead_controller.plan.validation.zone_file import find_errors
from fairlead_controller.plan.validation.zone_text import normalize_zone_text
from fairlead_testing.planner.terms import assert_mentions
from fairlead_testing.planner.world import ZONE
from fairlead_testing.planner.zones import HEADER, INVALID_ZONES, MISLEADING_ZONES, VALID_ZONES

MANUAL = Path(__file__).parents[3] / "docs/reference/networking.md"


def list_errors(text: str) -> list[str]:
    return list(find_errors("example.internal", text))


@pytest.mark.parametrize(("text", "expected"), [*INVALID_ZONES, *MISLEADING_ZONES])
def test_single_error_is_reported(text: str, expected: str) -> None:
    [error] = list_errors(normalize_zone_text(text))
    assert_mentions(error, expected)


def test_non_zone_text_is_rejected() -> None:
    first, second = list_errors("this is no zone\n")
    assert_mentions(first, "line 1: ... record type ... is no zone")
    assert "no SOA" in second


@pytest.mark.parametrize("text", [ZONE, *VALID_ZONES])
def test_valid_zone_is_accepted(text: str) -> None:
    assert list_errors(normalize_zone_text(text)) == []


def test_soa_minimum_is_default_ttl() -> None:
    assert normalize_zone_text("@ IN SOA ns soa (\n1 2 3 4\n 1h )\nns A 192.0.2.1") == (
        "@ IN 1h SOA ns soa (\n 1 2 3 4\n 1h )\nns A 192.0.2.1"
    )
    for text in ("$TTL 5\n@ SOA ns admin 1 2 3 4 5\n", "@ 5 SOA ns admin 1 2 3 4 5\n", "soa 5 A 192.0.2.1\n"):
        assert normalize_zone_text(text) == text


def test_newlines_in_parentheses_become_spaces() -> None:
    """CoreDNS drops the newlines, so it would read 1, 7200 and 3600 on consecutive lines as 172003600."""
    text = '@ 300 SOA ns admin (\n1\n7200 ; refresh\n3600\n\t1209600\n300 )\nx 300 TXT (\n"(\n" )\n'
    assert normalize_zone_text(text) == (
        '@ 300 SOA ns admin (\n 1\n 7200 ; refresh\n 3600\n\t1209600\n 300 )\nx 300 TXT (\n "(\n" )\n'
    )
    assert list_errors(normalize_zone_text(text)) == []


def test_unicode_spaces_are_normalized() -> None:
    pasted = f'{HEADER}www\u00a0300 IN\u2003A 192.0.2.1\u200b ; a\u00a0b\nt 300 TXT "a\u00a0b"\n'
    assert normalize_zone_text(pasted) == f'{HEADER}www 300 IN A 192.0.2.1 ; a b\nt 300 TXT "a\u00a0b"\n'
    assert list_errors(normalize_zone_text(pasted)) == []


def test_host_may_share_name_of_single_label_zone() -> None:
    assert list(find_errors("shop", "@ 300 SOA ns admin 1 2 3 4 5\nshop 300 A 192.0.2.1\nwww 300 CNAME shop\n")) == []


def test_documented_subdomain_zone_is_valid() -> None:
    """A zone for the whole domain would hide the domain's records on other DNS servers."""
    [(zone, text)] = re.findall(r"```\n(?=\$ORIGIN (\S+)\.\n)(.+?)```", MANUAL.read_text(encoding="utf-8"), re.DOTALL)
    assert f"zones: {{{zone}: " in MANUAL.read_text(encoding="utf-8")
    assert list(find_errors(zone, normalize_zone_text(text))) == []
