"""`make update-pins` moves a copy of the checkout, with stand-ins for Go, its module proxy and upstream's sites."""

from __future__ import annotations

import json
import shutil
import tomllib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
import yaml
from pin_tools import add_release, pin_edits, update_pins

from fairlead_cli.builder.cache import BuildCache
from fairlead_cli.builder.go import build, pins, toolchain
from fairlead_cli.builder.recipe_loading import load_recipes
from fairlead_cli.images.errors import ImageError
from fairlead_cli.images.progress import StepReporter, ignore_progress
from fairlead_cli.system.shipped_files import RECIPES, ROOT
from fairlead_testing.images.fake_go import edit_requirements
from fairlead_testing.images.upstream_server import UpstreamServer, make_image, run_upstream_server
from fairlead_wire.errors import Invalid, Unreachable
from fairlead_wire.images.versions import PROGRAMS

RUNC = "https://github.com/opencontainers/runc/releases/download/v1.5.99/runc.{}"


@dataclass
class Checkout:
    """`available` has the versions that the proxy lists, by program. `go mod tidy` fails in the module `broken`."""

    root: Path
    upstream: UpstreamServer
    available: dict[str, list[str]] = field(default_factory=dict)
    broken: str = ""

    def update(self, *programs: str) -> update_pins.Report:
        step = StepReporter("pins", ignore_progress, float)
        return update_pins.update_pins(self.root, programs, BuildCache(self.root.parent / "cache"), step)

    def publish_tags(self, name: str, *tags: str) -> None:
        self.upstream.serve(f"/v2/registry.k8s.io/{name}/tags/list?n=1000", json.dumps({"tags": tags}).encode())

    def read(self, path: Path | str) -> str:
        return (self.root / path).read_text(encoding="utf-8")

    def read_versions(self) -> dict[str, Any]:
        return tomllib.loads(self.read(update_pins.VERSIONS))

    def read_files(self) -> dict[Path, bytes]:
        return {path: path.read_bytes() for path in self.root.rglob("*") if path.is_file()}

    def list_versions(self, module: str) -> list[str]:
        [program] = [name for name in PROGRAMS if PROGRAMS[name].module == module]
        if program not in self.available:
            raise Unreachable("The proxy is unreachable.", "Try again.")
        return self.available[program]

    def run_tool(self, command: Sequence[str], cwd: Path, **_: Any) -> str:
        if "tidy" in command and cwd.name == self.broken:
            raise ImageError("unknown revision", "")
        edit_requirements(cwd, command)
        return json.dumps({"GoMod": str(cwd / "go.mod")})


@pytest.fixture
def checkout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Checkout]:
    root = tmp_path / "clone"
    shutil.copytree(ROOT / RECIPES, root / RECIPES)
    for path in ("pyproject.toml", update_pins.VERSIONS, update_pins.REQUIREMENTS_PAGE, add_release.CATALOG):
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / path, root / path)
    with run_upstream_server(tmp_path / "upstream") as upstream:
        fake = Checkout(root, upstream)
        for name, value in upstream.environment.items():
            monkeypatch.setenv(name, value)
        for module in (add_release, build, pins):
            monkeypatch.setattr(module, "run_tool", fake.run_tool)
        monkeypatch.setattr(toolchain, "ensure_toolchain", lambda *_: toolchain.GoToolchain("go", "go1", "amd64"))
        monkeypatch.setattr(update_pins, "list_module_versions", fake.list_versions)
        yield fake


def test_program_moves_to_the_newest_published_patch_and_a_missing_checksum_is_named(checkout: Checkout) -> None:
    checkout.available["runc"] = ["1.5.9", "1.5.99", "1.5.100", "1.5.101-rc.1", "1.6.0"]
    checksum = checkout.upstream.publish_file(RUNC.format("amd64"), b"runc", "runc.sha256sum")
    before = checkout.read_versions()
    report = checkout.update("runc")
    after = checkout.read_versions()
    assert after["programs"] == before["programs"] | {"runc": {"version": "1.5.99", "module": PROGRAMS["runc"].module}}
    assert pins.read_requirements(checkout.root / RECIPES / "go/runc")[PROGRAMS["runc"].module] == "v1.5.99"
    assert after["checksums"][RUNC.format("amd64")] == checksum
    assert any(line.startswith(RUNC.format("arm64")) for line in report.failed)
    assert "1.5.99" in report.format()
    assert report.unpublished == ["runc 1.5.100"]


def test_each_etcd_moves_in_its_own_minor_version(checkout: Checkout, tmp_path: Path) -> None:
    checkout.available["etcd"] = ["3.6.98", "3.7.99", "3.7.100"]
    checkout.publish_tags("etcd", "3.6.98-0", "3.7.99-0")
    image = "registry.k8s.io/etcd:3.6.98-0"
    digest = checkout.upstream.publish_image(image, {"amd64": make_image(tmp_path, "amd64")})
    checkout.update("etcd")
    after = checkout.read_versions()
    assert after["programs"]["etcd"]["version"] == "3.7.99"
    assert after["programs"]["etcd"]["for_kubernetes"] == {"v1.36": "3.6.98"}
    assert after["digests"][image] == digest
    assert pins.read_requirements(checkout.root / RECIPES / "go/etcd")["go.etcd.io/etcd/api/v3"] == "v3.7.99"
    assert "| v1.36.8 | 3.6.98 |" in checkout.read(update_pins.REQUIREMENTS_PAGE)
    assert "| v1.37.2 | 3.7.99 |" in checkout.read(update_pins.REQUIREMENTS_PAGE)


def test_failures_and_programs_that_need_an_edition_are_named_and_change_no_file(checkout: Checkout) -> None:
    checkout.available = {"runc": ["1.5.99"], "registry": ["3.1.99"], "etcd": ["3.7.99"]}
    checkout.upstream.publish_file(RUNC.format("amd64"), b"runc", "runc.sha256sum")
    checkout.upstream.statuses["/v2/registry.k8s.io/etcd/tags/"] = 429
    checkout.broken = "runc"
    before = checkout.read_files()
    report = checkout.update("helm", "runc", "registry", "etcd")
    assert checkout.read_files() == before
    assert [line.partition(":")[0] for line in report.failed[:3]] == ["helm", "runc 1.5.99", "etcd"]
    assert (report.changed, report.manual) == ([], [f"registry {PROGRAMS['registry'].version} → 3.1.99"])


def test_kubernetes_patch_becomes_a_tested_release_once_and_the_default_stays(checkout: Checkout) -> None:
    checkout.available["kubernetes"] = ["1.36.98", "1.36.99", "1.36.100", "1.99.0"]
    for name in ("kube-apiserver", "kube-controller-manager", "kube-scheduler", "kube-proxy"):
        checkout.publish_tags(name, "v1.36.99", "v1.36.100")
    for name in ("kubernetes-node-linux-amd64.tar.gz", "bin/linux/amd64/kubectl"):
        checkout.upstream.publish_file(f"https://dl.k8s.io/release/v1.36.99/{name}", b"")
    checkout.update("kubernetes")
    before, after = load_recipes(ROOT), load_recipes(checkout.root)
    assert (after.release, set(after.releases)) == (before.release, {*before.releases, "v1.36.99"})
    catalog = checkout.read(add_release.CATALOG)
    positions = [catalog.index(f"        {add_release.format_catalog_entry(after, item)}\n") for item in after.releases]
    assert positions == sorted(positions)
    assert "| v1.36.99 |" in checkout.read(update_pins.REQUIREMENTS_PAGE)
    files = checkout.read_files()
    assert checkout.update("kubernetes").changed == []
    assert checkout.read_files() == files


def test_unknown_program_is_rejected(checkout: Checkout) -> None:
    with pytest.raises(Invalid):
        checkout.update("rnuc")


def test_only_the_oldest_superseded_entries_are_pruned_with_their_comments() -> None:
    kept = '# b\n"a:1.5.9" = "x"\n"a:1.5.10" = "x"\n"a:1.5.11" = "x"\n"a:1.5.1" = "x"\n"a:1.4.0" = "x"\n'
    assert pin_edits.prune_entries(f'[digests]\n# a\n"a:1.5.2" = "x"\n{kept}', {"a:1.5.1"}) == f"[digests]\n{kept}"


def test_workflow_job_that_can_write_runs_no_code_of_the_checkout() -> None:
    workflow = yaml.safe_load((ROOT / ".github/workflows/update-pins.yaml").read_text(encoding="utf-8"))
    assert workflow["permissions"] == {"contents": "read"}
    for job in workflow["jobs"].values():
        runs_make = any("make " in step.get("run", "") for step in job["steps"])
        assert runs_make != ("permissions" in job)
