"""`fairlead update` changes nothing in the user's spec file but the Kubernetes version."""

import pytest

from fairlead_cli.update.spec_file import write_kubernetes_version

SPEC = """# Café, created with v1.37.2
apiVersion: fairlead/v1
kind: Cluster
metadata: {name: main}
spec:
  kubernetes: "VERSION"  # was v1.37.2
"""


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
