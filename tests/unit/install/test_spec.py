"""The controller accepts every generated spec, and an existing spec must agree with the options."""

import pytest

from fairlead_cli.install.spec import read_name_and_release, render_spec
from fairlead_controller.model.addons import has_ingress_host_ports
from fairlead_controller.plan.catalog import DEFAULT_VERSION
from fairlead_controller.spec.parse import parse_spec
from fairlead_testing.install_servers import build_server
from fairlead_wire.errors import Invalid

SPEC = "# Büro\nmetadata:\n  name: prod\nspec:\n  kubernetes: v1.37.2\n"


def generate(servers, public_names=(), name="main"):
    return parse_spec(render_spec(name, DEFAULT_VERSION, servers, public_names), {}, "cluster.yaml").spec


@pytest.mark.parametrize(("count", "expected"), [(1, 1), (2, ("web-1",)), (3, 3), (5, ("web-1", "web-2", "web-3"))])
def test_first_servers_run_the_control_plane(count, expected):
    spec = generate([build_server(number + 1) for number in range(count)])
    assert (spec.control_plane.nodes or spec.control_plane.count) == expected
    assert spec.control_plane.schedulable is True
    assert spec.workers.match == {}


@pytest.mark.parametrize("name", ["123", "007", "no", "null", "2026-01-01"])
def test_names_that_look_like_other_yaml_types_stay_text(name):
    assert generate([build_server(hostname=name), build_server(2)], name=name).control_plane.nodes == (name,)


@pytest.mark.parametrize(("ports", "expected"), [("22 8080", True), ("80", False), ("443", False)])
def test_ingress_requires_free_ports_on_every_server(ports, expected):
    assert has_ingress_host_ports(generate([build_server(), build_server(2, ports=ports)])) == expected


@pytest.mark.parametrize(
    ("names", "endpoint"),
    [
        (["203.0.113.1", "203.0.113.2", "c.example"], "203.0.113.1:6443"),
        (["nat.example"] * 3, "nat.example:6443"),
        (["2001:db8::1", "web_2", "c.example."], ""),
    ],
)
def test_public_names_behind_nat_are_in_the_certificate(names, endpoint):
    spec = generate([build_server(number) for number in (1, 2, 3)], names)
    assert (spec.endpoint, sorted(spec.control_plane.extra_sans)) == (endpoint, sorted(set(names)) if endpoint else [])


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-be", "cp1252"])
def test_existing_spec_may_come_from_windows(tmp_path, encoding):
    path = tmp_path / "cluster.yaml"
    assert read_name_and_release(path, "new", "") == ("new", "")
    path.write_text(SPEC, encoding, newline="\r\n")
    assert read_name_and_release(path, "", "") == read_name_and_release(path, "prod", "v1.37.2") == ("prod", "v1.37.2")


@pytest.mark.parametrize(
    ("text", "name", "release"),
    [
        (SPEC, "other", ""),
        (SPEC, "", "v1.37.3"),
        (None, "My Cluster", ""),
        (None, "", "latest"),
        *((text, "", "") for text in ("", "{", "- a", "nodes: []")),
    ],
)
def test_invalid_or_conflicting_input_is_rejected(tmp_path, text, name, release):
    path = tmp_path / "cluster.yaml"
    if text is not None:
        path.write_text(text, "utf-8")
    with pytest.raises(Invalid):
        read_name_and_release(path, name, release)
