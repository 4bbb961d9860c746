"""Parses the documentation pages into headings, anchors, links, command lines and inline code."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from functools import cache
from itertools import pairwise
from pathlib import Path

from markdown_it import MarkdownIt
from markdown_it.token import Token

ROOT = Path(__file__).resolve().parents[2]
PAGES = sorted(
    [
        *ROOT.glob("*.md"),
        *(page for directory in ("docs", "deploy", "tests") for page in ROOT.glob(f"{directory}/**/*.md")),
    ]
)


def format_page_path(page: Path) -> str:
    """Return the page's path relative to the repository root."""
    return page.relative_to(ROOT).as_posix()


@cache
def parse_tokens(page: Path) -> tuple[Token, ...]:
    """Return all Markdown tokens of a page in order, including inline tokens."""
    return tuple(_flatten_tokens(MarkdownIt().enable("table").parse(page.read_text(encoding="utf-8"))))


def _flatten_tokens(tokens: list[Token]) -> Iterator[Token]:
    for token in tokens:
        yield token
        yield from _flatten_tokens(token.children or [])


def list_headings(page: Path) -> list[str]:
    """Return the text of a page's headings, without markup."""
    lines = [after for token, after in pairwise(parse_tokens(page)) if token.type == "heading_open"]
    return ["".join(part.content for part in line.children or []) for line in lines]


@cache
def list_anchors(page: Path) -> frozenset[str]:
    """Return the link anchors of a page, following GitHub's rules."""
    counts: Counter[str] = Counter()
    page_anchors = set()
    for heading in list_headings(page):
        anchor = re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")
        page_anchors.add(f"{anchor}-{counts[anchor]}" if counts[anchor] else anchor)
        counts[anchor] += 1
    return frozenset(page_anchors)


def list_links(page: Path) -> list[str]:
    """Return the targets of a page's links and images, as written."""
    targets = (token.attrGet("href") or token.attrGet("src") for token in parse_tokens(page))
    return [str(target) for target in targets if target]


def list_code_lines(page: Path) -> list[str]:
    """Return the lines of a page's code blocks, with backslash continuations joined."""
    blocks = (token.content for token in parse_tokens(page) if token.type in ("fence", "code_block"))
    return [line.strip() for block in blocks for line in re.sub(r"\\\n\s*", " ", block).splitlines()]


def list_inline_code(page: Path) -> list[str]:
    """Return the contents of a page's inline code spans."""
    return [token.content for token in parse_tokens(page) if token.type == "code_inline"]
