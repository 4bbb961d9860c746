"""Checks the Go programs in Fairlead's images against the Go vulnerability database with govulncheck.

Usage: check_vulnerabilities.py [--db URL] [MODULE ...]

An advisory counts if a program imports an affected package. The check fails unless vulnerabilities.toml explains why
the advisory does not apply. It compiles nothing but govulncheck.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import subprocess
import sys
import time
import tomllib
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from fairlead_cli.builder.cache import BuildCache, get_default_cache_root
from fairlead_cli.builder.go import build, pins, release_pins, toolchain
from fairlead_cli.builder.kubernetes_releases import strip_release_suffix
from fairlead_cli.builder.recipe_catalog import RecipeCatalog
from fairlead_cli.builder.recipe_loading import load_recipes
from fairlead_cli.images.progress import StepReporter, ignore_progress

ROOT = Path(__file__).resolve().parents[1]
EXCEPTIONS = ROOT / "deploy" / "vulnerabilities.toml"
GOVULNCHECK = "golang.org/x/vuln/cmd/govulncheck@v1.11.0"
TIMEOUT_SECONDS = 1800


class Finding(NamedTuple):
    """An advisory, and the Go module that it affects."""

    advisory: str
    dependency: str
    summary: str


def parse_messages(output: str) -> Iterator[dict[str, Any]]:
    """Yield the JSON objects that govulncheck prints one after another."""
    position = 0
    while (position := output.find("{", position)) >= 0:
        message, position = json.JSONDecoder().raw_decode(output, position)
        yield message


def find_imported(output: str) -> set[Finding]:
    """Return the findings of a package scan whose packages are imported, not only required."""
    messages = list(parse_messages(output))
    summaries = {message["osv"]["id"]: message["osv"].get("summary", "") for message in messages if "osv" in message}
    findings = [message["finding"] for message in messages if "finding" in message]
    return {
        Finding(finding["osv"], finding["trace"][0]["module"], summaries[finding["osv"]])
        for finding in findings
        if "package" in finding["trace"][0]
    }


def is_excepted(finding: Finding, name: str, exceptions: Sequence[Mapping[str, Any]]) -> bool:
    """Return whether an exception covers this finding in the module directory `name`."""
    return any(
        {finding.advisory, finding.dependency} & set(entry["ignore"]) and strip_release_suffix(name) in entry["modules"]
        for entry in exceptions
    )


class Scanner:
    """Runs govulncheck on Go modules with the toolchain, settings and sources that the image builder uses."""

    def __init__(self, recipes: RecipeCatalog, database: str) -> None:
        self._recipes = recipes
        self._cache = BuildCache(get_default_cache_root(os.environ, Path.home()))
        self._step = StepReporter("go", ignore_progress, time.monotonic)
        directory = ROOT / "build" / "bin"
        env = {**toolchain.ENVIRONMENT, "CGO_ENABLED": "0", "GOBIN": str(directory)}
        go = self._get_toolchain(toolchain.GO_VERSION)
        _run([go.program, "install", *build.SHARED_FLAGS, GOVULNCHECK], ROOT, env)
        self._command = [str(directory / "govulncheck"), "-format=json", f"-db={database}"]

    def scan(self, name: str) -> set[Finding]:
        """Return the advisories that affect the programs of a module."""
        module, module_dir = self._recipes.modules[name], self._recipes.get_module_dir(name)
        go = self._get_toolchain(module.go)
        env = {
            **build.build_environment(module),
            "GOFLAGS": "",
            "PATH": f"{Path(go.program).parent}:{os.environ['PATH']}",
        }
        tags = [flag for flag in module.flags if flag.startswith("-tags=")]
        with (
            self._cache.create_scratch_dir() as scratch,
            build.prepare_sources(module, module_dir, go, self._cache, self._step) as directory,
        ):
            is_default = module.pins == release_pins.DEFAULT_PINS
            if not is_default:  # govulncheck does not support -modfile
                for suffix in (".mod", ".sum"):
                    shutil.copyfile((directory / module.pins).with_suffix(suffix), scratch / f"go{suffix}")
            command = [*self._command, "-scan=package", *tags, *module.binaries.values()]
            findings = find_imported(_run(command, directory if is_default else scratch, env))
        # The scan skips trimmed dependencies, because a local copy has no version.
        versions = pins.read_requirements(module_dir, module.pins)
        for path in (dependency.package for dependency in module.trimmed.values()):
            output = _run([*self._command, "-mode=query", f"{path}@{versions[path]}"], ROOT, env)
            advisories = (message["osv"] for message in parse_messages(output) if "osv" in message)
            findings |= {Finding(advisory["id"], path, advisory.get("summary", "")) for advisory in advisories}
        return findings

    def _get_toolchain(self, version: str) -> toolchain.GoToolchain:
        return toolchain.ensure_toolchain(
            self._cache, self._step, os.environ["PATH"], toolchain.DEFAULT_LOCATIONS, version
        )


def _run(command: Sequence[str], directory: Path, env: Mapping[str, str]) -> str:
    """Run a command and return its standard output."""
    return subprocess.check_output(
        command, cwd=directory, env={**os.environ, **env}, text=True, timeout=TIMEOUT_SECONDS
    )


def main() -> int:
    """Print the advisories that have no exception, and return 1 if there are any."""
    recipes = load_recipes(ROOT)
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--db", default="https://vuln.go.dev", help="URL of the database. Default: %(default)s.")
    parser.add_argument("modules", nargs="*", help="Directories in deploy/images/go. Default: all.")
    arguments = parser.parse_args()
    if unknown := set(arguments.modules) - set(recipes.modules):
        parser.error(f"unknown module {min(unknown)} (choose from: {', '.join(recipes.modules)})")
    exceptions = tomllib.loads(EXCEPTIONS.read_text(encoding="utf-8"))["exceptions"]
    scanner, count = Scanner(recipes, arguments.db), 0
    for name in arguments.modules or recipes.modules:
        findings = sorted(finding for finding in scanner.scan(name) if not is_excepted(finding, name, exceptions))
        count += len(findings)
        lines = (f"  {finding.advisory} {finding.dependency}: {finding.summary}\n" for finding in findings)
        sys.stdout.write(f"{name}: {len(findings)} advisories\n{''.join(lines)}")
        sys.stdout.flush()
    if count:
        sys.stdout.write(f"Upgrade these dependencies, or add an exception with a reason to {EXCEPTIONS.name}.\n")
    return int(count > 0)


if __name__ == "__main__":
    sys.exit(main())
