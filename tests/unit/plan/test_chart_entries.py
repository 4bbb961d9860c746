"""Chart entries in `manifests`: validation, namespaces, size limits, and a missing or hanging `helm`."""

import json
import sys

import pytest
import yaml
from jsonschema import Draft7Validator

import fairlead
from fairlead.client import helm
from fairlead_controller.model.cluster_spec import ClusterSpec
from fairlead_controller.plan.validation.component_options import get_no_schemas
from fairlead_controller.spec.schema import build_json_schema
from fairlead_controller.spec.source import describe_source, read_source
from fairlead_testing.controller.cluster_client import SPEC, build_source
from fairlead_wire.errors import Invalid

OBJECT = "---\n# Source: app/templates/a.yaml\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n"
ENTRY = "{name: a, chart: .}"
MIB = 2**20


def accept(entries, files, more=""):
    return read_source(build_source(f"{SPEC}  manifests: [{entries}]\n  {more}", **files), get_no_schemas)


def list_locations(function, *arguments):
    with pytest.raises(Invalid) as caught:
        function(*arguments)
    assert "hunter2" not in repr(caught.value.problems)
    return [problem.where.rpartition(" ")[2] for problem in caught.value.problems]


@pytest.fixture
def read_without_helm(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))

    def read(entries):
        (tmp_path / "cluster.yaml").write_text(f"{SPEC}  manifests: [{entries}]\n")
        return fairlead.read_source(tmp_path / "cluster.yaml")

    return read


@pytest.mark.parametrize(
    ("fields", "key"),
    [
        ({"name": "--debug"}, "name"),
        ({"chart": "--debug"}, "chart"),
        ({"chart": "oci://me:hunter2@localhost/a", "repo": ""}, "chart"),
        ({"repo": "https://me:hunter2@localhost"}, "repo"),
        *(({"version": version}, "version") for version in ("", "^1.2.3", "1.2.x", "1.2", 1.2)),
        ({"values": "values.yaml"}, "values"),
        ({"valuesFiles": [1]}, "valuesFiles.0"),
        ({"valueFiles": []}, "valueFiles"),
        ({"path": "."}, "path"),
    ],
)
def test_an_invalid_entry_never_reaches_helm_and_is_refused_once(read_without_helm, fields, key):
    entry = {"name": "a", "chart": "a", "repo": "https://localhost", "version": "1.2.3"} | fields
    source = read_without_helm(json.dumps(entry))
    assert list_locations(read_source, source, get_no_schemas) == [f"spec.manifests.0.{key}"]


def test_inline_values_are_refused_because_the_spec_is_not_secret():
    entry = "{name: a, chart: ., values: {url: 'postgres://me:hunter2@db'}}"
    assert list_locations(accept, entry, {"helm:default/a": OBJECT}) == ["spec.manifests.0.values"]


def test_a_missing_helm_is_an_error(read_without_helm):
    with pytest.raises(Invalid, match="PATH"):
        read_without_helm(ENTRY)


def test_a_hanging_helm_is_stopped(read_without_helm, tmp_path, monkeypatch):
    (tmp_path / "helm").write_text(f"#!{sys.executable}\nimport signal\nsignal.pause()")
    (tmp_path / "helm").chmod(0o755)
    monkeypatch.setattr(helm, "TIMEOUT_SECONDS", 0.05)
    with pytest.raises(Invalid, match=r"0\.05"):
        read_without_helm(ENTRY)


def test_an_unrendered_or_repeated_chart_is_refused():
    assert list_locations(accept, ENTRY, {}) == ["spec.manifests.0"]
    assert list_locations(accept, f"{ENTRY}, {ENTRY}", {"helm:default/a": OBJECT}) == ["spec.manifests.1.name"]


def test_an_invalid_object_is_located_by_its_template():
    assert list_locations(accept, ENTRY, {"helm:default/a": f"{OBJECT}---\n# Source: b\nkind: B\n{OBJECT}"}) == ["b"]


def test_the_last_duplicate_key_wins_as_in_helm():
    [text] = accept(ENTRY, {"helm:default/a": OBJECT + "data: {a: b, a: c}"}).files.values()
    assert json.loads(text)[0]["data"] == {"a": "c"}


@pytest.mark.parametrize(("namespace", "added"), [("new", 1), ("own", 0), ("shop", 0), ("kube-system", 0)])
def test_a_namespace_is_added_once_unless_it_has_an_owner(namespace, added):
    files = {f"helm:{namespace}/{name}": OBJECT.replace("a}", name + "}") for name in "ab"}
    files["own"] = "{apiVersion: v1, kind: Namespace, metadata: {name: own}}"
    entries = "".join(f"{{name: {name}, chart: ., namespace: {namespace}}}, " for name in "ab")
    stored = accept(entries + "own", files, "tenants: {shop: {}}").files
    objects = [item["metadata"] for path in stored if path != "own" for item in json.loads(stored[path])]
    assert objects == [{"name": namespace}] * added + [{"name": name, "namespace": namespace} for name in "ab"]


def test_the_stored_and_the_effective_spec_round_trip():
    files = {"helm:default/a": OBJECT}
    source = accept("{name: a, chart: ., valuesFiles: [b]}", files)
    effective = describe_source(source).effective_yaml
    assert ClusterSpec.model_validate_json(source.spec.model_dump_json(by_alias=True)) == source.spec
    assert read_source(build_source(effective, **files), get_no_schemas).spec == source.spec
    Draft7Validator(build_json_schema()).validate(yaml.safe_load(effective))


def test_the_client_lists_the_largest_files_first(read_without_helm, tmp_path):
    for name, size in (("a", 7), ("b", 9)):
        (tmp_path / name).write_text("#" * size * MIB)
    assert list_locations(read_without_helm, "a, b") == ["b", "a"]


@pytest.mark.slow
def test_only_the_stored_size_must_fit_in_an_assignment():
    assert accept(ENTRY, {"helm:default/a": OBJECT + "#" * 14 * MIB})
    files = {"helm:default/a": f"{OBJECT}a: {'a' * (8 * MIB - 1000)}", "extra": "a" * 2000}
    more = "components: {kube-apiserver: {files: {extra: extra}}}"
    assert list_locations(accept, ENTRY, files, more) == [*files]
