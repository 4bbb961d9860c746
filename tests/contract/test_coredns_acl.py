"""Which clients the real CoreDNS serves with a node's generated configuration, in a private network namespace."""

import re
import subprocess
from dataclasses import replace

import dns.exception
import dns.message
import dns.query
import pytest

from fairlead_cli.builder.builder import ImageBuilder
from fairlead_controller.plan.desired.components.coredns import COREFILE
from fairlead_testing.network_namespace import create_namespace
from fairlead_testing.planner.world import FILES, World, build_cluster, build_node

pytestmark = [pytest.mark.engine, pytest.mark.root, pytest.mark.timeout(900)]

NODE, SECOND_ADDRESS, OUTSIDER = "192.0.2.11", "192.0.2.12", "192.0.2.99"
TRUSTED = (NODE, SECOND_ADDRESS, "198.18.0.5", "192.168.7.7", "100.64.0.7")
SERVICE = "web.default.svc.cluster.local."


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    """A namespace with CoreDNS and all clients' addresses. A static record replaces the Kubernetes plugin."""
    root = tmp_path_factory.mktemp("coredns")
    zones = {path: f"{text}alias 60 IN CNAME {SERVICE}\n" for path, text in FILES.items()}
    cluster = replace(build_cluster(network={"pods": "198.18.0.0/16"}), files=zones)
    world = World((build_node(address=NODE, addresses=(NODE, SECOND_ADDRESS)),), cluster)
    world.run()
    for file in world.assignments["id-lab-1"].files:
        text = re.sub(r"kubernetes cluster[^}]*", f"hosts /dev/null {{\n10.96.0.7 {SERVICE}\n", file.content.decode())
        path = root / file.path.lstrip("/")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text.replace(" /etc/", f" {root}/etc/"))
    with create_namespace() as namespace:
        for address in (*TRUSTED, OUTSIDER):
            namespace.run("ip", "address", "add", address, "dev", "lo")
        command = (*namespace.prefix, ImageBuilder().build_binary("coredns"), "-conf", f"{root}{COREFILE}")
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
            try:
                assert any(line.startswith("CoreDNS-") for line in process.stdout)
                yield namespace
            finally:
                process.kill()


def resolve(server, source, name, send=dns.query.udp, seconds=20):
    response = server.call(lambda: send(dns.message.make_query(name, "A"), NODE, seconds, source=source))
    return [str(record) for records in response.answer for record in records]


@pytest.mark.parametrize("source", TRUSTED)
def test_pods_the_node_and_private_networks_get_answers(server, source):
    assert resolve(server, source, SERVICE) == ["10.96.0.7"]


@pytest.mark.parametrize("send", [dns.query.udp, dns.query.tcp])
def test_public_client_gets_no_response_even_from_the_cache(server, send):
    assert resolve(server, NODE, SERVICE, send)
    with pytest.raises((dns.exception.Timeout, EOFError)):
        resolve(server, OUTSIDER, SERVICE, send, seconds=1)


def test_public_client_resolves_the_users_zones_and_nothing_behind_them(server):
    assert resolve(server, OUTSIDER, "www.example.internal.") == ["10.9.8.7"]
    assert resolve(server, OUTSIDER, "alias.example.internal.") == [SERVICE]
