"""Runs the Go tests of Fairlead's own programs, and of its changes to cri-dockerd."""

from __future__ import annotations

import os
import time
from pathlib import Path

import pytest

from fairlead_cli.builder.cache import BuildCache, get_default_cache_root
from fairlead_cli.builder.go import build, toolchain
from fairlead_cli.builder.recipe_loading import load_recipes
from fairlead_cli.images.process import run_tool
from fairlead_cli.images.progress import StepReporter, ignore_progress
from fairlead_cli.system.shipped_files import ROOT

TIMEOUT_SECONDS = 900


@pytest.mark.external
@pytest.mark.timeout(TIMEOUT_SECONDS)
@pytest.mark.parametrize(
    ("name", "package", "test"),
    [
        ("cri-dockerd", "github.com/Mirantis/cri-dockerd/core", "TestWorkingSetExcludesInactivePageCache"),
        ("acme-issuer", ".", "TestHostSelection"),
    ],
)
def test_go_tests_pass(name: str, package: str, test: str) -> None:
    recipes, cache = load_recipes(ROOT), BuildCache(get_default_cache_root(os.environ, Path.home()))
    module, step = recipes.modules[name], StepReporter("go", ignore_progress, time.monotonic)
    go = toolchain.ensure_toolchain(cache, step, os.environ["PATH"], toolchain.DEFAULT_LOCATIONS, module.go)
    command = [go.program, "test", "-v", "-vet=off", *build.SHARED_FLAGS, package]
    with build.prepare_sources(module, recipes.get_module_dir(name), go, cache, step) as directory:
        output = run_tool(
            command, timeout=TIMEOUT_SECONDS, advice="", cwd=directory, env=build.build_environment(module)
        )
    assert f"--- PASS: {test}" in output
