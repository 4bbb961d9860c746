"""The installer downloads and verifies kubectl if the images have none for the workstation."""

import hashlib
from unittest.mock import Mock

import pytest

from fairlead_cli.install import workstation
from fairlead_cli.install.plans import Plan

PROGRAM = b"not upstream's kubectl"


@pytest.mark.parametrize(("release", "expected"), [("v1.37.99", [PROGRAM]), ("v1.37.2", [])], ids=["other", "pinned"])
def test_kubectl_must_match_its_pin_or_else_the_published_checksum(monkeypatch, release, expected):
    def read_chunks(url, max_bytes):
        yield hashlib.sha256(PROGRAM).hexdigest().encode() if url.endswith(".sha256") else PROGRAM, 0

    installed = []
    monkeypatch.setattr("fairlead_cli.builder.upstream.download._read_chunks", read_chunks)
    monkeypatch.setattr(workstation, "install_kubectl", installed.append)
    workstation.provide_kubectl(Plan(), Mock(release=release, read_kubectl=lambda platform: b""), print)
    assert installed == expected
