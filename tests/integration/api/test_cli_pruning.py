"""Deletions of data and default namespaces in `plan` and `apply`, over real gRPC."""

import json

import pytest
import yaml

from fairlead_testing.controller.cli_runner import SPEC

pytestmark = pytest.mark.slow


@pytest.fixture
def write(spec):
    spec.write_text(f"{SPEC}  manifests: [{{path: own.yaml, namespace: shop}}]\n")
    return lambda *documents: (spec.parent / "own.yaml").write_text(f"# own\n{yaml.safe_dump_all(documents)}")


def build_manifest(kind, name, prune=None, version="v1", **content):
    metadata = {"name": name, "annotations": {"fairlead.dev/prune": prune} if prune else {}}
    return {"apiVersion": version, "kind": kind, "metadata": metadata, **content}


def test_deleted_data_comes_first_and_nothing_about_pruning_is_folded(fairlead, cluster, write):
    write(*(build_manifest("PersistentVolumeClaim", f"c{n}", "true" if n < 20 else None) for n in range(40)))
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    write(build_manifest("Secret", "added"))
    names = {f"persistentvolumeclaim/shop/c{n}" for n in range(20)}
    first, _, rest = fairlead("plan", "-f", "cluster.yaml").out.partition("lab-1")
    assert (names <= set(first.split()), rest.count(" is kept ")) == (True, 20)
    assert "secret/shop/added" in rest
    key, deletions = next(iter(json.loads(fairlead("plan", "-f", "cluster.yaml", "-o", "json").out).items()))
    assert (key, {deletion["name"] for deletion in deletions}) == ("data_deletions", names)
    assert names <= set(fairlead("apply", "-f", "cluster.yaml").err.split())


def test_a_namespace_is_not_deleted_while_the_manifests_have_objects_in_it(fairlead, cluster, write):
    write(build_manifest("Namespace", "shop", "true"), build_manifest("Secret", "pin"))
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    write(build_manifest("Secret", "pin"))
    refused = fairlead("apply", "-f", "cluster.yaml")
    assert (refused.code, "secret/shop/pin" in refused.err) == (1, True)


def test_a_custom_resource_is_unchanged_when_its_definition_leaves_the_manifests(fairlead, cluster, write):
    names = {"group": "zoo.io", "scope": "Namespaced", "names": {"kind": "Mouse", "plural": "mice"}}
    definition = build_manifest(
        "CustomResourceDefinition", "mice.zoo.io", version="apiextensions.k8s.io/v1", spec=names
    )
    write(definition, mouse := build_manifest("Mouse", "jerry", version="zoo.io/v1"))
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    write(mouse)
    assert "- remove" not in fairlead("plan", "-f", "cluster.yaml").out
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    assert fairlead("plan", "-f", "cluster.yaml").code == 0
