"""`fairlead images proxy` against a real controller."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import Run
from fairlead_wire.images.proxy import RESTART_COMMAND

URL, SECRET = "http://proxy.example.com:3128", "hunter2-of-the-test"


def test_proxy_is_set_shown_and_unset(beside: ThreadedServer, fairlead: Run) -> None:
    result = fairlead("proxy", "set", f"{URL}/", "--no-proxy", "a.example, .b.example", "--no-proxy", "c.example")
    assert (result.code, RESTART_COMMAND in result.err) == (0, True)
    shown = json.loads(fairlead("proxy", "show", "-o", "json").out)
    assert (shown["url"], shown["no_proxy"]) == (URL, ["a.example", ".b.example", "c.example"])
    assert {"0.0.0.0/0", *shown["no_proxy"]} < set(shown["effective_no_proxy"])
    assert f"HTTPS_PROXY={URL}" in fairlead("provision", "script").out
    assert [json.loads(fairlead("proxy", "unset", "-o", "json").out)["deleted"] for _ in range(2)] == [True, False]
    assert URL not in fairlead("proxy", "show").out + fairlead("provision", "script").out
    kinds = [event["kind"] for event in json.loads(fairlead("events", "-o", "json").out)]
    assert [kind for kind in kinds if "proxy" in kind] == ["proxy-set", "proxy-removed"]


def test_password_is_never_shown_or_reused_for_another_proxy(
    beside: ThreadedServer, fairlead: Run, tmp_path: Path
) -> None:
    (tmp_path / "secret").write_text(f"{SECRET}\r\n", encoding="utf-8")
    results = [
        fairlead("proxy", "set", URL, "-u", "ann", "--password-file", str(tmp_path / "secret")),
        fairlead("proxy", "set", URL, "-u", "ann", "--no-proxy", "a.example"),
        fairlead("proxy", "show", "-o", "json"),
        fairlead("events", "-o", "json"),
        fairlead("audit", "ls", "-o", "json"),
        fairlead("provision", "script"),
    ]
    assert [(result.code, SECRET in result.out + result.err) for result in results] == [(0, False)] * len(results)
    assert URL not in results[-1].out
    fairlead("proxy", "set", "http://other:3128", "-u", "ann").expect_error("\n  password: ")
    stored = beside.store(lambda repositories: repositories.registries.get_proxy())
    assert stored is not None
    assert (stored.settings.url, stored.settings.password) == (URL, SECRET)


@pytest.mark.parametrize(
    ("words", "term"),
    [
        (("proxy:3128",), "http://HOST:PORT"),
        ((f"http://ann:{SECRET}@proxy:3128",), "--password-file"),
        ((URL, "--no-proxy", "10.*"), "no_proxy: '10.*'"),
    ],
)
def test_invalid_proxy_changes_nothing(
    beside: ThreadedServer, fairlead: Run, words: tuple[str, ...], term: str
) -> None:
    result = fairlead("proxy", "set", *words)
    result.expect_error(term, "→ ")
    assert SECRET not in result.err
    assert beside.store(lambda repositories: repositories.registries.get_proxy()) is None
