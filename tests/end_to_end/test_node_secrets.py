"""The servers of the default installation, and its support archive, expose no key and no token."""

from __future__ import annotations

import json
import re
import tarfile

from fairlead_testing.lab.cluster import LabCluster

# Matches private keys, join tokens and bearer tokens.
SECRET_PATTERN = re.compile(r"-----BEGIN [A-Z ]*PRIVATE KEY|FLT1-[A-Z2-7]+-[A-Z2-7]+|eyJ[\w-]{10,}\.[\w-]{10,}\.")


def test_docker_inspect_shows_no_secret(installed: LabCluster) -> None:
    for node in installed.nodes:
        containers = installed.containers(node)
        assert containers
        assert [item["Name"] for item in containers if SECRET_PATTERN.search(json.dumps(item))] == []


def test_no_command_line_shows_a_secret(installed: LabCluster) -> None:
    for node in installed.nodes:
        lines = installed.shell(node, "cat /proc/[0-9]*/cmdline 2>/dev/null | tr '\\0' '\\n'")
        assert SECRET_PATTERN.search(lines) is None


def test_private_keys_are_readable_only_by_their_owner(installed: LabCluster) -> None:
    search = "grep -rlI 'PRIVATE KEY' /etc/kubernetes /var/lib/fairlead | xargs stat -c '%a %n'"

    for node in installed.nodes:
        assert [line for line in installed.shell(node, search).splitlines() if not line.startswith("600 ")] == []


def test_join_token_is_deleted_after_use(installed: LabCluster) -> None:
    for node in installed.nodes:
        assert installed.shell(node, "grep -rlE 'FLT1-[A-Z2-7]{52}-' /var/lib/fairlead || true") == ""


def test_support_archive_has_every_component_log_and_no_key(installed: LabCluster) -> None:
    path = installed.directory / "support.tar.gz"
    path.unlink(missing_ok=True)

    installed.run("support", "--out", str(path))

    with tarfile.open(path) as archive:
        files = {member.name: file.read() for member in archive if (file := archive.extractfile(member))}
    for node in installed.nodes:
        for component in ("agent", *installed.components(node)):
            assert any(name.endswith(f"nodes/{node}/fairlead-{component}.log") for name in files), (node, component)
    assert [name for name, content in files.items() if b"PRIVATE KEY" in content or b"FLT1-" in content] == []
