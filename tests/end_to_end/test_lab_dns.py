"""The custom DNS zone of the lab's spec, and CoreDNS's validation of zone files."""

from __future__ import annotations

import shutil
import socket
import tarfile
from base64 import b64encode
from collections.abc import Mapping
from io import BytesIO
from pathlib import Path

from fairlead_agent.pod_network.dns import encode_query
from fairlead_cli.system.shipped_files import SPEC
from fairlead_controller.plan.validation.zone_text import normalize_zone_text
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.planner.zones import INVALID_ZONES, MISLEADING_ZONES, VALID_ZONES


def resolve_in_pod(lab: LabCluster, pod: str, name: str) -> set[str]:
    """Return the IPv4 addresses that a name resolves to in a pod."""
    output = lab.kubectl("exec", pod, "--", "getent", "ahostsv4", name)
    return {line.split()[0] for line in output.splitlines()}


def test_pod_resolves_names_from_the_zone_file(lab: LabCluster, pod: str) -> None:
    assert resolve_in_pod(lab, pod, "www.example.internal") == {"192.0.2.80"}


def list_nodes_that_resolve(lab: LabCluster, name: str, address: str) -> set[str]:
    """Query the CoreDNS of each node once, and return the names of the nodes that respond with this address."""
    nodes = set()
    for node in lab.get("nodes")["items"]:
        host = next(item["address"] for item in node["status"]["addresses"] if item["type"] == "InternalIP")
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
            client.settimeout(5)
            client.sendto(encode_query(1, name), (host, 53))
            if socket.inet_aton(address) in client.recv(4096):
                nodes.add(node["metadata"]["name"])
    return nodes


def test_every_node_serves_new_records_when_apply_returns(lab: LabCluster, tmp_path: Path) -> None:
    shutil.copytree(SPEC.parent / "zones", tmp_path / "zones")
    spec = shutil.copy(lab.spec_file, tmp_path)
    with (tmp_path / "zones" / "example.internal.zone").open("a") as zone:
        zone.writelines(f"host-{number} IN A 192.0.2.99\n" for number in range(5000))
    starts = lab.all_runs()
    try:
        lab.run("apply", "-f", str(spec))
        assert list_nodes_that_resolve(lab, "host-4999.example.internal.", "192.0.2.99") == set(lab.nodes)
    finally:
        lab.run("apply", "-f", str(lab.spec_file))
    assert not list_nodes_that_resolve(lab, "host-4999.example.internal.", "192.0.2.99")
    assert lab.all_runs() == starts


CHECK_ZONES_SCRIPT = """\
set -e
cd "$(mktemp -d)"
trap 'rm -r "$PWD"' EXIT
docker cp --follow-link {container}:/coredns .
echo {files} | base64 -d | tar xz
for corefile in refused-*.conf; do
    timeout 20 ./coredns -conf $corefile >log 2>&1 && code=0 || code=$?
    [ $code = 1 ] || echo $corefile ended with $code
done
timeout 5 ./coredns -conf taken.conf >log 2>&1 || true
grep -q ^CoreDNS- log || cat log
"""
"""Prints only unexpected results.

CoreDNS exits with 1 on an invalid zone, and logs its version once it serves all zones.
"""


def test_coredns_and_spec_validation_accept_the_same_zone_files(lab: LabCluster) -> None:
    files = {f"refused-{number}": text for number, (text, _) in enumerate(INVALID_ZONES)}
    files |= {
        f"taken-{number}": text for number, text in enumerate([*VALID_ZONES, *(text for text, _ in MISLEADING_ZONES)])
    }
    blocks = {name: _build_server_block(name, 15300 + number) for number, name in enumerate(files)}
    files = {name: normalize_zone_text(text) for name, text in files.items()}
    files |= {f"{name}.conf": block for name, block in blocks.items() if name.startswith("refused")}
    files["taken.conf"] = "".join(block for name, block in blocks.items() if name.startswith("taken"))
    container = lab.component("coredns")["Id"]
    assert not lab.shell(lab.node, CHECK_ZONES_SCRIPT.format(container=container, files=_encode_archive(files)))


def _build_server_block(file: str, port: int) -> str:
    return f"example.internal:{port} {{\n    bind 127.0.0.1\n    file {file}\n}}\n"


def _encode_archive(files: Mapping[str, str]) -> str:
    """Return the files as a base64-encoded tar archive."""
    buffer = BytesIO()
    with tarfile.open(fileobj=buffer, mode="w:gz") as archive:
        for name, text in files.items():
            content = text.encode()
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            archive.addfile(entry, BytesIO(content))
    return b64encode(buffer.getvalue()).decode()
