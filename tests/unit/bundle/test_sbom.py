"""A bundle's SBOMs are CycloneDX documents with the package URLs that vulnerability scanners match on."""

from __future__ import annotations

import gzip
import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from fairlead_cli import main
from fairlead_cli.bundle.cyclonedx import format_package_url
from fairlead_cli.bundle.document import BundledPackage, UpstreamSource
from fairlead_cli.bundle.oci_documents import compute_digest, get_sbom_file_name
from fairlead_cli.bundle.reader import open_bundle
from fairlead_testing.images import small_bundle

DEBIAN = {
    "/etc/os-release": b'ID=debian\nVERSION_ID="13"\n',
    "/var/lib/dpkg/status": b"Package: libc6\nStatus: install ok installed\nArchitecture: arm64\n"
    b"Source: glibc (2.41-12)\nVersion: 2.41-12+b1\n",
}
ALPINE = {
    "/etc/os-release": b"ID=alpine\nVERSION_ID=3.24.4\n",
    "/lib/apk/db/installed": b"P:libssl3\nV:3.5.1-r0\nA:aarch64\nL:Apache-2.0\no:openssl\n",
}
DEBIAN_PURL = "pkg:deb/debian/libc6@2.41-12%2Bb1?arch=arm64&distro=debian-13&upstream=glibc%402.41-12"
ALPINE_PURL = "pkg:apk/alpine/libssl3@3.5.1-r0?arch=aarch64&distro=alpine-3.24.4&upstream=openssl"
SOURCE = UpstreamSource(location="example.com/two:1", digest="sha256:" + "a" * 64)


@pytest.fixture
def path(tmp_path: Path) -> Path:
    """A bundle with a built Debian image and a pulled Alpine image, for two platforms."""
    images = []
    for architecture in ("amd64", "arm64"):
        pulled = small_bundle.build_image(tmp_path, "two", ALPINE, architecture=architecture)
        images.append(replace(pulled, origin="pulled", sources=(SOURCE,)))
        images.append(small_bundle.build_image(tmp_path, "one", DEBIAN, architecture=architecture))
    return small_bundle.write_images(images, tmp_path / "b.tar")


def print_sbom(capsys: pytest.CaptureFixture[str], path: Path, *arguments: str) -> tuple[dict[str, Any], str]:
    assert main.main(["bundle", "sbom", str(path), *arguments]) == 0
    output = capsys.readouterr()
    return json.loads(output.out), output.err


def test_image_sbom_has_packages_distribution_and_origin(path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    sbom, warnings = print_sbom(capsys, path, "two", "--platform", "arm64")
    assert (sbom["bomFormat"], sbom["specVersion"], warnings) == ("CycloneDX", "1.6", "")
    system, package = sbom["components"]
    assert (system["type"], system["name"], system["version"]) == ("operating-system", "alpine", "3.24.4")
    assert (package["purl"], package["licenses"]) == (ALPINE_PURL, [{"expression": "Apache-2.0"}])
    assert {"name": "aquasecurity:trivy:SrcName", "value": "openssl"} in package["properties"]
    image = sbom["metadata"]["component"]
    assert "?arch=arm64&" in image["purl"]
    assert {"name": "fairlead:origin", "value": "pulled"} in image["properties"]
    assert image["externalReferences"][0]["hashes"] == [{"alg": "SHA-256", "content": "a" * 64}]


def test_combined_sbom_links_each_image_to_its_packages(path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    sbom, warnings = print_sbom(capsys, path)
    references = [component["bom-ref"] for component in sbom["components"]]
    dependencies = {item["ref"]: item["dependsOn"] for item in sbom["dependencies"]}
    assert len(references) == len(set(references)) == 6
    assert {target for targets in dependencies.values() for target in targets} == set(references)
    assert dependencies["container:one:linux/arm64"] == [DEBIAN_PURL]
    assert "--out-dir" in warnings


def test_out_dir_gets_the_files_that_the_bundle_digest_covers(path: Path, tmp_path: Path) -> None:
    out = tmp_path / "new" / "sboms"
    assert main.main(["bundle", "sbom", str(path), "--out-dir", str(out)]) == 0
    assert {file.name: compute_digest(file.read_bytes()) for file in out.iterdir()} == {
        get_sbom_file_name(entry): entry.sbom and entry.sbom.digest for entry in open_bundle(path).document.entries
    }
    assert main.main(["bundle", "sbom", str(path), "--out-dir", str(path)]) == 1


def test_changed_sbom_is_not_printed(path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path.write_bytes(gzip.decompress(path.read_bytes()).replace(b"pkg:apk/alpine/libssl3", b"pkg:apk/alpine/libssl4"))
    assert main.main(["bundle", "sbom", str(path), "two", "--platform", "arm64"]) == 1
    assert capsys.readouterr().out == ""
    assert main.main(["bundle", "verify", str(path)]) == 1


@pytest.mark.parametrize(
    ("kind", "name", "version", "purl"),
    [
        ("go", "std", "1.26.8", "pkg:golang/stdlib@1.26.8"),
        ("go", "example.com/a/b", "v2.0.0+incompatible", "pkg:golang/example.com/a/b@v2.0.0%2Bincompatible"),
        ("python", "Typing_Extensions", "4.0", "pkg:pypi/typing-extensions@4.0"),
        ("debian", "libstdc++6", "1:14.2", "pkg:deb/debian/libstdc%2B%2B6@1:14.2"),
    ],
)
def test_package_urls(kind: Any, name: str, version: str, purl: str) -> None:
    assert format_package_url(BundledPackage(kind=kind, name=name, version=version, licence="MIT"), None) == purl
