"""Tables as Docker prints them."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fairlead.api.v1 import docker_pb2
from fairlead_cli.connection.node_selection import NodeSelector, build_selector, select_nodes
from fairlead_cli.docker import listing
from fairlead_cli.docker.command import split_arguments
from fairlead_cli.docker.commands import images, ps
from fairlead_cli.docker.filters import parse_filters
from fairlead_cli.docker.formatting.json_indent import indent_json
from fairlead_cli.docker.formatting.ports import format_ports
from fairlead_cli.docker.formatting.references import DisplayReference, split_reference
from fairlead_cli.docker.formatting.tabwriter import align_columns
from fairlead_wire.errors import Invalid, Missing

NOW = 1_767_225_600.0
ID = "57b15d62ea132046c944f5e41dd2b26d04d5569dae72387b7ea5735e958afdd4"


def make_port(private: int, public: int = 0, ip: str = "", protocol: str = "tcp") -> docker_pb2.DockerPort:
    return docker_pb2.DockerPort(ip=ip, public_port=public, private_port=private, protocol=protocol)


def make_container(**overrides: Any) -> docker_pb2.DockerContainer:
    return docker_pb2.DockerContainer(
        **{
            "id": ID,
            "names": ["lab-registry"],
            "image": "docker.io/library/registry:3.1.2",
            "image_id": "sha256:abc",
            "command": "registry serve /etc/distribution/config.yml",
            "created": int(NOW) - 300,
            "state": "running",
            "status": "Up 5 minutes",
            "ports": [make_port(5000, 32768, "127.0.0.1")],
            "local_volumes": 1,
            "platform": "linux/amd64",
            "addresses": ["a/192.0.2.5", "b/2001:db8::5"],
            "mounts": ["lab-registry-data-of-a-long-name", "/srv/data"],
            "labels": {"b": "2", "a": "1"},
            **overrides,
        }
    )


def render_rows(template: str, rows: listing.Rows, columns: str = ps.COLUMNS, multiple_nodes: bool = False) -> str:
    return listing.RowPrinter(listing.build_layout(template, columns, ps.HEADERS, multiple_nodes)).add(rows)


def test_container_table_matches_docker() -> None:
    assert render_rows("", [ps.build_container_row(make_container(), "n", NOW, False)]) == (
        "CONTAINER ID   IMAGE            COMMAND                  CREATED         STATUS         PORTS                "
        "       NAMES\n"
        '57b15d62ea13   registry:3.1.2   "registry serve /etc…"   5 minutes ago   Up 5 minutes   127.0.0.1:32768->5000'
        "/tcp   lab-registry\n"
    )
    assert render_rows("table", []) == "CONTAINER ID   IMAGE     COMMAND   CREATED   STATUS    PORTS     NAMES\n"


@pytest.mark.parametrize(
    ("form", "text"),
    [
        ("{{.ID}} {{.Names}}", "57b15d62ea13 lab-registry\n"),
        ("table {{.Names}}\\t{{.State}}", "NAMES          STATE\nlab-registry   running\n"),
        ('table {{.Names}} in {{.Label "x.a"}}', "NAMES in a\nlab-registry in \n"),
        ("table {{upper .Names}}", "NAMES\nLAB-REGISTRY\n"),
        ('{{.Labels}} {{.Label "a"}} {{.Mounts}} {{.LocalVolumes}}', "a=1,b=2 1 lab-registry-d…,/srv/data 1\n"),
        ("{{json .Ports}}", '"127.0.0.1:32768->5000/tcp"\n'),
        ("{{.Size}} {{.Fairlead}}", "0B \n"),
        ("{{.Platform}} {{.IPAddresses}}", "linux/amd64 [a/192.0.2.5 b/2001:db8::5]\n"),
        ("{{range .IPAddresses}}{{.Network}}={{.IP}} {{end}}", "a=192.0.2.5 b=2001:db8::5 \n"),
    ],
)
def test_container_format_templates_are_rendered(form: str, text: str) -> None:
    assert render_rows(form, [ps.build_container_row(make_container(), "n", NOW, False)]) == text


def test_local_volumes_are_inferred_for_older_agent() -> None:
    """An older agent does not report which mounts are local volumes."""
    container = make_container(local_volumes=None, mounts=["data", "far", "/srv"])
    assert render_rows("{{.LocalVolumes}}", [ps.build_container_row(container, "n", NOW, False)]) == "2\n"


def test_container_json_is_escaped_like_docker() -> None:
    text = render_rows("json", [ps.build_container_row(make_container(), "n", NOW, False)])
    assert '"Ports":"127.0.0.1:32768-\\u003e5000/tcp"' in text
    assert text.startswith('{"Command":"\\"registry serve /etc…\\""')


@pytest.mark.parametrize(
    ("image", "short"),
    [
        ("", "<no image>"),
        ("sha256:abc", "abc"),
        ("someone/shop@sha256:0123", "someone/shop"),
        ("shop:1@sha256:0123", "shop:1"),
        ("registry.example:5000/shop", "registry.example:5000/shop"),
    ],
)
def test_container_image_names_are_shortened(image: str, short: str) -> None:
    assert ps.build_container_row(make_container(image=image), "n", NOW, False)["Image"] == short


@pytest.mark.parametrize(
    ("ports", "text"),
    [
        ([], ""),
        ([make_port(80), make_port(443)], "80/tcp, 443/tcp"),
        (
            [make_port(443, 443, "0.0.0.0"), make_port(80, 8080, "0.0.0.0")],
            "0.0.0.0:443->443/tcp, 0.0.0.0:8080->80/tcp",
        ),
        ([make_port(n, n, "0.0.0.0") for n in (8002, 8000, 8001)], "0.0.0.0:8000-8002->8000-8002/tcp"),
        ([make_port(80, 80, "::"), make_port(80, 80, "0.0.0.0")], "0.0.0.0:80->80/tcp, [::]:80->80/tcp"),
        ([make_port(53), make_port(54), make_port(53, protocol="udp"), make_port(60)], "53-54/tcp, 53/udp, 60/tcp"),
    ],
)
def test_ports_are_formatted_like_docker(ports: list[docker_pb2.DockerPort], text: str) -> None:
    formatted = format_ports(ports)
    assert sorted(formatted.split(", ")) == sorted(text.split(", "))


def list_row_names(image: docker_pb2.DockerImage, digests: bool = False) -> list[tuple[str, str, str]]:
    rows = images.build_image_rows(image, "n", NOW, False, digests)
    return [(row["Repository"], row["Tag"], row["Digest"]) for row in rows]


def test_an_image_has_a_row_for_each_name() -> None:
    shop_digest, other_digest = f"shop@sha256:{'1' * 64}", f"other@sha256:{'2' * 64}"
    image = docker_pb2.DockerImage(
        id=f"sha256:{ID}",
        tags=["docker.io/library/shop:1", "shop:2"],
        digests=[shop_digest, other_digest],
        created=int(NOW),
    )
    assert list_row_names(image) == [("shop", "1", "<none>"), ("shop", "2", "<none>"), ("other", "<none>", "<none>")]
    assert list_row_names(image, digests=True) == [
        ("shop", "1", shop_digest.partition("@")[2]),
        ("shop", "2", shop_digest.partition("@")[2]),
        ("other", "<none>", other_digest.partition("@")[2]),
    ]
    dangling = docker_pb2.DockerImage(id=f"sha256:{ID}", tags=["<none>:<none>"], digests=["<none>@<none>"])
    assert list_row_names(dangling) == list_row_names(docker_pb2.DockerImage(id=ID)) == [("<none>", "<none>", "<none>")]


def test_streamed_rows_stay_aligned() -> None:
    printer = listing.RowPrinter(listing.build_layout("table {{.ID}}\\t{{.Names}}", "", ps.HEADERS, True))
    assert printer.add([ps.build_container_row(make_container(), "one", NOW, False)]) == (
        "NODE      CONTAINER ID   NAMES\none       57b15d62ea13   lab-registry\n"
    )
    assert (
        printer.add([ps.build_container_row(make_container(names=["x"]), "two", NOW, False)])
        == "two       57b15d62ea13   x\n"
    )


@pytest.mark.parametrize(
    ("text", "columns"),
    [
        ("a\tb", "a         b"),
        ("a\tb\nlonger-than-ten\tc", "a                 b\nlonger-than-ten   c"),
        ("a\t\nb\t", "a         \nb         "),
        ("long long long\tx\nbreak\na\tx", "long long long   x\nbreak\na         x"),
        ("é…\tx", "é…        x"),
    ],
)
def test_tabs_are_aligned_into_columns(text: str, columns: str) -> None:
    assert align_columns(text) == columns


@given(st.text(alphabet="ab\t\n"))
def test_aligning_changes_nothing_but_tabs(text: str) -> None:
    assert align_columns(text).replace(" ", "") == text.replace("\t", "")


@pytest.mark.parametrize(
    ("text", "reference"),
    [
        ("nginx", DisplayReference("nginx")),
        ("docker.io/library/nginx:1", DisplayReference("nginx", "1")),
        ("docker.io/someone/shop:1@sha256:0", DisplayReference("someone/shop", "1", "sha256:0")),
        ("localhost:5000/shop", DisplayReference("localhost:5000/shop")),
    ],
)
def test_image_references_are_parsed(text: str, reference: DisplayReference) -> None:
    assert split_reference(text) == reference


def test_filters_are_parsed_and_grouped() -> None:
    assert parse_filters(["status=a", "label=x=y", " Status = b"]) == [
        docker_pb2.DockerFilter(key="status", values=["a", "b"]),
        docker_pb2.DockerFilter(key="label", values=["x=y"]),
    ]
    with pytest.raises(Invalid, match="KEY=VALUE"):
        parse_filters(["status"])


def test_boolean_flags_accept_docker_syntax() -> None:
    flags = {"--human": "--no-human", "-H": "--no-human", "--all": ""}
    arguments = ["-H=false", "--all=true", "--all=0", "--human", "--tail=1", "--", "--all=false"]
    assert split_arguments(arguments, flags) == (["--no-human", "--all", "--human", "--tail=1"], ["--all=false"])


def test_json_is_indented_without_changing_values() -> None:
    text = r'{"a":[],"b":{},"c":[1.0,{"d":"x, {y}\\\""}],"e":"\u001b"}'
    assert indent_json(text) == (
        '{\n    "a": [],\n    "b": {},\n    "c": [\n        1.0,\n        {\n            "d": "x, {y}\\\\\\""\n'
        '        }\n    ],\n    "e": "\\u001b"\n}'
    )


class FakeNode:
    def __init__(self, name: str) -> None:
        self.name = f"nodes/{name}"


def test_node_selection_is_resolved_and_validated() -> None:
    fleet: Any = [FakeNode("b"), FakeNode("a")]
    assert select_nodes(NodeSelector(all=True), fleet) == ("a", "b")
    assert select_nodes(NodeSelector(names=("b", "a")), fleet) == ("b", "a")
    assert select_nodes(NodeSelector(), fleet[:1]) == ("b",)
    assert select_nodes(NodeSelector(cluster="lab"), fleet) == ("a", "b")
    assert build_selector(["a", "b", "a"], "", False).names == ("a", "b")
    with pytest.raises(Missing, match="'x'"):
        select_nodes(NodeSelector(names=("a", "x")), fleet)
    with pytest.raises(Missing, match="lab has no nodes"):
        select_nodes(NodeSelector(cluster="lab"), [])
    with pytest.raises(Invalid, match="2 nodes"):
        select_nodes(NodeSelector(), fleet)
    with pytest.raises(Invalid, match=r"--node.*--cluster"):
        build_selector(["a"], "lab", False)
