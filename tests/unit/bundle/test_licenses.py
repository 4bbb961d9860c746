"""License detection in images, and the result when no license is found."""

from __future__ import annotations

import io
import json
import os
import re
import struct
import subprocess
import time
from importlib.metadata import distribution
from pathlib import Path

import pytest

from fairlead_cli.builder.cache import BuildCache, get_default_cache_root
from fairlead_cli.builder.go import toolchain
from fairlead_cli.builder.python_files import read_runtime_lock
from fairlead_cli.bundle.document import UNKNOWN_LICENSE, BundledPackage, Distribution
from fairlead_cli.bundle.licenses import alpine, debian, go_info, go_table, python_dists, spdx
from fairlead_cli.images.progress import StepReporter, ignore_progress
from fairlead_testing.doc_pages import ROOT
from fairlead_testing.images import small_bundle

MIT = """Permission is hereby granted, free of charge, to any person obtaining a copy of this software and
associated documentation files … The above copyright notice and this permission notice shall be included in all
copies or substantial portions of the Software."""
MODULES = "path\texample.com/tool\nmod\texample.com/own\t(devel)\t\ndep\texample.com/tool\tv1.2.0\th1:=\n"
REPLACED = "dep\texample.com/old\tv0.0.0\n=>\texample.com/new\tv1.0.0\th1:=\ndep\texample.com/last\tv3.0.0\th1:=\n"
COPYRIGHT = """Format: https://www.debian.org/doc/packaging-manuals/copyright-format/1.0/

Files: *
License: GPL-2+ or Artistic

Files: debian/*
License: Expat

License: Expat
 Permission is hereby granted…
"""
STATUS = """Package: tool
Status: install ok installed
Version: 1.0-2
Description: what it does
 Package: not this

Package: gone
Status: deinstall ok config-files
Version: 3
"""


def build_go_program(modules: str, offset: int = 64) -> bytes:
    """Build a fake program with a build info section in the format of the Go linker."""
    strings = b""
    for string in (b"go1.26.8", b"#" * 16 + modules.encode() + b"#" * 16):
        assert len(string) < 1 << 14
        strings += struct.pack("BB", len(string) & 0x7F | 0x80, len(string) >> 7) + string
    decoy = go_info.MAGIC + b"not aligned"
    head = b"\x7fELF" + bytes(9) + decoy + bytes(offset - 13 - len(decoy))
    return head + go_info.MAGIC + b"\x08\x02" + bytes(16) + strings


def test_modules_are_read_from_a_go_program() -> None:
    build_info = go_info.read_build_info(io.BytesIO(build_go_program(MODULES)))
    assert build_info == go_info.GoBuildInfo("go1.26.8", (go_info.GoDependency("example.com/tool", "v1.2.0"),))


def test_modules_are_found_across_read_chunk_boundary() -> None:
    for offset in range(go_info.CHUNK_BYTES - 48, go_info.CHUNK_BYTES + 49, 16):
        assert go_info.read_build_info(io.BytesIO(build_go_program(MODULES, offset))) is not None, offset


def test_replaced_module_is_listed_as_its_replacement() -> None:
    assert [module.path for module in go_info.parse_modules(REPLACED)] == ["example.com/new", "example.com/last"]


@pytest.mark.parametrize("content", [b"", b"#!/bin/sh", b"\x7fELF" + bytes(9000), build_go_program(MODULES)[:90]])
def test_non_go_file_has_no_modules(content: bytes) -> None:
    build_info = go_info.read_build_info(io.BytesIO(content))
    assert build_info is None or build_info.modules == ()


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("Apache License\n  Version 2.0, January 2004", {"Apache-2.0"}),
        (MIT, {"MIT"}),
        (f"{MIT}\n\nApache License, Version 2.0", {"Apache-2.0", "MIT"}),
        ("Mozilla Public License, version 2.0", {"MPL-2.0"}),
        ("All rights reserved.", set()),
    ],
)
def test_licenses_are_detected_from_text(text: str, found: set[str]) -> None:
    assert spdx.detect_licenses(text) == found


def test_an_expression_is_sorted_and_keeps_alternatives_together() -> None:
    assert (
        spdx.combine_licenses(["MIT", "Apache-2.0 OR MIT", "Apache-2.0"])
        == "Apache-2.0 AND (Apache-2.0 OR MIT) AND MIT"
    )
    assert spdx.combine_licenses([]) == UNKNOWN_LICENSE


def test_debian_copyright_files_are_parsed() -> None:
    assert debian.parse_copyright_file(COPYRIGHT) == "(Artistic-1.0-Perl OR GPL-2.0-or-later) AND MIT"
    assert (
        debian.parse_copyright_file("On Debian systems see `/usr/share/common-licenses/LGPL-2.1'.") == "LGPL-2.1-only"
    )
    assert debian.parse_copyright_file("No licence here.") == UNKNOWN_LICENSE


@pytest.mark.parametrize(
    ("name", "identifier"),
    [
        ("GPL-3+", "GPL-3.0-or-later"),
        ("LGPL-2.1", "LGPL-2.1-only"),
        ("GPL-2+ with OpenSSL exception", "GPL-2.0-or-later"),
        ("Expat", "MIT"),
        ("public-domain", "LicenseRef-public-domain"),
        ("BSD/odd one", "LicenseRef-BSD-odd-one"),
    ],
)
def test_debian_license_names_map_to_spdx(name: str, identifier: str) -> None:
    assert debian.to_spdx_identifier(name) == identifier


def test_debian_license_expression_is_split_into_terms() -> None:
    assert list(debian.parse_license_line("GPL-2+ or Artistic, and Expat and ISC")) == [
        "Artistic-1.0-Perl OR GPL-2.0-or-later",
        "MIT",
        "ISC",
    ]


def test_only_installed_packages_count() -> None:
    assert [(package.name, package.version) for package in debian.parse_installed_packages(STATUS)] == [
        ("tool", "1.0-2")
    ]


@pytest.mark.parametrize(
    ("lines", "licence"),
    [
        ("License-Expression: MIT OR Apache-2.0", "MIT OR Apache-2.0"),
        ("License: Apache License, Version 2.0", "Apache-2.0"),
        ("Classifier: License :: OSI Approved :: MIT License", "MIT"),
        ("Classifier: Programming Language :: Python", UNKNOWN_LICENSE),
    ],
)
def test_python_license_is_read_from_metadata(lines: str, licence: str) -> None:
    package = python_dists.parse_distribution(
        f"Metadata-Version: 2.4\nName: thing\nVersion: 2.0\n{lines}\n\nText: not a field\n"
    )
    assert package == BundledPackage(kind="python", name="thing", version="2.0", licence=licence)


def test_image_lists_packages_of_all_layers(tmp_path: Path) -> None:
    base = {"/var/lib/dpkg/status": STATUS.encode(), "/usr/share/doc/tool/copyright": COPYRIGHT.encode()}
    go_files = {"/usr/bin/tool": build_go_program(MODULES) + bytes(600_000)}
    [entry] = small_bundle.build_bundle_contents(
        [small_bundle.build_image(tmp_path, "tool", base, go_files)]
    ).document.images
    assert [(package.kind, package.name, package.licence) for package in entry.parts] == [
        ("debian", "tool", "(Artistic-1.0-Perl OR GPL-2.0-or-later) AND MIT"),
        ("go", "example.com/tool", "MIT"),
        ("go", "std", "BSD-3-Clause"),
    ]


@pytest.mark.parametrize("path", ["/lib/apk/db/installed", "/usr/lib/apk/db/installed"])
def test_alpine_packages_are_listed(tmp_path: Path, path: str) -> None:
    database = (
        b"C:Q1abc=\nP:libssl3\nV:3.5.1-r0\nA:x86_64\nL:Apache-2.0\no:openssl\nF:usr/lib\nR:libssl.so.3\n\n"
        b"P:strongswan\nV:6.0.1-r0\nL:GPL-2.0-only WITH OpenSSL-Exception\np:cmd:ipsec\n\n"
    )
    files = {path: database, "/etc/os-release": b'NAME="Alpine Linux"\nID=alpine\nVERSION_ID=3.24.4\n'}
    [entry] = small_bundle.build_bundle_contents([small_bundle.build_image(tmp_path, "tool", files)]).document.images
    assert [(part.kind, part.name, part.version, part.source, part.licence) for part in entry.parts] == [
        ("alpine", "libssl3", "3.5.1-r0", "openssl", "Apache-2.0"),
        ("alpine", "strongswan", "6.0.1-r0", "strongswan", "GPL-2.0-only WITH OpenSSL-Exception"),
    ]
    assert entry.distribution == Distribution(id="alpine", version="3.24.4")


@pytest.mark.parametrize(
    ("field", "expression"),
    [
        ("MPL-2.0 AND (MIT or ISC)", "MPL-2.0 AND (MIT OR ISC)"),
        ("MIT BSD-2-Clause", "BSD-2-Clause AND MIT"),
        ("Public-Domain", "LicenseRef-Public-Domain"),
        ("custom:odd", "LicenseRef-custom-odd"),
        ("", UNKNOWN_LICENSE),
    ],
)
def test_alpine_license_field_maps_to_spdx(field: str, expression: str) -> None:
    assert alpine.parse_license(field) == expression


def test_distroless_packages_are_listed_from_all_layers(tmp_path: Path) -> None:
    base = {
        "/var/lib/dpkg/status.d/libc6": b"Package: libc6\nSource: glibc (2.41-12)\nVersion: 2.41-12+b1\n",
        "/var/lib/dpkg/status.d/libc6.md5sums": b"Package: not a package\n",
        "/usr/lib/os-release": b'ID="debian"\nVERSION_ID="13"\n',
    }
    upper = {"/var/lib/dpkg/status.d/tool": STATUS.encode(), "/usr/share/doc/tool/copyright": MIT.encode()}
    image = small_bundle.build_image(tmp_path, "tool", base, upper)
    [entry] = small_bundle.build_bundle_contents([image]).document.images
    assert [(part.name, part.source, part.source_version, part.licence) for part in entry.parts] == [
        ("libc6", "glibc", "2.41-12", UNKNOWN_LICENSE),
        ("tool", "tool", "1.0-2", "MIT"),
    ]
    assert entry.distribution == Distribution(id="debian", version="13")


def test_files_deleted_by_upper_layer_are_not_listed(tmp_path: Path) -> None:
    go_files = {"/usr/bin/tool": build_go_program(MODULES) + bytes(600_000)}
    for whiteout in ("/usr/bin/.wh.tool", "/usr/.wh.bin", "/usr/bin/.wh..wh..opq"):
        input_image = small_bundle.build_image(tmp_path, "tool", go_files, {whiteout: b""})
        assert small_bundle.build_bundle_contents([input_image]).document.images[0].parts == ()


def test_go_license_table_is_sorted_and_complete() -> None:
    table = go_table.load_license_table()
    assert list(table) == sorted(table)
    assert UNKNOWN_LICENSE not in table.values()
    assert table["k8s.io/kubernetes"] == "Apache-2.0"


def test_go_license_table_is_built_from_module_sources(tmp_path: Path) -> None:
    (tmp_path / "tool").write_bytes(build_go_program(MODULES + "dep\texample.com/!Odd\tv1\n".replace("!Odd", "Odd")))
    for directory, text in {"example.com/tool@v1.2.0": MIT, "example.com/!odd@v1": "?"}.items():
        (tmp_path / "mod" / directory).mkdir(parents=True)
        (tmp_path / "mod" / directory / "LICENSE").write_text(text, encoding="utf-8")
    assert go_table.scan_module_licenses([tmp_path / "tool"], tmp_path / "mod") == {
        "example.com/Odd": UNKNOWN_LICENSE,
        "example.com/tool": "MIT",
    }


@pytest.mark.external  # needs Go
def test_module_parser_agrees_with_go_version_command(tmp_path: Path) -> None:
    """The toolchain version in a real program must match `go env GOVERSION`."""
    source = tmp_path / "main.go"
    source.write_text("package main\nfunc main() {}\n", encoding="ascii")
    cache = BuildCache(get_default_cache_root(os.environ, Path.home()))
    step = StepReporter("go", ignore_progress, time.monotonic)
    go = toolchain.ensure_toolchain(cache, step, os.environ["PATH"], toolchain.DEFAULT_LOCATIONS).program
    command = [go, "build", "-ldflags", "-s -w", "-o", str(tmp_path / "main"), str(source)]
    subprocess.run(command, check=True, capture_output=True, timeout=100)
    result = subprocess.run([go, "env", "GOVERSION"], check=True, capture_output=True, text=True, timeout=30)
    with (tmp_path / "main").open("rb") as stream:
        build_info = go_info.read_build_info(stream)
    assert build_info is not None
    assert build_info.toolchain.split()[0] == result.stdout.split()[0]


def test_unknown_licenses_are_marked_unknown(tmp_path: Path) -> None:
    go_files = {"/usr/bin/tool": build_go_program("dep\texample.com/new\tv1\n") + bytes(600_000)}
    document = small_bundle.build_bundle_contents([small_bundle.build_image(tmp_path, "tool", go_files)]).document
    assert [package.licence for package in document.images[0].parts if package.name == "example.com/new"] == [
        UNKNOWN_LICENSE
    ]
    assert json.loads(document.to_bytes())["images"][0]["project"]["licence"] == UNKNOWN_LICENSE


def test_trimmed_module_is_listed_and_local_module_is_not() -> None:
    trimmed = "mod\texample.com/tool\tv1.2.0\n=>\t./_instead/tool\t(devel)\t\n\n"
    local = f"dep\texample.com/ext\t{go_info.UNPUBLISHED_VERSION}\n=>\t./_instead/ext\t(devel)\t\n"
    assert list(go_info.parse_modules(trimmed + local)) == [go_info.GoDependency("example.com/tool", "v1.2.0")]


def test_each_image_library_has_known_license() -> None:
    names = re.findall(r"^([\w-]+)==\S+ \\$", read_runtime_lock(ROOT), re.MULTILINE)
    assert {"starlette", "uvicorn", "jinja2", "prometheus-client"} <= set(names)
    assert "textual" not in names
    assert [
        name
        for name in names
        if python_dists.parse_distribution(distribution(name).read_text("METADATA")).licence == UNKNOWN_LICENSE
    ] == []
