"""The vulnerability check reports advisories for imported packages, unless an exception covers them."""

from __future__ import annotations

import json
import tomllib

import check_vulnerabilities
from check_vulnerabilities import Finding, find_imported, is_excepted

from fairlead_cli.builder.recipe_loading import load_recipes
from fairlead_cli.system.shipped_files import ROOT


def test_only_imported_packages_are_findings() -> None:
    messages = [
        {"osv": {"id": "GO-1", "summary": "Crash in {braces}"}},
        {"osv": {"id": "GO-2", "summary": "Unused"}},
        {"finding": {"osv": "GO-1", "trace": [{"module": "a", "package": "a/b"}]}},
        {"finding": {"osv": "GO-2", "trace": [{"module": "a"}]}},
    ]
    output = "\n".join(json.dumps(message, indent=2) for message in messages)
    assert find_imported(output) == {Finding("GO-1", "a", "Crash in {braces}")}


def test_exception_covers_only_its_modules_and_advisories() -> None:
    exceptions = [{"modules": ["kubernetes"], "ignore": ["GO-1", "b"]}]
    assert is_excepted(Finding("GO-1", "a", ""), "kubernetes@v1.37.3", exceptions)
    assert is_excepted(Finding("GO-2", "b", ""), "kubernetes", exceptions)
    assert not is_excepted(Finding("GO-2", "a", ""), "kubernetes", exceptions)
    assert not is_excepted(Finding("GO-1", "a", ""), "etcd", exceptions)


def test_exceptions_name_existing_modules_and_a_reason() -> None:
    for entry in tomllib.loads(check_vulnerabilities.EXCEPTIONS.read_text(encoding="utf-8"))["exceptions"]:
        assert set(entry["modules"]) <= set(load_recipes(ROOT).modules)
        assert entry["reason"]
