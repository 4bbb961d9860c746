"""An invalid spec reports all problems at once, each with its line and a fix."""

from __future__ import annotations

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from fairlead_controller.model.cluster_spec import ClusterSpec
from fairlead_controller.spec.parse import parse_spec
from fairlead_testing.planner.terms import assert_mentions
from fairlead_testing.planner.world import FILES, ONE_SERVER
from fairlead_wire.errors import Invalid

SPEC_HEADER = "apiVersion: fairlead/v1\nkind: Cluster\nmetadata: {name: lab}\nspec:\n  kubernetes: v1.37.2\n"


def list_problems(text: str, files: dict[str, str] | None = None) -> list[str]:
    with pytest.raises(Invalid) as caught:
        parse_spec(text, FILES if files is None else files, "cluster.yaml")
    assert caught.value.next_step
    return [str(problem) for problem in caught.value.problems]


def test_a_good_spec_is_read_with_all_its_defaults() -> None:
    spec = parse_spec(ONE_SERVER, FILES, "cluster.yaml")
    assert isinstance(spec, ClusterSpec)
    assert spec.name == "lab"
    assert str(spec.spec.network.pods) == "10.244.0.0/16"
    assert spec.spec.control_plane.count == 1
    assert spec.spec.workers is None


@pytest.mark.parametrize(
    ("text", "where", "what"),
    [
        ("", "cluster.yaml", "is empty"),
        ("- a\n- b\n", "cluster.yaml:1", "not a cluster spec"),
        ("a: [1,\nb: 2\n", "cluster.yaml:1", "brackets"),
        ("a: {b: 1, c: d e: f}\n", "cluster.yaml:1", "commas"),
        ("a: 1\nb: 'x\nc: 3\nd: 4\n", "cluster.yaml:2", "Close the quote"),
        ("a: 1\nspec\nb: 2\n", "cluster.yaml:2", "colon and a space"),
        ("a:b\n\nc: 2\n", "cluster.yaml:1", "colon and a space"),
        ("# a\na fairlead/v1\nc: 2\n", "cluster.yaml:2", "colon and a space"),
        ("a: 1\n b: 2\n", "cluster.yaml:2", "one key per line"),
        ("a: b: c\n", "cluster.yaml:1", "contain a colon"),
        ("a: 1\n\tb: 2\n", "cluster.yaml:2", "tabs"),
        ("```yaml\na: 1\n```\n", "cluster.yaml:1", "backticks"),
        ("a: 1\n---\nb: 2\n", "cluster.yaml:2", "one cluster per file"),
        ("a: 1\nb: 2\na: 3\n", "cluster.yaml:3 a", "line 1"),
        ("a: &x [1]\nb: *x\n", "cluster.yaml:2", "alias"),
        ("[" * 3000 + "]" * 3000, "cluster.yaml:1", "nested too deeply"),
        ("a: 1\n" * 60_000, "cluster.yaml:1", "300000"),
        ("a: \x00", "cluster.yaml", "invalid YAML"),
    ],
)
def test_non_spec_document_is_rejected(text: str, where: str, what: str) -> None:
    (problem,) = list_problems(text)
    assert problem.startswith(f"{where}: ")
    assert what in problem


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        ("  kubernets: x\n", "cluster.yaml:6 spec.kubernets: unknown ... kubernetes?"),
        ("  xyz: 1\n", "cluster.yaml:6 spec.xyz: unknown ... kubernetes, controlPlane, workers"),
        ("  network: {pod: 10.1.0.0/16}\n", "cluster.yaml:6 spec.network.pod: unknown ... pods?"),
        ("  network:\n    pods: 10.244.1.0/16\n",
         "cluster.yaml:7 spec.network.pods: '10.244.1.0/16' ... 10.244.0.0/16"),
        ("  network: {services: fd00::/64}\n", "cluster.yaml:6 spec.network.services: 'fd00::/64' ... IPv4"),
        ("  network:\n    domain: cluster.local\n    nodePrefix: big\n",
         "cluster.yaml:8 spec.network.nodePrefix: ... 'big' ... 16 to 28"),
        ("  controlPlane: {count: 2}\n", "cluster.yaml:6 spec.controlPlane.count: ... 2 ... 1, 3 or 5"),
        ("  controlPlane: {nodes: lab-1}\n", "cluster.yaml:6 spec.controlPlane.nodes: 'lab-1' ... [lab-1]"),
        ("  controlPlane: {schedulable: maybe}\n", "spec.controlPlane.schedulable: ... 'maybe' ... auto"),
        ("  workers: []\n", "cluster.yaml:6 spec.workers: [] ... map"),
        ("  workers: {match: {a: 1}}\n", 'spec.workers.match.a: ... quotes: "1"'),
        ("  workers: {match: {a: [b]}}\n", "spec.workers.match.a: [b] ... string"),
        ("  workers: {match: {a: }}\n", "spec.workers.match.a: ... empty ... string"),
        ("  dns: {zones: {Foo_: zones/x}}\n", "'Foo_' ... domain"),
        ("  components: {kubelet: {arg: {}}}\n", "spec.components.kubelet.arg: unknown ... args?"),
    ],
)  # fmt: skip
def test_invalid_field_is_reported(lines: str, expected: str) -> None:
    (problem,) = list_problems(SPEC_HEADER + lines)
    assert_mentions(problem, expected)


@pytest.mark.parametrize(
    ("lines", "where", "what"),
    [
        ("  network: {pods: 10.96.0.0/16}\n", "spec.network.services", "overlaps ... 10.96.0.0/16"),
        ("  network: {services: 10.96.0.0/29}\n", "spec.network.services", "/28 or larger"),
        ("  network: {services: 11.0.0.0/8, pods: 10.0.0.0/16}\n", "spec.network.services", "/12 or smaller"),
        ("  network: {pods: 10.244.0.0/20, nodePrefix: 18}\n", "spec.network.nodePrefix", "24 or higher"),
        ("  network: {pods: 12.0.0.0/8, nodePrefix: 28}\n", "spec.network.nodePrefix", "24 or lower"),
        ("  network: {pods: 10.244.0.0/24}\n  controlPlane: {count: 3}\n", "spec.network.pods", "too small for 3"),
        ("  network: {pods: 10.244.0.0}\n", "spec.network.pods", "10.244.0.0/16"),
        ("  controlPlane: {count: 1, nodes: [a]}\n", "spec.controlPlane", "count and nodes"),
        ("  controlPlane: {nodes: [a], spread: zone}\n", "spec.controlPlane", "match and spread"),
        ("  controlPlane: {nodes: [a, b]}\n", "spec.controlPlane.nodes", "1, 3 or 5"),
        ("  controlPlane: {nodes: [a, b, c, b]}\n", "spec.controlPlane.nodes", "b is listed more than once"),
        ("  workers: {match: {room: “12”}}\n", "spec.workers.match.room", "room=“12”"),
        ("  controlPlane: {match: {disk: a b}}\n", "spec.controlPlane.match.disk", "disk=a b"),
        ("  controlPlane: {spread: a=b}\n", "spec.controlPlane.spread", "a=b"),
        ("  endpoint: https://api.example.com\n", "spec.endpoint", "api.example.com:6443"),
        ("  endpoint: api.example.com:99999\n", "spec.endpoint", "HOST:PORT"),
        ("  endpoint: 192.0.2.300:6443\n", "spec.endpoint", "192.0.2.300:6443 ... HOST:PORT"),
        ("  dns: {zones: {a.b: zones/missing}}\n", "spec.dns.zones.a.b", "zones/missing ... not found"),
        ("  dns: {zones: {x.cluster.local: zones/example.internal.zone}}\n",
         "spec.dns.zones.x.cluster.local", "cluster domain"),
        ("  dns: {forward: [dns.google]}\n", "spec.dns.forward.0", "not a valid DNS server"),
        ("  dns: {forward: ['1.1.1.1:dns']}\n", "spec.dns.forward.0", "not a valid DNS server"),
        ("  dns: {forward: ['9.9.9.9%dns.quad9.net']}\n", "spec.dns.forward.0", "not a valid DNS server"),
        ("  dns: {forward: ['9.9.9.9/24']}\n", "spec.dns.forward.0", "not a valid DNS server"),
        ("  controlPlane: {address: 10.96.0.9}\n", "spec.controlPlane.address", "is in spec.network.services"),
        ("  controlPlane: {address: 10.244.1.9}\n", "spec.controlPlane.address", "is in spec.network.pods"),
        ("  controlPlane: {address: 100}\n", "spec.controlPlane.address", "reserved"),
        ("  controlPlane: {address: api.example.com}\n", "spec.controlPlane.address", "10.0.0.100"),
        ("  dns: {forward: [10.96.0.10]}\n", "spec.dns.forward.0", "loop"),
        ("  dns: {forward: []}\n", "spec.dns.forward", "[/etc/resolv.conf]"),
        ("  components: {kubelt: {}}\n", "spec.components.kubelt", "kubelet?"),
        ("  components: {etcd: {args: {data-dir: /x}}}\n",
         "spec.components.etcd.args.data-dir", "--data-dir is managed"),
        ("  components: {etcd: {args: {--v: '1'}}}\n", "spec.components.etcd.args.--v", "Use v "),
        ("  components: {etcd: {config: {a: 1}}}\n", "spec.components.etcd.config", "Use args"),
        ("  components: {kube-proxy: {args: {v: '1'}}}\n", "spec.components.kube-proxy.args", "Use config"),
        ("  components: {coredns: {args: {v: '1'}}}\n", "spec.components.coredns.args", "Remove args"),
        ("  components: {kubelet: {config: {clusterDNS: []}}}\n",
         "spec.components.kubelet.config.clusterDNS", "managed"),
    ],
)  # fmt: skip
def test_conflicting_fields_are_reported(lines: str, where: str, what: str) -> None:
    problems = list_problems(SPEC_HEADER + lines)
    line = 7 if lines.count("\n") == 2 and "controlPlane" in where else 6
    prefix = f"cluster.yaml:{line} {where}: "
    (
        assert_mentions(
            "\n".join(problem.removeprefix(prefix) for problem in problems if problem.startswith(prefix)), what
        ),
        (problems),
    )


@pytest.mark.parametrize(
    "resolver",
    ["192.0.2.1", "192.0.2.1:5300", "dns://192.0.2.1", "tls://9.9.9.9", "tls://9.9.9.9%dns.quad9.net",
     "tls://9.9.9.9%dns.quad9.net:8853", "2620:fe::fe", "[2620:fe::fe]:53", "tls://[2620:fe::fe%dns.quad9.net]:853",
     "/run/systemd/resolve/resolv.conf"],
)  # fmt: skip
def test_coredns_resolver_formats_are_accepted(resolver: str) -> None:
    text = f'{SPEC_HEADER}  dns: {{forward: ["{resolver}"]}}\n'
    assert parse_spec(text, {}, "cluster.yaml").spec.dns.forward == (resolver,)


def test_empty_zone_file_is_rejected() -> None:
    (problem,) = list_problems(ONE_SERVER, {"zones/example.internal.zone": " \n"})
    assert "is empty" in problem


def test_an_unknown_release_lists_the_known_ones() -> None:
    (problem,) = list_problems(SPEC_HEADER.replace("v1.37.2", "v1.35.0"))
    assert_mentions(problem, "cluster.yaml:5 spec.kubernetes: ... v1.35.0 ... v1.37.2, v1.37.3")


@pytest.mark.parametrize("value", ["2024-13-40", "9" * 5000])
def test_unparsable_yaml_value_is_reported(value: str) -> None:
    (problem,) = list_problems(SPEC_HEADER.replace("v1.37.2", value))
    assert_mentions(problem, f"cluster.yaml:5: ... {value[:10]} ... quotes")


def test_numeric_version_is_rejected_with_example() -> None:
    (problem,) = list_problems(SPEC_HEADER.replace("v1.37.2", "1.37"))
    assert_mentions(problem, "cluster.yaml:5 spec.kubernetes: ... 1.37 ... v1.37.2")


@pytest.mark.parametrize("name", ["etcd", "fleet"])
def test_reserved_cluster_names_are_rejected(name: str) -> None:
    """CAs are stored under their owner's name, so deleting a cluster with that name would delete the fleet's CA."""
    (problem,) = list_problems(SPEC_HEADER.replace("name: lab", f"name: {name}"))
    assert "cluster.yaml:3 metadata.name" in problem


def test_all_problems_are_reported_in_line_order() -> None:
    text = """\
apiVersion: fairlead/v2
kind: Cluster
spec:
  kubernetez: v1.37.2
  controlPlane: {count: 4}
  network:
    pods: 10.96.0.0/12
  components:
    etcd: {args: {name: x}}
"""
    assert [problem.partition(": ")[0] for problem in list_problems(text)] == [
        "cluster.yaml:1 apiVersion",
        "cluster.yaml:1 metadata",
        "cluster.yaml:3 spec.kubernetes",
        "cluster.yaml:4 spec.kubernetez",
        "cluster.yaml:5 spec.controlPlane.count",
        "cluster.yaml:6 spec.network.services",
        "cluster.yaml:9 spec.components.etcd.args.name",
    ]


VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=8),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=8), inner, max_size=3),
    max_leaves=6,
)
FIELDS = ["controlPlane", "workers", "endpoint", "network", "dns", "components", "kubernetes", "other"]


@given(st.dictionaries(st.sampled_from(FIELDS), VALUES, max_size=4))
def test_arbitrary_fields_yield_spec_or_problems(declared: dict[str, object]) -> None:
    text = SPEC_HEADER.replace("  kubernetes: v1.37.2\n", "  " + yaml.safe_dump(declared, default_flow_style=True))
    text = text.replace("spec:\n  {", "spec: {")
    assert yields_spec_or_problems(text)


def yields_spec_or_problems(text: str) -> bool:
    """Return whether parsing gives a spec, or problems that name the file. Any other exception propagates."""
    try:
        return isinstance(parse_spec(text, FILES, "cluster.yaml"), ClusterSpec)
    except Invalid as error:
        return bool(error.problems) and all(problem.where.startswith("cluster.yaml") for problem in error.problems)


@given(st.text(max_size=60))
def test_arbitrary_text_yields_spec_or_problems(text: str) -> None:
    assert yields_spec_or_problems(text)
