"""Reading and editing the manifests in Helm's records."""

import pytest

from fairlead_agent.helm_releases.api import HelmReleaseError
from fairlead_agent.helm_releases.manifests import describe_change, omit_objects, parse_objects

MANIFEST = """\
---
# Source: app/templates/empty.yaml
--- # A comment
apiVersion: v1
kind: ConfigMap
metadata: {name: settings, namespace: other}
data:
  operator: =
  expires: 2030-13-45
  nested: |
    ---
    kind: Secret
---\r
apiVersion: v1\r
kind: PersistentVolumeClaim\r
metadata: {name: data}\r
---
apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: listed}}
- {apiVersion: v1, kind: ConfigMap, metadata: {name: motto}, data: {text: \U0001f680}}
"""


def list_names(manifest):
    return [f"{item.namespace}/{item.label}" for item in parse_objects(manifest, "shop")]


def test_every_object_is_found_as_kubernetes_reads_it():
    claims = ["shop/persistentvolumeclaim/data", "shop/persistentvolumeclaim/listed"]
    assert list_names(MANIFEST) == ["other/configmap/settings", *claims, "shop/configmap/motto"]
    data = parse_objects(MANIFEST, "shop")[0].content["data"]
    assert data == {"operator": "=", "expires": "2030-13-45", "nested": "---\nkind: Secret\n"}


def test_an_alias_refers_to_the_latest_anchor_of_its_name():
    (item,) = parse_objects("{kind: ConfigMap, metadata: {name: &x a}, data: {b: *x, c: &x new, d: *x}}", "shop")
    assert item.content["data"] == {"b": "a", "c": "new", "d": "new"}


def test_an_object_keeps_its_identity_in_another_api_version():
    versions = ("a.example/v1", "a.example/v2", "b.example/v1")
    manifest = "\n---\n".join(f"{{apiVersion: {version}, kind: A, metadata: {{name: a}}}}" for version in versions)
    old, new, unrelated = (item.identity for item in parse_objects(manifest, "shop"))
    assert old == new != unrelated


@pytest.mark.parametrize("position", range(3))
def test_omitting_an_object_leaves_the_others_unchanged(position):
    objects = parse_objects(MANIFEST, "shop")
    omitted = objects.pop(position)
    assert parse_objects(omit_objects(MANIFEST, [omitted]), "shop") == objects


def test_a_parse_error_names_the_template_and_not_its_text():
    with pytest.raises(HelmReleaseError, match=r"app/templates/secret\.yaml") as raised:
        parse_objects("# Source: app/templates/secret.yaml\npassword: *correct-horse", "shop")
    assert "horse" not in str(raised.value)
    assert raised.value.__suppress_context__


def test_a_change_names_fields_and_no_values():
    before = {"data": {"same": "horse", "removed": "horse"}, "env": [{"value": "horse"}], "args": []}
    after = {"data": {"same": "horse", "added": "staple"}, "env": [{"value": "staple"}], "args": ["staple"]}
    assert [*describe_change("a", before, after)] == ["~ a: data.removed, data.added, env[0].value, args"]
    assert [*describe_change("a", before, before)] == []
