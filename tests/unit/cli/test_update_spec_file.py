"""`update`, `node replace` and `user create --project` change only one value in the user's spec file."""

import errno
import os

import pytest

from fairlead_cli.update.spec_file import write_control_plane_node, write_kubernetes_version, write_tenant

SPEC = """# Café, created with v1.37.2
apiVersion: fairlead/v1
kind: Cluster
metadata: {name: main}
spec:
  kubernetes: "VERSION"  # was v1.37.2
"""
NODES_SPEC = SPEC.replace("VERSION", "v1.37.2") + "  # web-2 is old\n  controlPlane: {nodes: [web-20, web-2, web-1]}\n"
REPLACED_SPEC = NODES_SPEC.replace("web-2,", "web-44,")


def replace_node(path):
    return write_control_plane_node(path, "main", "web-2", "web-44", ["web-1", "web-20", "web-44"])


@pytest.mark.parametrize("newline", ["\n", "\r\n"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-be", "cp1252"])
def test_all_other_bytes_stay(tmp_path, encoding, newline):
    old, new = (SPEC.replace("VERSION", version).replace("\n", newline) for version in ("v1.37.2", "v1.37.10"))
    path = tmp_path / "cluster.yaml"
    path.write_bytes(old.encode(encoding))
    assert write_kubernetes_version(path, "main", "v1.37.2", "v1.37.10")
    assert path.read_bytes() == new.encode(encoding)


@pytest.mark.parametrize(("cluster", "version"), [("other", "v1.37.2"), ("main", "v1.36.8")])
def test_spec_of_another_cluster_or_fleet_is_not_changed(tmp_path, cluster, version):
    path = tmp_path / "cluster.yaml"
    content = SPEC.replace("VERSION", version).encode()
    path.write_bytes(content)
    assert not write_kubernetes_version(path, cluster, "v1.37.2", "v1.37.10")
    assert path.read_bytes() == content


@pytest.mark.parametrize("newline", ["\n", "\r\n"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-be", "cp1252"])
def test_only_the_listed_node_changes(tmp_path, encoding, newline):
    path = tmp_path / "cluster.yaml"
    path.write_bytes(NODES_SPEC.replace("\n", newline).encode(encoding))
    assert replace_node(path)
    assert path.read_bytes() == REPLACED_SPEC.replace("\n", newline).encode(encoding)


def test_symlink_and_mode_stay(tmp_path):
    target = tmp_path / "main.yaml"
    target.write_bytes(NODES_SPEC.encode())
    target.chmod(0o640)
    link = tmp_path / "cluster.yaml"
    link.symlink_to(target.name)
    assert replace_node(link)
    assert link.is_symlink()
    assert (target.read_bytes(), target.stat().st_mode & 0o777) == (REPLACED_SPEC.encode(), 0o640)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can change a file's owner")
def test_owner_stays_under_sudo(tmp_path):
    path = tmp_path / "cluster.yaml"
    path.write_bytes(NODES_SPEC.encode())
    os.chown(path, 1234, 5678)
    assert replace_node(path)
    assert (path.stat().st_uid, path.stat().st_gid) == (1234, 5678)


@pytest.mark.parametrize(
    ("content", "mode", "cause"),
    [
        (NODES_SPEC.encode(), 0o444, "read-only"),
        (NODES_SPEC.encode() + b"  endpoint: caf\xe9\n", 0o644, "Line 9"),
        (NODES_SPEC.replace("  controlPlane", "\tcontrolPlane").encode(), 0o644, "invalid"),
        (NODES_SPEC.replace("main", "other").encode(), 0o644, "differs"),
    ],
    ids=["read-only", "code-page", "tab", "other-cluster"],
)
def test_cause_is_reported_if_the_file_is_not_changed(tmp_path, capsys, content, mode, cause):
    path = tmp_path / "cluster.yaml"
    path.write_bytes(content)
    path.chmod(mode)
    assert not replace_node(path)
    assert path.read_bytes() == content
    assert cause in capsys.readouterr().err.replace(str(path), "")


def test_file_of_another_user_is_not_taken_over(tmp_path, capsys, monkeypatch):
    path = tmp_path / "cluster.yaml"
    path.write_bytes(NODES_SPEC.encode())
    monkeypatch.setattr(os, "geteuid", lambda: path.stat().st_uid + 1)
    assert not replace_node(path)
    assert path.read_bytes() == NODES_SPEC.encode()
    assert "another user" in capsys.readouterr().err


def test_full_disk_is_reported_and_damages_nothing(tmp_path, capsys, monkeypatch):
    def fail(descriptor):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    path = tmp_path / "cluster.yaml"
    path.write_bytes(NODES_SPEC.encode())
    monkeypatch.setattr(os, "fsync", fail)
    assert not replace_node(path)
    assert (list(tmp_path.iterdir()), path.read_bytes()) == ([path], NODES_SPEC.encode())
    assert "No space left" in capsys.readouterr().err


@pytest.mark.parametrize("newline", ["\n", "\r\n"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-be", "cp1252"])
@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("", "  tenants: {shop: {pods: 5}}\n"),
        ("  tenants: {a: {}}", "  tenants: {a: {}, shop: {pods: 5}}"),
        ("  tenants:\n    a:\n      pods: 1", "  tenants:\n    a:\n      pods: 1\n    shop: {pods: 5}"),
        ("  tenants:\n    a: {}\n  # end\n", "  tenants:\n    a: {}\n    shop: {pods: 5}\n  # end\n"),
        ("  tenants: {shop: {pods: 5}}\n", "  tenants: {shop: {pods: 5}}\n"),
    ],
)
def test_only_the_tenant_is_added(tmp_path, encoding, newline, old, new):
    path = tmp_path / "cluster.yaml"
    path.write_bytes((NODES_SPEC + old).replace("\n", newline).encode(encoding))
    assert write_tenant(path, NODES_SPEC, "shop", {"pods": 5})
    assert path.read_bytes() == (NODES_SPEC + new).replace("\n", newline).encode(encoding)


@pytest.mark.parametrize(
    "text",
    [
        NODES_SPEC.replace("main", "other"),
        REPLACED_SPEC,
        NODES_SPEC + "  tenants: {shop: {pods: 1}}\n",
        NODES_SPEC + "  tenants: [\n",
        "",
    ],
    ids=["other cluster", "other fleet", "own settings", "invalid", "empty"],
)
def test_tenant_is_not_added_to_a_different_spec(tmp_path, text):
    path = tmp_path / "cluster.yaml"
    path.write_bytes(text.encode())
    assert not write_tenant(path, NODES_SPEC, "shop", {"pods": 5})
    assert path.read_bytes() == text.encode()
