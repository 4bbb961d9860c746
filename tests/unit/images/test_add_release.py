"""Adding a Kubernetes release writes pins from which the builder derives its recipes."""

from __future__ import annotations

import json
import re
import shutil
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from pin_tools import add_release

from fairlead_cli.builder.cache import BuildCache
from fairlead_cli.builder.go import build
from fairlead_cli.builder.go.pins import read_requirements
from fairlead_cli.builder.go.release_pins import RunGo
from fairlead_cli.builder.go.toolchain import GoToolchain
from fairlead_cli.builder.recipe_catalog import RecipeCatalog
from fairlead_cli.builder.recipe_loading import load_recipes
from fairlead_cli.images.errors import ImageError
from fairlead_cli.images.progress import StepReporter, ignore_progress
from fairlead_cli.system.shipped_files import RECIPES, ROOT
from fairlead_controller.plan import catalog
from fairlead_wire.errors import Invalid

SHIPPED = load_recipes(ROOT)
UPSTREAM_PINS = "replace (\n\tk8s.io/api => ./staging/src/k8s.io/api\n\tk8s.io/new => ./staging/src/k8s.io/new\n)\n"


@dataclass
class Checkout:
    """A copy of the recipes, with a fake `go` that fails to tidy the module `broken`."""

    root: Path
    broken: str = ""
    last_go_release: str = ""

    def add(self, release: str, etcd: str = "") -> RecipeCatalog:
        add_release.add_pins(load_recipes(self.root), release, etcd, self._get_go)
        return load_recipes(self.root)

    def read_pins(self) -> dict[Path, bytes]:
        return {path: path.read_bytes() for path in (self.root / RECIPES).glob("go/*/v1.*")}

    def require_go(self, version: str) -> None:
        (self.root / "upstream.mod").write_text(f"go {version}\n\n{UPSTREAM_PINS}", encoding="utf-8")

    def _get_go(self, version: str) -> RunGo:
        self.last_go_release = version
        return self._run_go

    def _run_go(self, directory: Path, arguments: Sequence[str]) -> str:
        if "tidy" in arguments and directory.name == self.broken:
            raise ImageError("unknown revision", "")
        return "go: downloading\n" + json.dumps({"GoMod": str(self.root / "upstream.mod")})


@pytest.fixture
def checkout(tmp_path: Path) -> Checkout:
    shutil.copytree(ROOT / RECIPES, tmp_path / RECIPES)
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    (tmp_path / "upstream.mod").write_text(UPSTREAM_PINS, encoding="utf-8")
    return Checkout(tmp_path)


def test_patch_release_keeps_the_etcd_and_the_libraries_of_its_minor_version(checkout: Checkout) -> None:
    recipes = checkout.add("v1.36.99")
    directory = recipes.get_module_dir("kubernetes")
    before, after = (read_requirements(directory, f"{release}.mod") for release in ("v1.36.8", "v1.36.99"))
    assert after.pop("k8s.io/kubernetes") == "v1.36.99"
    assert {"golang.org/x/net", "go.etcd.io/etcd/client/v3"} <= after.keys()
    assert after.items() <= before.items()
    assert recipes.resolve_name("etcd@v1.36.99") == "etcd@v1.36"


def test_minor_release_gets_its_own_staging_modules_version_flags_and_etcd(checkout: Checkout) -> None:
    recipes = checkout.add("v1.99.0", "v3.9.1")
    pins = (recipes.get_module_dir("kubernetes") / "v1.99.0.mod").read_text(encoding="utf-8")
    assert "k8s.io/new => k8s.io/new v0.99.0" in pins
    assert "go.etcd.io" not in pins
    assert "-X k8s.io/component-base/version.gitMinor=99" in recipes.modules["kubernetes@v1.99.0"].ldflags
    etcd = recipes.recipes[recipes.resolve_name("etcd@v1.99.0")]
    assert (etcd.images, etcd.on_demand) == (("registry.k8s.io/etcd:3.9.1-0",), True)
    assert {recipes.modules[binary.module].pins for binary in etcd.binaries} == {"v1.99.mod"}


def test_each_release_selects_its_own_go_toolchain(checkout: Checkout) -> None:
    checkout.require_go("1.27.0")
    checkout.add("v1.99.0")
    assert checkout.last_go_release.startswith("go1.27.")
    modules = load_recipes(checkout.root, "v1.99.7").modules
    assert modules["kubernetes@v1.99.0"].go == modules["kubernetes@v1.99.7"].go == checkout.last_go_release
    assert modules["kubernetes@v1.36.8"].go.startswith("go1.26.")


def test_release_that_requires_an_unpinned_go_changes_no_file(checkout: Checkout) -> None:
    checkout.require_go("1.2.0")
    before = checkout.read_pins()
    with pytest.raises(Invalid):
        checkout.add("v1.99.0")
    assert checkout.read_pins() == before


def test_existing_release_and_failed_download_change_no_file(checkout: Checkout) -> None:
    before, checkout.broken = checkout.read_pins(), "etcd"
    checkout.add("v1.36.8", "v3.6.18")
    with pytest.raises(ImageError):
        checkout.add("v1.99.0", "v3.9.1")
    assert checkout.read_pins() == before


@pytest.mark.parametrize(
    ("release", "etcd"),
    [("1.37.4", ""), ("v1.38.0-rc.0", ""), ("v1.99.0", "3.7"), ("v1.37.99", "v3.7.5"), ("v1.36.8", "v3.6.99")],
)
def test_invalid_versions_are_rejected(release: str, etcd: str) -> None:
    with pytest.raises(Invalid):
        add_release.add_pins(SHIPPED, release, etcd, lambda *_: pytest.fail("go must not run"))


def test_printed_entries_are_those_of_the_catalog() -> None:
    source = (ROOT / add_release.CATALOG).read_text(encoding="utf-8")
    assert all(add_release.format_catalog_entry(SHIPPED, release) in source for release in SHIPPED.releases)
    assert SHIPPED.release == catalog.DEFAULT_VERSION


def test_reference_page_lists_the_versions_of_the_catalog() -> None:
    page = (ROOT / "docs/getting-started/requirements.md").read_text(encoding="utf-8")
    assert re.findall(r"^\| (v\S+) \| (\S+) \| (\S+) \|$", page, re.MULTILINE) == [
        (version, *(release.get_image(name).rpartition(":")[2].removesuffix("-0") for name in ("etcd", "coredns")))
        for version, release in catalog.RELEASES.items()
    ]


def test_minor_versions_are_compared_as_numbers() -> None:
    assert (catalog.get_minor_number("v1.100.2"), catalog.get_next_minor_version("v1.99.12")) == (100, "v1.100")
    assert catalog.list_minor_releases(catalog.get_next_minor_version("v1.36.8"))[0] == "v1.37.2"


def test_unpinned_patch_is_pinned_in_the_cache_with_the_checksum_database(
    checkout: Checkout, monkeypatch: pytest.MonkeyPatch
) -> None:
    def run_tool(command: Sequence[str], cwd: Path, env: dict[str, str], **_: Any) -> str:
        assert (cwd.parent, env["GOSUMDB"]) == (cache.root, "sum.golang.org")
        return json.dumps({"GoMod": str(checkout.root / "upstream.mod")})

    monkeypatch.setenv("GOSUMDB", "off")
    monkeypatch.setattr(build, "run_tool", run_tool)
    recipes, cache = load_recipes(checkout.root, "v1.36.99"), BuildCache(checkout.root / "cache")
    module, before = recipes.modules["kubernetes@v1.36.99"], checkout.read_pins()
    go, step = GoToolchain("go", module.go, "amd64"), StepReporter("go", ignore_progress, float)
    with build.prepare_sources(module, recipes.get_module_dir("kubernetes"), go, cache, step) as directory:
        assert read_requirements(directory, module.pins)["k8s.io/kubernetes"] == "v1.36.99"
    assert "-X k8s.io/component-base/version.gitVersion=v1.36.99" in module.ldflags
    assert checkout.read_pins() == before
