"""The access matrix has every listener and every role."""

from __future__ import annotations

import os
import re

from fairlead_testing.doc_pages import ROOT
from fairlead_testing.listeners import CALLERS, LISTENERS, NODES, SOURCES, USERS
from fairlead_wire.security.identity import Role

OPENS_LISTENER = re.compile(
    r"(?:asyncio|loop|loop\(\)|socket)\.(?:start|create)_(?:unix_)?server\(|\.listen\(\w*\)|grpc\.(?:aio\.)?server\("
    r"|uvicorn\.run\(|(?:HTTP|TCP)Server\(|start_http_server\("
    r"|(?<!def )build_(?:registry|pull_through)_config\(|\.Listen(?:AndServe|AndServeTLS|TCP)?\("
)
SOURCE_FILES = (
    "agent/**/*.py",
    "cli/**/*.py",
    "controller/**/*.py",
    "proto/fairlead_wire/**/*.py",
    "deploy/images/go/*/*.go",
)


def test_matrix_has_every_role() -> None:
    assert {*USERS, *NODES} == set(Role)


def test_matrix_has_every_call_that_opens_a_listener() -> None:
    paths = (path for pattern in SOURCE_FILES for path in ROOT.glob(pattern) if not path.name.endswith("_test.go"))
    counts = {str(path.relative_to(ROOT)): len(OPENS_LISTENER.findall(path.read_text())) for path in paths}
    found = {path: count for path, count in counts.items() if count}
    assert found == {path: len(entries) for path, entries in SOURCES.items()}, "update fairlead_testing/listeners.py"


def test_permissions_page_matches_listener_matrix() -> None:
    """Set UPDATE_GOLDEN=1 to regenerate the table."""
    page = ROOT / "docs/reference/permissions.md"
    rows = [f"| Listener | Port | {' | '.join(CALLERS)} | Without a certificate |", f"|{'---|' * (len(CALLERS) + 3)}"]
    for listener in LISTENERS:
        cells = " | ".join("yes" if caller in listener.callers else "-" for caller in CALLERS)
        rows.append(f"| {listener.name} | {listener.port} | {cells} | {listener.without_certificate} |")
    expected, count = re.subn(r"\| Listener \|.*\n(?:\|.*\n)*", "\n".join(rows) + "\n", page.read_text())
    if os.environ.get("UPDATE_GOLDEN"):
        page.write_text(expected)
    assert (count, page.read_text()) == (1, expected)
