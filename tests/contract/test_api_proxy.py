"""Which connections the real HAProxy closes with a node's generated configuration, in a private network namespace."""

import ssl
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from functools import partial
from http.client import HTTPException, HTTPSConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.lab.host import docker
from fairlead_controller.plan import paths, ports
from fairlead_controller.plan.catalog import API_PROXY
from fairlead_testing.agent.http_server import DirectoryCa
from fairlead_testing.lab.workloads import eventually
from fairlead_testing.network_namespace import Namespace, create_namespace
from fairlead_testing.planner.world import World, build_cluster, build_node

pytestmark = [pytest.mark.engine, pytest.mark.root, pytest.mark.timeout(900)]

NODES = tuple(build_node(number) for number in (1, 2, 3))
WAIT_SECONDS = 30


class ApiServer(ThreadingHTTPServer):
    """Responds with its name. While it is not ready, only its health check fails."""

    def __init__(self, node, authority):
        super().__init__((node.address, ports.APISERVER), Handler)
        self.name = node.name
        self.is_ready = True
        self.failed_checks = 0
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        certificate = authority.issue_leaf(node.name)
        context.load_cert_chain(certificate, certificate.with_suffix(".key"))
        self.socket = context.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        has_failed = self.path == "/readyz" and not self.server.is_ready
        self.server.failed_checks += has_failed
        self.send_response(500 if has_failed else 200)
        self.send_header("Content-Length", str(len(self.server.name)))
        self.end_headers()
        self.wfile.write(self.server.name.encode())

    def log_message(self, *_):
        pass

    def handle(self):
        with suppress(OSError):  # HAProxy resets the connection of a health check.
            super().handle()


@dataclass
class Proxy:
    """The API servers and one open connection to each of them, by name."""

    namespace: Namespace
    context: ssl.SSLContext
    servers: dict[str, ApiServer]
    stack: ExitStack
    connections: dict[str, HTTPSConnection] = field(default_factory=dict)

    def connect(self):
        connection = HTTPSConnection(ports.LOCALHOST, ports.API_PROXY, timeout=WAIT_SECONDS / 2, context=self.context)
        connection.auto_open = False
        self.stack.callback(connection.close)
        self.namespace.call(connection.connect)
        return connection

    def add_connection(self):
        """Open another connection, and return whether each server has one."""
        with suppress(OSError):
            connection = self.connect()
            self.connections[ask_name(connection)] = connection
        return self.connections.keys() >= self.servers.keys()


@pytest.fixture
def proxy(tmp_path):
    world = World(NODES, build_cluster(controlPlane={"count": 3}))
    world.run()
    assignment = world.assignments["id-lab-1"]
    for file in assignment.files:
        path = tmp_path / file.path.lstrip("/")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(file.content)
    authority = DirectoryCa(tmp_path / paths.CA_DIRECTORY.lstrip("/"))
    task = assignment.find_task(API_PROXY)
    image = ImageBuilder().load([API_PROXY])[API_PROXY].images[0]
    with ExitStack() as stack:
        mounts = [f"--volume={tmp_path}{mount.source}:{mount.target}:ro" for mount in task.mounts]
        container = docker.run("run", "--detach", "--network=none", *mounts, image, *task.args).strip()
        stack.callback(docker.run, "rm", "--force", container)
        pid = docker.run("inspect", "--format={{.State.Pid}}", container).strip()
        namespace = stack.enter_context(create_namespace(pid))
        servers = {}
        for node in NODES:
            namespace.run("ip", "address", "add", node.address, "dev", "lo")
            servers[node.name] = stack.enter_context(namespace.call(partial(ApiServer, node, authority)))
            stack.callback(servers[node.name].shutdown)
        running = Proxy(namespace, ssl.create_default_context(cafile=authority.path), servers, stack)
        eventually(running.add_connection, "each server has a connection", WAIT_SECONDS)
        yield running


def ask_name(connection):
    """Return the name of the server, or None if the connection is closed."""

    def ask():
        connection.request("GET", "/name")
        return connection.getresponse().read().decode()

    # OpenSSL keeps the error of a closed connection in its thread, and would report it for the other connections too.
    with ThreadPoolExecutor(1) as thread, suppress(OSError, HTTPException):
        return thread.submit(ask).result()


def test_clients_leave_a_server_that_stays_unready(proxy):
    proxy.servers["lab-2"].is_ready = False
    eventually(lambda: not ask_name(proxy.connections["lab-2"]), "the connection is closed", WAIT_SECONDS)
    assert [ask_name(proxy.connections[name]) for name in ("lab-1", "lab-3")] == ["lab-1", "lab-3"]
    assert ask_name(proxy.connect()) in ("lab-1", "lab-3")


def fail_all_checks(proxy):
    for server in proxy.servers.values():
        server.is_ready = False
    checks = 12  # two per second
    eventually(lambda: all(item.failed_checks > checks for item in proxy.servers.values()), "checks fail", WAIT_SECONDS)


def test_clients_stay_while_no_server_is_ready(proxy):
    fail_all_checks(proxy)
    assert [ask_name(proxy.connections[name]) for name in proxy.servers] == list(proxy.servers)


def test_clients_that_connected_during_an_outage_also_leave_an_unready_server(proxy):
    fail_all_checks(proxy)
    proxy.connections.clear()
    eventually(proxy.add_connection, "each server has a new connection", WAIT_SECONDS)
    proxy.servers["lab-1"].is_ready = True
    eventually(lambda: not ask_name(proxy.connections["lab-2"]), "the connection is closed", WAIT_SECONDS)
    assert ask_name(proxy.connections["lab-1"]) == "lab-1"


def test_new_connections_to_a_lost_server_go_to_another(proxy):
    chain = f"chain input {{ type filter hook input priority 0; ip daddr {NODES[1].address} drop; }}"
    proxy.namespace.run("nft", "-f", "-", stdin=f"table ip loss {{ {chain}; }}")
    with ThreadPoolExecutor(9) as pool:
        names = set(pool.map(lambda _: ask_name(proxy.connect()), range(9)))
    assert names == {"lab-1", "lab-3"}
