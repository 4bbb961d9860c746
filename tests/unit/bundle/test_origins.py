"""`fairlead images bundle create` uses one source for all platforms, and records where each image came from."""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from fairlead_cli import main
from fairlead_cli.builder.cache import BuildCache
from fairlead_cli.builder.provenance import Provenance, Source
from fairlead_cli.builder.recipe_loading import load_recipes
from fairlead_cli.bundle import kubernetes_release, selection
from fairlead_cli.bundle.reader import open_bundle
from fairlead_cli.images import archive
from fairlead_cli.system.shipped_files import ROOT
from fairlead_testing.images import small_bundle
from fairlead_wire.errors import Invalid
from fairlead_wire.images.platforms import AMD64, ARM64, get_architecture

DIGEST = "sha256:" + "d" * 64
RECIPES = load_recipes(ROOT)


class FakeBuilders:
    """Stands in for `ImageBuilder`. `builds` has the options of each builder that built images."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.is_reachable = True
        self.forced_architecture = ""
        self.builds: list[dict[str, Any]] = []

    def __call__(self, **options: Any) -> SimpleNamespace:
        automatic = "upstream" if self.is_reachable else "source"
        download = Source(f"https://user:secret@example.com/{options['platform']}/kubectl", DIGEST)
        return SimpleNamespace(
            recipes=load_recipes(ROOT, options["kubernetes"], options["versions"]),
            cache=BuildCache(self.directory),
            choose_source=lambda _: automatic if options["source"] == "auto" else options["source"],
            check_cross_build=lambda _: None,
            build=lambda names: self._build(names, options),
            build_binary=lambda *_: Path(__file__),
            get_program_provenance=lambda *_: Provenance("downloaded", (download,)),
        )

    def _build(self, names: Sequence[str], options: dict[str, Any]) -> dict[str, SimpleNamespace]:
        self.builds.append(options)
        architecture = self.forced_architecture or get_architecture(options["platform"])
        built = {}
        for name in names:
            image = small_bundle.build_image(self.directory, name, small_bundle.BASE, architecture=architecture).image
            path = self.directory / f"{name}-{architecture}.tar"
            archive.write_archive([image], path)
            is_pulled = options["source"] == "upstream" and name == "etcd"
            provenance = Provenance("pulled", (Source(image.names[0], DIGEST),)) if is_pulled else Provenance()
            built[name] = SimpleNamespace(name=name, images=image.names, archive=path, provenance=provenance)
        return built


@pytest.fixture
def builders(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeBuilders:
    fake = FakeBuilders(tmp_path / "cache")
    monkeypatch.setattr("fairlead_cli.commands.bundle.ImageBuilder", fake)
    monkeypatch.setattr(kubernetes_release, "STANDARD_IMAGES", ("agent", "etcd"))
    return fake


def run_create(out: Path, *arguments: str) -> int:
    return main.main(["bundle", "create", "--kubernetes", RECIPES.release, "-o", str(out), *arguments])


def test_other_patches_are_built_and_named_as_untested(
    builders: FakeBuilders, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_create(tmp_path / "b.tar", "--with=etcd=3.8.0") != 0
    assert run_create(tmp_path / "b.tar", "--with=etcd=3.7.99", "--with", "runc=v1.5.99") == 0
    assert [build["versions"] for build in builders.builds] == [{"etcd": "3.7.99", "runc": "1.5.99"}]
    assert "not tested with etcd 3.7.99" in capsys.readouterr().err


def test_origins_are_recorded_and_shown(
    builders: FakeBuilders, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    out = tmp_path / "b.tar"
    assert run_create(out, "--platform", "aarch64,amd64", "--refresh", "--for-lab") == 0
    output = capsys.readouterr()
    assert output.out == f"{open_bundle(out).digest}\n"
    assert DIGEST in output.err
    assert sorted((build["platform"], build["source"], build["refresh"]) for build in builders.builds) == [
        (AMD64, "upstream", True),
        (ARM64, "upstream", True),
    ]
    assert b"secret" not in out.read_bytes().replace(Path(__file__).read_bytes(), b"")
    assert main.main(["bundle", "show", str(out), "etcd", "agent", "--platform", "arm64", "-o", "json"]) == 0
    document = json.loads(capsys.readouterr().out)
    assert [
        (item["platform"], item["origin"], item["sources"]) for item in document["images"] + document["programs"]
    ] == [
        (ARM64, "pulled", [{"location": "example.com/etcd:1", "digest": DIGEST}]),
        (ARM64, "built", []),
        (ARM64, "downloaded", [{"location": "https://example.com/linux/arm64/kubectl", "digest": DIGEST}]),
    ]
    assert main.main(["bundle", "show", str(out), "etcd", "--sources"]) == 0
    assert capsys.readouterr().out.splitlines()[2].split() == ["etcd", ARM64, "pulled", "example.com/etcd:1", DIGEST]
    assert main.main(["bundle", "verify", str(out)]) == 0


@pytest.mark.parametrize(
    ("option", "is_reachable", "source", "reason"),
    [
        ("auto", True, "upstream", "upstream is reachable"),
        ("auto", False, "source", "upstream is not reachable"),
        ("upstream", False, "upstream", "--from upstream"),
        ("source", True, "source", "--from source"),
    ],
)
def test_source_is_reported_first(
    builders: FakeBuilders,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    option: str,
    is_reachable: bool,
    source: str,
    reason: str,
) -> None:
    builders.is_reachable = is_reachable
    assert run_create(tmp_path / "b.tar", "--from", option, "--output", "json") == 0
    output = capsys.readouterr()
    assert reason in output.err.splitlines()[0]
    assert [build["source"] for build in builders.builds] == [source]
    assert json.loads(output.out)["platforms"] == [selection.get_local_platform()]


def test_images_of_another_platform_are_refused(builders: FakeBuilders, tmp_path: Path) -> None:
    builders.forced_architecture = "amd64"
    assert run_create(tmp_path / "b.tar", "--platform", "arm64") == 1
    assert not (tmp_path / "b.tar").exists()


def test_missing_directory_is_reported_before_building(builders: FakeBuilders, tmp_path: Path) -> None:
    assert (run_create(tmp_path / "nowhere" / "b.tar"), builders.builds) == (1, [])


@pytest.mark.parametrize("values", [["arm64", "x86_64"], ["linux/arm64/v8, AMD64,"], ["aarch64 amd64", "linux/arm64"]])
def test_platform_spellings(values: list[str]) -> None:
    assert selection.parse_platforms(values) == [AMD64, ARM64]


@pytest.mark.parametrize("value", ["", ",", "arm", "windows/amd64", "linux/", "amd64;arm64"])
def test_unsupported_platform_is_refused(value: str) -> None:
    with pytest.raises(Invalid):
        selection.parse_platforms([value])


@pytest.mark.usefixtures("builders")
def test_any_patch_can_be_bundled(tmp_path: Path) -> None:
    assert run_create(tmp_path / "b.tar", "--kubernetes", "v1.37.9") == 0
    assert open_bundle(tmp_path / "b.tar").document.release == "v1.37.9"


@pytest.mark.usefixtures("builders")
def test_only_selects_images(tmp_path: Path) -> None:
    assert run_create(tmp_path / "b.tar", "--only", "unknown") == 1
    assert run_create(tmp_path / "b.tar", "--only", "etcd", "--no-compress") == 0
    assert [entry.name for entry in open_bundle(tmp_path / "b.tar").document.entries] == ["etcd"]
    assert (tmp_path / "b.tar").read_bytes().startswith(b"oci-layout")
