"""The builder takes its versions from versions.toml, and builds other patches without affecting unrelated images."""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from fairlead_cli.builder import python_files
from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.builder.cache import BuildCache
from fairlead_cli.builder.cache_keys import CacheKeys
from fairlead_cli.builder.go import build
from fairlead_cli.builder.go.pins import read_requirements
from fairlead_cli.builder.go.toolchain import GoToolchain
from fairlead_cli.builder.recipe_loading import load_recipes
from fairlead_cli.builder.variant import BuildVariant
from fairlead_cli.bundle.kubernetes_release import list_caveats
from fairlead_cli.bundle.selection import parse_versions
from fairlead_cli.images.errors import ImageError
from fairlead_cli.images.progress import StepReporter, ignore_progress
from fairlead_cli.system.shipped_files import ROOT
from fairlead_testing.images.fake_go import edit_requirements
from fairlead_wire.errors import Invalid
from fairlead_wire.images.versions import (
    IMAGE_TEMPLATES,
    PROGRAMS,
    format_image,
    get_pinned_versions,
    get_series,
    list_image_programs,
)

SHIPPED = load_recipes(ROOT)
PATCHES = {program: f"{get_series(version)}.99" for program, version in get_pinned_versions().items()}
OTHER_IMAGES = {"restic": {"controller"}, "runc": {"lab-node-docker29"}}
"""The images that contain a program but do not have its version in their tag."""


@pytest.mark.parametrize("program", PROGRAMS)
def test_go_mod_has_the_pinned_version(program: str) -> None:
    directory = SHIPPED.get_module_dir("traefik" if program == "gateway-api" else program)
    assert read_requirements(directory)[PROGRAMS[program].module] == f"v{PROGRAMS[program].version}"


def test_kubernetes_recipes_and_etcd_variants_have_the_pinned_versions() -> None:
    assert SHIPPED.release == f"v{PROGRAMS['kubernetes'].version}"
    variants = {name: module.version for name, module in SHIPPED.modules.items() if name.startswith("etcd@")}
    assert variants == {f"etcd@{minor}": version for minor, version in PROGRAMS["etcd"].for_kubernetes.items()}


@pytest.mark.parametrize("program", sorted(PROGRAMS.keys() & SHIPPED.modules.keys() - {"kubernetes"}))
def test_linker_flags_neither_repeat_the_version_nor_keep_the_placeholder(program: str) -> None:
    assert PROGRAMS[program].version not in (SHIPPED.get_module_dir(program) / "module.toml").read_text("utf-8")
    assert "{" not in " ".join(SHIPPED.modules[program].ldflags)


@pytest.mark.parametrize("source", ["source", "upstream"])
@pytest.mark.parametrize("program", PATCHES)
def test_a_patch_changes_only_the_images_that_contain_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, program: str, source: Any
) -> None:
    for name in ("compute_project_key", "compute_dependencies_key", "find_ca_bundle"):  # slow, and the same for both
        monkeypatch.setattr(python_files, name, lambda *_, **__: "python")
    versions = {program: PATCHES[program]}
    pinned, patched = (
        ImageBuilder(cache=BuildCache(tmp_path), source=source, versions=item) for item in ({}, versions)
    )
    tagged = {name for name in IMAGE_TEMPLATES if program in list_image_programs(name)}
    changed = {name for name in SHIPPED.recipes if pinned.get_cache_key(name) != patched.get_cache_key(name)}
    assert changed == tagged | OTHER_IMAGES.get(program, set())
    for name in tagged:
        assert patched.recipes.recipes[name].images == (format_image(name, get_pinned_versions() | versions),)


def test_a_patch_is_in_the_linker_flags_and_is_not_mistaken_for_an_edit(tmp_path: Path) -> None:
    recipes = load_recipes(ROOT, "v1.36.8", {"runc": PATCHES["runc"]})
    assert f"-X main.version={PATCHES['runc']}" in recipes.modules["runc"].ldflags
    keys = CacheKeys(BuildVariant(recipes, "source", "amd64"), ROOT, BuildCache(tmp_path))
    keys.get_image_key("containerd")
    keys.require_unchanged_image("containerd")
    keys.require_unchanged_module("runc")


def test_etcd_patch_applies_to_the_etcd_of_the_kubernetes_version() -> None:
    recipes = load_recipes(ROOT, "v1.36.99", {"etcd": "3.6.1"})
    assert recipes.recipes[recipes.resolve_name("etcd@v1.36.99")].images == ("registry.k8s.io/etcd:3.6.1-0",)
    assert (recipes.recipes["etcd"], recipes.modules["etcd"]) == (SHIPPED.recipes["etcd"], SHIPPED.modules["etcd"])


def test_pinned_versions_are_not_patches() -> None:
    recipes = load_recipes(ROOT, "v1.36.8", get_pinned_versions("v1.36.8"))
    assert (recipes.recipes, recipes.modules) == (SHIPPED.recipes, SHIPPED.modules)


@pytest.mark.parametrize(
    "values",
    [["runc"], ["runc="], ["runc=1.99.0"], ["runc=1.5.4-rc.1"], ["runc=1.5.1", "runc=1.5.2"], ["etcd=3.6.1"],
     ["registry=3.1.3"], ["kubernetes=1.37.3"]],
)  # fmt: skip
def test_invalid_versions_are_rejected(values: list[str]) -> None:
    with pytest.raises(Invalid):
        load_recipes(ROOT, "", parse_versions(values))


def test_caveats_name_the_untested_versions_and_unverified_inputs_of_the_selected_images() -> None:
    recipes = load_recipes(ROOT, "", {name: PATCHES[name] for name in ("helm", "runc", "traefik")})
    upstream, source = (
        "\n".join(list_caveats(recipes.release, BuildVariant(recipes, origin, "amd64"), ["containerd", "traefik"]))
        for origin in ("upstream", "source")
    )
    for program in ("runc", "traefik"):
        assert all(f"not tested with {program} {PATCHES[program]}." in text for text in (upstream, source))
        assert f"{program} v{PATCHES[program]} source code" in source
    assert f"/v{PATCHES['runc']}/runc.amd64 " in upstream
    assert f"traefik v{PATCHES['traefik']} source code" in upstream
    assert "helm" not in upstream + source


def test_versions_of_fairlead_0_4_0_keep_their_references_and_checksums() -> None:
    versions = {"runc": "1.5.3", "traefik": "3.8.0", "etcd": "3.7.3", "helm": "4.3.2", "containerd": "2.4.3"}
    recipes = load_recipes(ROOT, "", versions | {"flannel": "0.28.10", "metrics-server": "0.9.0"})
    assert recipes.recipes["containerd"].images == ("fairlead/containerd:2.4.3-1",)
    variant = BuildVariant(recipes, "upstream", "arm64")
    assert all(map(variant.get_pinned_digest, ("etcd", "flannel", "metrics-server")))
    assert all(variant.find_download(recipes.find_binary(name)).url in recipes.checksums for name in ("runc", "helm"))


class ReadOnlyModule:
    """Prepares the sources of a patch from a read-only copy of a Go module, with a fake `go`."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.selects_patch = True

    def prepare(self, name: str, kubernetes: str, versions: dict[str, str]) -> Any:
        recipes = load_recipes(ROOT, kubernetes, versions)
        module_dir = self.directory / recipes.get_module_dir(name).name
        shutil.copytree(recipes.get_module_dir(name), module_dir)
        for path in (*module_dir.rglob("*"), module_dir):
            path.chmod(0o555)
        go, step = GoToolchain("go", "go1", "amd64"), StepReporter("go", ignore_progress, float)
        return build.prepare_sources(recipes.modules[name], module_dir, go, BuildCache(self.directory / "cache"), step)

    def run_tool(self, command: Sequence[str], cwd: Path, env: dict[str, str], **_: Any) -> str:
        assert (env["GOSUMDB"], env["GONOSUMDB"]) == ("sum.golang.org", "none")
        assert cwd.is_relative_to(self.directory / "cache")
        assert all(path.stat().st_mode & 0o200 for path in (cwd, *cwd.rglob("*")))
        if self.selects_patch:
            edit_requirements(cwd, command)
        if "list" not in command:
            return ""
        source = self.directory / "source" / read_requirements(cwd)[command[-1]]
        for package in ("udp", "vxlan"):  # the pinned version has more paths to trim
            (source / "pkg/backend" / package).mkdir(parents=True)
            (source / "pkg/backend" / package / "backend.go").write_text(source.name, encoding="utf-8")
        return f"go: downloading\n{source}"


@pytest.fixture
def module(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> ReadOnlyModule:
    fake = ReadOnlyModule(tmp_path)
    monkeypatch.setenv("GOSUMDB", "off")
    monkeypatch.setenv("GOPRIVATE", "*")
    monkeypatch.setattr(build, "run_tool", fake.run_tool)
    return fake


def test_patch_of_a_trimmed_module_is_trimmed_and_loses_its_exclusions(module: ReadOnlyModule) -> None:
    with module.prepare("flannel", "", {"flannel": PATCHES["flannel"]}) as directory:
        backends = directory / "_instead/flannel/pkg/backend"
        assert (backends / "vxlan/backend.go").read_text("utf-8") == f"v{PATCHES['flannel']}"
        assert [path.name for path in (backends / "udp").iterdir()] == ["absent.go"]
        assert "\nexclude" not in (directory / "go.mod").read_text("utf-8")
    assert not directory.exists()


def test_older_etcd_patch_moves_all_modules_of_its_variant(module: ReadOnlyModule) -> None:
    with module.prepare("etcd@v1.36", "v1.36.8", {"etcd": "3.6.1"}) as directory:
        versions = read_requirements(directory, "v1.36.mod")
    moved = {path for path, version in versions.items() if version == "v3.6.1"}
    assert moved == {path for path in versions if path.startswith("go.etcd.io/etcd/")}


def test_patch_that_go_does_not_select_is_not_built_under_its_tag(module: ReadOnlyModule) -> None:
    module.selects_patch = False
    with pytest.raises(ImageError, match="requires"), module.prepare("runc", "", {"runc": "1.5.0"}):
        pass
