"""Every command that reads a spec gives the same result for each spelling that the controller accepts."""

import asyncio
import json
import re
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import Mock

import yaml
from hypothesis import given, settings
from hypothesis import strategies as st
from pydantic.alias_generators import to_snake

from fairlead.api.v1 import clusters_pb2, nodes_pb2
from fairlead.client.source import read_source
from fairlead_cli.connection.lookup import get_config
from fairlead_cli.framework.free_nodes import _advise
from fairlead_cli.install.connections import Topology, list_open_ports
from fairlead_cli.install.https import enable_https
from fairlead_cli.install.removal import list_volume_directories
from fairlead_cli.install.spec import read_name_and_kubernetes_release
from fairlead_cli.install.takeover.next_steps import list_repair_steps
from fairlead_cli.kubeconfigs.routes import list_other_addresses
from fairlead_controller.offline.disk import compute_reserve_bytes
from fairlead_controller.offline.images import list_spec_images
from fairlead_controller.offline.specs import parse_spec_text
from fairlead_controller.offline.validation import validate_cluster
from fairlead_controller.plan.catalog import DEFAULT_VERSION

FILES = {"example.zone": "@ 60 IN SOA ns admin 1 60 60 60 60\n@ 60 IN NS ns\nns 60 IN A 192.0.2.1\n"}
NODES = [
    nodes_pb2.Node(name=f"nodes/web-{number}", cluster="clusters/main", role="control-plane", state=state)
    for number, state in enumerate([0, nodes_pb2.NODE_STATE_REACHABLE, nodes_pb2.NODE_STATE_REACHABLE], 1)
]


def build_document(choose):
    """Return one spec. `choose` picks one of several equivalent forms."""

    def key(name):
        return choose(name, to_snake(name))

    def switch(is_on):
        return choose(is_on, {"enabled": is_on}, {"enabled": str(is_on).lower()})

    control_plane = {
        "nodes": ["web-1", "web-2", "web-3"],
        "address": "192.0.2.10",
        choose("extraSANs", "extra_sans"): ["api.example.com"],
    }
    network = {
        "pods": choose("10.50.0.0/16", ["10.50.0.0/16"]),
        key("nodePrefix"): choose(25, "25"),
        key("trustedNetworks"): ["192.0.2.0/24"],
        "firewall": {key("nodePorts"): ["192.0.2.0/24"]},
    }
    addons = {
        key("localStorage"): {"path": "/srv/volumes"},
        key("metricsServer"): switch(False),
        "ingress": {key("hostPorts"): True, "enabled": choose(False, "no", 0)},
    }
    spec = {
        "kubernetes": DEFAULT_VERSION,
        key("controlPlane"): control_plane,
        "workers": {"match": {"zone": "a"}},
        "network": network,
        "dns": {"zones": {"example.com": "example.zone"}},
        "addons": addons,
        "backups": {"volumes": switch(False)},
        "components": {"kubelet": {"config": {"evictionHard": {"nodefs.available": "20%"}}}},
    }
    return {key("apiVersion"): "fairlead/v1", "kind": "Cluster", "metadata": {"name": "main"}, "spec": spec}


def write_spec(choose):
    document = build_document(choose)
    block = yaml.safe_dump(document, sort_keys=choose(False, True))
    text = choose(
        block,
        f"---\n# A comment.\n{block}...\n",
        json.dumps(document, indent=2),
        yaml.safe_dump(document, default_flow_style=True),
    )
    space = choose(" ", "\u00a0", "\u2003", " \u200b")
    text = re.sub("(?m)^ +", lambda indent: space * len(indent[0]), text).replace("\n", choose("\n", "\r\n"))
    return text.encode(choose("utf-8", "utf-8-sig", "utf-16"))


def connect(spec_yaml, is_current):
    """Return a client of a controller that stores the text. Controllers before 0.5.0 return only that text."""
    effective = parse_spec_text(spec_yaml).model_dump_json(by_alias=True) if is_current else ""
    cluster = clusters_pb2.Cluster(name="clusters/main", spec_yaml=spec_yaml)

    async def call(method, request):
        return clusters_pb2.GetClusterResponse(cluster=cluster, effective_spec_json=effective)

    async def list_pages(*_):
        return NODES

    return Mock(call=call, pages=list_pages, context=Mock(endpoint="192.0.2.1:7071"))


def run_readers(choose):
    with TemporaryDirectory() as directory:
        path = Path(directory, "cluster.yaml")
        path.write_bytes(write_spec(choose))
        for name, text in FILES.items():
            Path(directory, name).write_text(text)
        source = read_source(path)
        identity = read_name_and_kubernetes_release(path, "", "")
    client = connect(source.spec_yaml, is_current=choose(True, False))
    config = asyncio.run(get_config(client, "main"))
    return {
        "apply": dict(source.files),
        "cluster validate": validate_cluster(clusters_pb2.ValidateClusterRequest(source=source)).effective_yaml,
        "plan": _advise(nodes_pb2.Node(wanted_cluster="main"), "main", config, "fairlead"),
        "kubeconfig": asyncio.run(list_other_addresses(client, "main", [])),
        "install": (identity, list_spec_images(config)),
        "install --acme": parse_spec_text(enable_https(source.spec_yaml, "ops@example.co.uk")),
        "install --upgrade": compute_reserve_bytes(config, "", 1000 << 30, True),
        "node add": list_open_ports(Topology("192.0.2.1", config), is_control_plane=True),
        "controller restore": list_repair_steps(clusters_pb2.Cluster(name="clusters/main"), config, NODES),
        "uninstall": list_volume_directories(config),
    }


@cache
def read_usual_spelling():
    return run_readers(lambda *forms: forms[0])


def test_usual_spelling_is_understood():
    results = read_usual_spelling()
    assert results["apply"] == FILES
    assert "api.example.com:6443" in results["kubeconfig"]
    assert "keepalived" in results["install"][1]
    assert results["uninstall"] == ["/srv/volumes"]
    assert results["install --acme"].spec.addons.ingress.enabled


@settings(max_examples=40, deadline=None)
@given(st.data())
def test_all_spellings_give_the_same_results(data):
    assert run_readers(lambda *forms: data.draw(st.sampled_from(forms))) == read_usual_spelling()
