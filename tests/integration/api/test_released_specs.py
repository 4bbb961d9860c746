"""A release's spec with a Helm chart keeps its meaning, and its cluster export can be imported."""

import json
import os

import pytest

from fairlead.client.source import read_source
from fairlead_controller.plan.validation.component_options import get_no_schemas
from fairlead_controller.spec import source as sources
from fairlead_testing.programs import ensure_helm
from fairlead_testing.released import each_release_with
from fairlead_wire.kubernetes.helm_releases import RELEASE_FILE_PREFIX


def read_cluster(release):
    return release.open_store().now(lambda repositories: repositories.clusters.get("released"))


def read_uploaded_files(release):
    """Return the revision's files, without those that the controller has derived."""
    files = read_cluster(release).files
    return {path: text for path, text in files.items() if not path.startswith(RELEASE_FILE_PREFIX)}


@pytest.mark.external
@each_release_with("spec")
def test_chart_renders_to_the_stored_revision(release, monkeypatch):
    monkeypatch.setenv("PATH", str(ensure_helm().parent), prepend=os.pathsep)
    source = sources.read_source(read_source(release.directory / "spec/cluster.yaml"), get_no_schemas)
    assert (source.spec, dict(source.files)) == (read_cluster(release).spec, read_uploaded_files(release))


@each_release_with("export")
def test_exported_spec_has_the_objects_of_the_chart(release, tmp_path):
    export = release.copy_files("export", tmp_path / "export")
    source = sources.read_source(read_source(export / "cluster.yaml"), get_no_schemas)
    assert sorted(source.files.values()) == sorted(read_uploaded_files(release).values())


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
