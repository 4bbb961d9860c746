"""Encryption of Secrets at rest, as in docs/reference/security.md. The tests share one node and run in order."""

from __future__ import annotations

import secrets
from base64 import b64decode
from collections.abc import Iterator
from pathlib import Path

import pytest

from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.labs import run_lab
from fairlead_wire.kubernetes.encryption import CONFIG_PATH, get_value_prefix, list_key_ids

NAME = "secrets"
VALUE, CONTROL = secrets.token_hex(16), secrets.token_hex(16)
"""The values of a Secret and of a ConfigMap. The latter proves that a search can find a value."""


@pytest.fixture(scope="module")
def cluster() -> Iterator[LabCluster]:
    with run_lab(Lab(NAME, 1), "--addons=none") as lab:
        lab.kubectl("create", "secret", "generic", "password", f"--from-literal=value={VALUE}")
        lab.kubectl("create", "configmap", "control", f"--from-literal=value={CONTROL}")
        yield lab


@pytest.fixture(scope="module")
def snapshot(cluster: LabCluster) -> str:
    """The name of a snapshot from before the rotation."""
    return cluster.run_json("snapshot", "create", NAME)["name"].split("/")[1]


def read_key_ids(cluster: LabCluster) -> list[str]:
    return list_key_ids(cluster.shell(cluster.node, f"grep -v secret: {CONFIG_PATH}").encode())


def read_secret(cluster: LabCluster) -> str:
    return b64decode(cluster.get("secret", "password")["data"]["value"]).decode()


def test_value_is_in_neither_etcd_nor_an_exported_snapshot(cluster: LabCluster, snapshot: str, tmp_path: Path) -> None:
    [key_id] = read_key_ids(cluster)
    assert cluster.shell(cluster.node, f"grep -rl {CONTROL} /var/lib/etcd")
    assert (
        cluster.shell(cluster.node, f"grep -rl {VALUE} /var/lib/etcd /var/log/kubernetes /var/lib/fairlead || true")
        == ""
    )
    cluster.run("snapshot", "export", snapshot, "--out", str(tmp_path / "db"), "--keys-out", str(tmp_path / "keys"))
    content = (tmp_path / "db").read_bytes()
    assert CONTROL.encode() in content
    assert get_value_prefix(key_id) in content
    assert VALUE.encode() not in content
    assert key_id in list_key_ids((tmp_path / "keys").read_bytes())


def test_snapshot_from_before_a_rotation_is_verified_and_restored(cluster: LabCluster, snapshot: str) -> None:
    [old] = read_key_ids(cluster)
    cluster.run("secrets", "rotate-key", NAME, "--yes", NAME)
    [new] = read_key_ids(cluster)
    assert new != old
    assert read_secret(cluster) == VALUE

    cluster.kubectl("delete", "secret", "password")
    cluster.run("snapshot", "verify", snapshot)
    preview = cluster.fairlead("snapshot", "restore", snapshot, "--dry-run")
    assert (preview.ok, old in preview.output + preview.errors) == (True, True)
    cluster.run("snapshot", "restore", snapshot, "--yes", NAME)
    assert read_key_ids(cluster) == [new, old]
    assert read_secret(cluster) == VALUE


def test_apply_decrypts_the_secrets(cluster: LabCluster) -> None:
    cluster.apply(security={"secretsEncryption": False})
    assert not any("encryption-provider" in argument for argument in cluster.component("kube-apiserver")["Args"])
    assert read_secret(cluster) == VALUE
    assert cluster.shell(cluster.node, f"grep -rl {VALUE} /var/lib/etcd/data")
