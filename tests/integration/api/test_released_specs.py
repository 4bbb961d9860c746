"""A release's spec with a Helm chart keeps its meaning, and its cluster export can be imported."""

import json
import os

import pytest

from fairlead.client.source import read_source
from fairlead_controller.plan.validation.component_options import get_no_schemas
from fairlead_controller.spec import source as sources
from fairlead_testing.programs import ensure_helm
from fairlead_testing.released import each_release_with


def read_cluster(release):
    return release.open_store().now(lambda repositories: repositories.clusters.get("released"))


@pytest.mark.external
@each_release_with("spec")
def test_chart_renders_to_the_stored_revision(release, monkeypatch):
    monkeypatch.setenv("PATH", str(ensure_helm().parent), prepend=os.pathsep)
    source = sources.read_source(read_source(release.directory / "spec/cluster.yaml"), get_no_schemas)
    cluster = read_cluster(release)
    assert (source.spec, dict(source.files)) == (cluster.spec, dict(cluster.files))


@each_release_with("export")
def test_exported_spec_has_the_objects_of_the_chart(release):
    source = sources.read_source(read_source(release.directory / "export/cluster.yaml"), get_no_schemas)
    assert sorted(source.files.values()) == sorted(read_cluster(release).files.values())


@pytest.mark.slow
@each_release_with("export")
def test_exported_snapshot_and_keys_are_imported(release, fairlead, cluster, tmp_path):
    old = release.copy_files("export", tmp_path / "old")
    new = tmp_path / "new"
    options = ("--cluster", "lab", "--keys", str(old / "encryption-config.yaml"), "-o", "json")
    imported = fairlead("snapshot", "import", str(old / "snapshot.db"), *options)
    assert imported.code == 0, imported

    snapshot = json.loads(imported.out)["name"]
    assert fairlead("cluster", "export", "lab", "--snapshot", snapshot, "--out", str(new)).code == 0
    for name in ("snapshot.db", "encryption-config.yaml"):
        assert (new / name).read_bytes() == (old / name).read_bytes()
    assert [path for path in (old / "pki").rglob("*") if not (new / path.relative_to(old)).exists()] == []
