"""Extracts the string literals from the product's source, with "…" in place of interpolated values."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from functools import cache

from fairlead_testing.doc_pages import ROOT

FILES = [
    file for directory in ("agent", "cli", "controller", "proto") for file in sorted((ROOT / directory).rglob("*.py"))
]


@cache
def list_ast_nodes() -> tuple[tuple[str, ast.AST], ...]:
    """Return the calls and the literals of every source file, with the file's name."""
    return tuple(
        (file.relative_to(ROOT).as_posix(), node)
        for file in FILES
        for node in ast.walk(ast.parse(file.read_text(encoding="utf-8")))
        if isinstance(node, (ast.Call, ast.Constant, ast.JoinedStr))
    )


def iter_strings() -> Iterator[tuple[str, str]]:
    """Yield the file name and text of every string literal."""
    for file, node in list_ast_nodes():
        if isinstance(node, ast.JoinedStr):
            yield file, "".join(map(_format_part, node.values))
        elif isinstance(node, ast.Constant) and isinstance(node.value, str):
            yield file, re.sub(r"{\w+}|%s", "…", node.value)


def _format_part(part: ast.expr) -> str:
    """Return a part of an f-string. A value named `program` is the CLI's name with its global options."""
    if isinstance(part, ast.Constant):
        return str(part.value)
    return "fairlead" if ast.unparse(part).endswith("program}") else "…"
