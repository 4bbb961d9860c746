"""Oversized specs, zones and manifests are refused before the expensive work starts."""

import json

import pytest

from fairlead.client import source as client_source
from fairlead_controller.plan.validation import zone_file
from fairlead_controller.plan.validation.component_options import get_no_schemas
from fairlead_controller.spec import manifests
from fairlead_controller.spec.cluster_name import find_cluster_name
from fairlead_controller.spec.source import read_source
from fairlead_testing.controller.cluster_client import SPEC, build_source
from fairlead_wire.errors import Invalid

OBJECT = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n"


def fail_if_called(*arguments):
    pytest.fail("The expensive work was started.")


def find_problem_paths(line, **files):
    with pytest.raises(Invalid) as caught:
        read_source(build_source(f"{SPEC}  {line}\n", **files), get_no_schemas)
    return [problem.where.rpartition(" ")[2] for problem in caught.value.problems]


def make_aliases(value, levels):
    lines = (f"a{level + 1}: &a{level + 1} [{','.join([f'*a{level}'] * 9)}]" for level in range(levels))
    return f"a0: &a0 {value}\n" + "\n".join(lines)


MANIFESTS = {
    "aliases behind a long comment": {"m/a": f"#{'x' * 7_000_000}\n{OBJECT}{make_aliases('x', 8)}"},
    "aliases of a long value": {"m/a": f"#{'x' * 4_000_000}\n{OBJECT}{make_aliases('x' * 100_000, 3)}"},
    "many objects": {"m/a": f"{OBJECT}---\n" * 20_000},
    "many values": {"m/a": f"{OBJECT}x: [{'1,' * 600_000}]"},
    "many values in several files": {f"m/{number}": f"{OBJECT}x: [{'1,' * 200_000}]" for number in range(3)},
    "many values in JSON": {"m/a": json.dumps({"emoji": "\U0001f600", "x": [1] * 600_000})},
}


@pytest.mark.slow
@pytest.mark.parametrize("case", MANIFESTS)
def test_oversized_manifests_are_refused_before_any_object_is_built(case, monkeypatch):
    monkeypatch.setattr(manifests, "read_documents", fail_if_called)
    assert find_problem_paths("manifests: [m]", **MANIFESTS[case])


def test_a_zone_file_counts_once_for_each_zone(monkeypatch):
    monkeypatch.setattr(zone_file, "find_errors", fail_if_called)
    zones = json.dumps({f"zone{number}.test": "shared" for number in range(100)})
    assert find_problem_paths(f"dns: {{zones: {zones}}}", shared="www IN A 192.0.2.1\n" * 13_000) == ["spec.dns.zones"]


@pytest.mark.parametrize(
    ("key", "value", "path"),
    [
        ("addons", {"loadBalancer": {"addresses": ["192.0.2.1"] * 1001}}, "spec.addons.loadBalancer.addresses"),
        ("manifests", ["m"] * 2001, "spec.manifests"),
        ("tenants", {"shop": {"domains": ["a." * 127 + "a"]}}, "spec.tenants.shop.domains"),
    ],
)
def test_long_lists_are_refused_as_a_whole(key, value, path):
    assert find_problem_paths(f"{key}: {json.dumps(value)}") == [path]


def test_the_client_stops_reading_an_endless_spec():
    with pytest.raises(Invalid) as caught:
        client_source.read_source("/dev/zero")
    assert caught.value.reason == "SPEC_INVALID"


@pytest.mark.parametrize(
    ("text", "name"),
    [
        (SPEC, "lab"),
        ("spec: {metadata: {name: inner}, a: [metadata, [b]]}\nkind: metadata\nmetadata:\n  name: 'last'\n", "last"),
        ('{"metadata": {"other": "name", "name": "json"}}', "json"),
        ("metadata: {name: Not_Valid}", ""),
        ("metadata: {name: [lab]}", ""),
        ("[" * 100_000, ""),
        ("", ""),
    ],
    ids=range(7),
)
def test_the_cluster_name_is_found_without_a_full_parse(text, name):
    assert find_cluster_name(text) == name
