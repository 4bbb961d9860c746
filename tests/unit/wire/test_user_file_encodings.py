"""Every kind of user-written file parses the same in each supported encoding."""

from __future__ import annotations

import base64
import json
import os
from collections.abc import Callable
from dataclasses import asdict
from io import BytesIO
from pathlib import Path
from typing import Any

import pytest

from fairlead.client.source import read_source
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.identity.store import IdentityStore
from fairlead_agent.inspection.settings import has_unbounded_logs
from fairlead_agent.policy import load_policy
from fairlead_cli.commands.registries import read_password
from fairlead_cli.docker.arguments import read_option_files
from fairlead_cli.docker.files.build_source import load_build_source as build_source
from fairlead_cli.kubeconfigs import kubeconfig_file
from fairlead_cli.local_state import contexts
from fairlead_controller.store.key_sources import KeyKind, KeySource, load_key
from fairlead_testing.planner.terms import assert_mentions
from fairlead_testing.planner.world import ZONE
from fairlead_wire.errors import Invalid
from fairlead_wire.security.join_token import create_token

CONTEXT = contexts.Context("lab", "127.0.0.1:7071", "f1", "AUTHORITY", "CERTIFICATE", "KEY")
TOKEN = create_token(bytes(32), bytes(range(16)))


def read_build_context(dockerignore: Path) -> bytes:
    """Return the build context of the directory, without the content of its `.dockerignore` file."""
    (dockerignore.parent / "Dockerfile").write_text("FROM scratch\n")
    (dockerignore.parent / ".env").write_text("PASSWORD=secret")
    return b"".join(build_source(str(dockerignore.parent), "", BytesIO()).blocks()).replace(
        dockerignore.read_bytes(), b""
    )


def is_sent_as_utf8(dockerfile: Path) -> bool:
    return b"\nRUN echo f\xc3\xbcr" in b"".join(build_source(str(dockerfile.parent), "", BytesIO()).blocks())


def check_unbounded_logs(settings: Path) -> bool:
    return has_unbounded_logs(HostPaths(str(settings.parents[2])), Path("/nowhere"))


KINDS: dict[str, tuple[str, Callable[[Path], Any], Any]] = {
    "cluster.yaml": (
        "# für uns\nspec:\n  dns: {zones: {}}\n",
        lambda path: read_source(str(path)).spec_yaml,
        "# für uns\nspec:\n  dns: {zones: {}}\n",
    ),
    "a.zone": (ZONE, lambda path: dict(read_spec_with_zone(path).files), {"a.zone": ZONE}),
    "vars.env": ("TOKEN=für\nMODE=x\n", lambda path: list(read_option_files([path]).values()), ["TOKEN=für\nMODE=x\n"]),
    "password": ("pässword\n", lambda path: read_password(str(path)), "pässword"),
    "lab.json": (json.dumps(asdict(CONTEXT)), contexts.load, CONTEXT),
    "config": ("contexts:\n- name: für\n", kubeconfig_file.read_kubeconfig, {"contexts": [{"name": "für"}]}),
    ".dockerignore": ("# für\n.env\n", lambda path: b"PASSWORD" in read_build_context(path), False),
    "Dockerfile": ("FROM scratch\nRUN echo für\n", is_sent_as_utf8, True),
    "join": (f"{TOKEN}\n", lambda path: IdentityStore(path.parent).read_token(), TOKEN),
    "policy.json": ('{"docker": "full"}\n', lambda path: load_policy(path).docker, "full"),
    "etc/docker/daemon.json": ('{"debug": true}\n', check_unbounded_logs, True),
    "seal.key": (
        base64.b64encode(b"k" * 32).decode(),
        lambda path: load_key(KeySource(KeyKind.FILE, str(path)), bytes(16)),
        b"k" * 32,
    ),
}


def read_spec_with_zone(zone: Path) -> Any:
    spec = zone.with_name("cluster.yaml")
    spec.write_text(f"spec: {{dns: {{zones: {{example.internal: {zone.name}}}}}}}")
    return read_source(str(spec))


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le"])
def test_file_parses_same_in_every_encoding(kind: str, encoding: str, tmp_path: Path) -> None:
    text, read, expected = KINDS[kind]
    path = tmp_path / kind
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(text.replace("\n", "\r\n").encode(encoding))
    path.chmod(0o600)
    assert read(path) == expected


@pytest.mark.parametrize(
    ("kind", "text", "line"),
    [
        ("cluster.yaml", "# für uns\nspec:\n  endpoint: für\n", 3),
        ("vars.env", "MODE=x\nTOKEN=für\n", 2),
        ("password", "pässword\n", 1),
        ("lab.json", '{\n "name": "für"}\n', 2),
        ("config", "# für\ncontexts:\n- name: für\n", 3),
        (".dockerignore", "# für\n\nfür.env\n", 3),
        ("join", "für\n", 1),
    ],
)
@pytest.mark.parametrize("code_page", ["cp1252", "cp850", "mac_roman"])
def test_legacy_encoding_is_reported_with_line(kind: str, text: str, line: int, code_page: str, tmp_path: Path) -> None:
    path = tmp_path / kind
    path.write_bytes(text.encode(code_page))
    with pytest.raises(Invalid) as caught:
        KINDS[kind][1](path)
    message = "\n".join([str(caught.value), *map(str, caught.value.problems)])
    assert_mentions(message, f"Line {line} of {path} ... UTF-8")


@pytest.mark.parametrize("kind", ["vars.env", "password", "seal.key"])
def test_huge_file_is_refused(kind: str, tmp_path: Path) -> None:
    (path := tmp_path / kind).touch(0o600)
    os.truncate(path, 65 << 20)
    with pytest.raises(Invalid, match="64 MiB"):
        KINDS[kind][1](path)
