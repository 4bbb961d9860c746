"""Counts the requests that a site loses during failures and changes.

The site is a plain Deployment of nginx, without `preStop`. For the power loss, kubeadm runs the same Traefik twice:
with Fairlead's failover settings on port 80, and with its defaults on port 81. The server that loses power has one of
two replicas, and is neither the first server nor the API endpoint.

One more visitor follows the site's records in Knot DNS. Fairlead manages them, and nothing does for kubeadm. The server
that is isolated has the Lease for DNS failover, which is the slowest case.
"""

from __future__ import annotations

import http.client
import json
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from functools import partial
from itertools import cycle
from typing import NamedTuple

import yaml

from benchmarks import single_server
from benchmarks.kubeadm.kubeadm_cluster import install_kubeadm
from benchmarks.support.measurement import Measurement, format_value
from fairlead_cli.lab import network
from fairlead_cli.lab.names import Lab
from fairlead_controller.model.spec_sections.addons import Ingress
from fairlead_controller.plan import catalog
from fairlead_controller.plan.desired.addons import traefik_config
from fairlead_testing.knot import Knot, run_knot
from fairlead_testing.lab.lost_server import install_three_servers
from fairlead_testing.lab.minor_upgrade import NEW
from fairlead_testing.lab.network_partition import isolate_nodes
from fairlead_testing.lab.systemd_servers import cut_power, get_server_address
from fairlead_testing.lab.workloads import build_ingress, build_object, build_service, eventually
from fairlead_testing.lab.workstation import Workstation
from fairlead_testing.planner.world import build_cluster
from fairlead_testing.resolver import Resolver
from fairlead_testing.soak.failover import TTL_SECONDS, ZONE, set_dns_failover

LAB = Lab("bench-uptime", 3)
LOST_NODE = LAB.nodes[2]
TIMEOUT_SECONDS = 8
OBSERVATION_SECONDS = 100
"""Longer than kubeadm needs to notice the loss of the controller manager's leader."""
DNS_OBSERVATION_SECONDS = 160
DNS_NAME = f"site.{ZONE}"
HTTP_PORT, PLAIN_PORT, NODE_PORT = 80, 81, 30080
_FAILOVER_FLAGS = ("dialtimeout", "web.http.middlewares", "providersthrottleduration")
Kubectl = Callable[[str], object]
Apply = Callable[[Sequence[dict]], object]


class Request(NamedTuple):
    """A request to a server. `error` is empty if it succeeded."""

    started: float
    node: str
    error: str


class DnsFailover(NamedTuple):
    """The seconds from the loss of a server until its address left DNS, and until the last error."""

    removal_seconds: float
    error_seconds: float


class PowerLoss(NamedTuple):
    """One cluster's results. `sites` has the requests by ingress port. Times are seconds after the loss."""

    sites: dict[int, list[Request]]
    service_seconds: float
    single_seconds: float
    idle_mebibytes: float
    dns: DnsFailover


def measure() -> Iterator[Measurement]:
    with install_three_servers(LAB.name) as cluster, _serve_records() as knot:
        user = cluster.user

        def kubectl(arguments: str) -> None:
            user.run(f"kubectl {arguments}")

        def apply(objects: Sequence[dict]) -> None:
            (user.home / "objects.yaml").write_text(yaml.safe_dump_all(objects))
            kubectl("apply -f objects.yaml")

        _open_node_ports(user)
        _deploy_sites(kubectl, apply)
        memory = _measure_idle_memory()
        yield _enable_dns_failover(user, knot)
        yield from _measure_changes(user, knot)
        isolation = _isolate_keeper(user, knot)
        _place_replicas(kubectl)
        _wait_for_records(knot)
        fairlead = _cut_power_under_load([HTTP_PORT], memory, knot)
    print(f"   power loss: {fairlead.dns}, isolation: {isolation}", flush=True)
    kubeadm = _measure_kubeadm()
    yield from _compare_power_losses(fairlead, kubeadm)
    yield from _compare_dns_failovers(fairlead.dns, isolation, kubeadm.dns)


def _compare_dns_failovers(power: DnsFailover, isolation: DnsFailover, kubeadm: DnsFailover) -> Iterator[Measurement]:
    def describe(seconds: float) -> str:
        has_ended = seconds < DNS_OBSERVATION_SECONDS - 2
        return f"{format_value(seconds)} s" if has_ended else f"over {DNS_OBSERVATION_SECONDS} s"

    rows = (("the address leaves DNS", 60), ("end of all visitors' errors", 130))
    for (title, budget), *results in zip(rows, power, isolation, kubeadm, strict=True):
        remark = "Power loss {}, isolation {}, kubeadm's power loss {}".format(*map(describe, results))
        yield Measurement(f"Power loss or isolation: {title}", "s", budget, (max(results[:2]),), remark)


def _serve_records() -> AbstractContextManager[Knot]:
    records = {DNS_NAME: [get_server_address(LAB, node) for node in LAB.nodes]}
    return run_knot(str(network.require_addresses(LAB).host), LAB.directory / "knot", ZONE, records, TTL_SECONDS)


def _wait_for_records(knot: Knot) -> None:
    eventually(lambda: len(knot.query(DNS_NAME)[0]) == len(LAB.nodes), "all servers are in DNS", 600)


def _open_node_ports(user: Workstation) -> None:
    spec = yaml.safe_load((user.home / "cluster.yaml").read_text())
    spec["spec"]["network"]["firewall"] = {"nodePorts": ["0.0.0.0/0"]}
    (user.home / "cluster.yaml").write_text(yaml.safe_dump(spec))
    user.run("fairlead apply -f cluster.yaml -y --skip-check etcd-disk")


def _enable_dns_failover(user: Workstation, knot: Knot) -> Measurement:
    """Return the largest growth of Fairlead's own processes on a server. The other programs vary by more than that."""

    def read_mebibytes(node: str) -> float:
        sizes = single_server.read_usage(node).mebibytes
        total = sum(size for name, size in sizes.items() if name.startswith(("fairlead", "python")))
        assert total, sizes
        return total

    before = {node: read_mebibytes(node) for node in LAB.nodes}
    set_dns_failover(user, knot, DNS_NAME)
    time.sleep(single_server.SETTLE_SECONDS)
    growth = max(0, *(read_mebibytes(node) - size for node, size in before.items()))
    return Measurement("Idle memory of DNS failover per node", "MiB", 5, (growth,))


def _isolate_keeper(user: Workstation, knot: Knot) -> DnsFailover:
    _wait_for_records(knot)
    keeper = user.json("fairlead dns show")["keeper"].rpartition("/")[2]
    with ExitStack() as isolation, _follow_dns(knot) as requests:
        failed_at = time.time()
        isolation.enter_context(isolate_nodes(keeper))
        removal_seconds = _time_removal(knot, keeper, failed_at)
    _wait_for_records(knot)
    user.run("kubectl wait nodes --all --for=condition=Ready --timeout=5m")
    return DnsFailover(removal_seconds, _time_last_error(requests, failed_at))


def _time_removal(knot: Knot, node: str, failed_at: float) -> float:
    """Watch the records for the whole observation, and return for how many seconds they had a server's address."""
    address = get_server_address(LAB, node)
    seconds = 0.0
    while (elapsed := time.time() - failed_at) < DNS_OBSERVATION_SECONDS:
        if address in knot.query(DNS_NAME)[0]:
            seconds = elapsed
        time.sleep(0.5)
    return seconds


def _time_last_error(requests: Sequence[Request], failed_at: float) -> float:
    return max((request.started for request in _list_failures(requests)), default=failed_at) - failed_at


def _compare_power_losses(fairlead: PowerLoss, kubeadm: PowerLoss) -> Iterator[Measurement]:
    everyone = (fairlead.sites[HTTP_PORT], kubeadm.sites[HTTP_PORT], kubeadm.sites[PLAIN_PORT])
    survivors = [[request for request in requests if request.node != LOST_NODE] for requests in everyone]
    names = ("Fairlead", "kubeadm with the same Traefik settings", "kubeadm with Traefik's defaults")

    def describe_counts(groups: Sequence[list[Request]]) -> str:
        counts = (f"{len(_list_failures(requests))} of {len(requests)}" for requests in groups)
        return ", ".join(f"{name} {count}" for name, count in zip(names, counts, strict=True))

    def describe_baseline(seconds: float) -> str:
        has_ended = seconds < OBSERVATION_SECONDS - 1
        return f"kubeadm {format_value(seconds)} s" if has_ended else f"kubeadm over {OBSERVATION_SECONDS} s"

    for title, budget, groups in (("all requests", 0, everyone), ("requests to the other servers", 0.5, survivors)):
        percent = 100 * len(_list_failures(groups[0])) / len(groups[0])
        yield Measurement(f"Power loss: errors among {title}", "%", budget, (percent,), describe_counts(groups))
    for title, budget, seconds, baseline in (
        ("end of the errors through a Service", 30, fairlead.service_seconds, kubeadm.service_seconds),
        ("a single replica is back", 75, fairlead.single_seconds, kubeadm.single_seconds),
    ):
        yield Measurement(f"Power loss: {title}", "s", budget, (seconds,), describe_baseline(baseline))
    remark = f"kubeadm {kubeadm.idle_mebibytes:.0f} MiB"
    yield Measurement("Memory (PSS) of the three idle servers", "MiB", 0, (fairlead.idle_mebibytes,), remark)


def _measure_idle_memory() -> float:
    time.sleep(single_server.SETTLE_SECONDS)
    return sum(single_server.read_usage(node).mebibytes.total() for node in LAB.nodes)


def _list_failures(requests: Sequence[Request]) -> list[Request]:
    return [request for request in requests if request.error]


def _measure_changes(user: Workstation, knot: Knot) -> Iterator[Measurement]:
    counts = []
    for _ in range(5):
        with _send_requests("site", LAB.nodes) as requests:
            user.run("kubectl rollout restart deployment/site")
            user.run("kubectl rollout status deployment/site")
            time.sleep(3)  # The old pods are still terminating.
        counts.append(len(_list_failures(requests)))
    yield Measurement("Rolling update: failed requests", "", 1, tuple(counts))

    spec = yaml.safe_load((user.home / "cluster.yaml").read_text())
    spec["spec"]["addons"]["ingress"]["allowLists"] = {"office": ["198.51.100.0/24"]}
    (user.home / "cluster.yaml").write_text(yaml.safe_dump(spec))
    with _send_requests("site", LAB.nodes) as requests:
        user.run("fairlead apply -f cluster.yaml -y --skip-check etcd-disk")
    failures = _list_failures(requests)
    causes = ", ".join(sorted({failure.error for failure in failures}))
    yield Measurement("Changed allow list: failed requests", "", 0, (len(failures),), causes, must_be_zero=True)

    spec["spec"]["addons"]["ingress"]["accessLog"] = True
    (user.home / "cluster.yaml").write_text(yaml.safe_dump(spec))
    for title, command in (
        ("Replaced ingress", "fairlead apply -f cluster.yaml -y --skip-check etcd-disk"),
        ("Rolling reboot", "fairlead node reboot --cluster main --yes"),
    ):
        with _follow_dns(knot) as requests:
            user.run(command)
            _wait_for_records(knot)
            time.sleep(5)  # Visitors return to the last server.
        failures = _list_failures(requests)
        causes = ", ".join(sorted({failure.error for failure in failures}))
        name = f"{title}: failed requests at all addresses"
        yield Measurement(name, "", 0, (len(failures),), causes, must_be_zero=True)


def _measure_kubeadm() -> PowerLoss:
    with install_kubeadm(LAB, [NEW]) as cluster, _serve_records() as knot:
        cluster.import_image("traefik")
        cluster.create(NEW)

        def kubectl(arguments: str, stdin: str = "") -> None:
            result = cluster.run_kubectl(arguments, stdin)
            assert result.ok, result.errors

        def apply(objects: Sequence[dict]) -> None:
            kubectl("apply -f -", json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))

        eventually(lambda: cluster.run_kubectl("get serviceaccount default").ok, "the cluster accepts pods")
        kubectl("create clusterrolebinding traefik --clusterrole=cluster-admin --serviceaccount=default:default")
        apply(_build_traefik("tuned", HTTP_PORT, *_copy_failover_settings()))
        _deploy_sites(kubectl, apply)
        memory = _measure_idle_memory()
        apply(_build_traefik("plain", PLAIN_PORT, [], {}))
        _place_replicas(kubectl)
        _wait_until_served(PLAIN_PORT)
        return _cut_power_under_load([HTTP_PORT, PLAIN_PORT], memory, knot)


def _copy_failover_settings() -> tuple[list[str], dict]:
    """Return the flags and the dynamic configuration with which Fairlead's Traefik avoids a failed pod."""
    command = traefik_config.build_command(build_cluster(addons={"ingress": {"hostPorts": True}}))
    flags = [flag for flag in command if any(name in flag for name in _FAILOVER_FLAGS)]
    assert len(flags) == len(_FAILOVER_FLAGS), flags
    middleware = traefik_config.build_dynamic_config(Ingress())[0]["http"]["middlewares"]["retry"]
    return [*flags, "--providers.file.directory=/config"], {"http": {"middlewares": {"retry": middleware}}}


def _build_traefik(name: str, port: int, flags: Sequence[str], config: dict) -> list[dict]:
    container = {
        "name": "traefik",
        "image": catalog.RELEASES[NEW].get_image("traefik"),
        "command": ["traefik", f"--entrypoints.web.address=:{port}", "--providers.kubernetesingress", *flags],
        "volumeMounts": [{"name": "config", "mountPath": "/config"}],
    }
    pod = {"hostNetwork": True, "containers": [container], "volumes": [{"name": "config", "configMap": {"name": name}}]}
    template = {"metadata": {"labels": {"app": name}}, "spec": pod}
    files = {"config.yaml": json.dumps(config)}
    return [
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": files},
        build_object("DaemonSet", name, "apps/v1", selector={"matchLabels": {"app": name}}, template=template),
    ]


def _deploy_sites(kubectl: Kubectl, apply: Apply) -> None:
    for name, replicas in (("site", 2), ("single", 1)):
        probe = {"httpGet": {"port": 80}, "periodSeconds": 2}
        container = {"name": name, "image": "nginx", "imagePullPolicy": "IfNotPresent", "readinessProbe": probe}
        template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container]}}
        spec = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template}
        apply(
            [
                build_object("Deployment", name, "apps/v1", **spec),
                build_service(name),
                build_ingress(name, {name: name}),
            ]
        )
        kubectl(f"rollout status deployment/{name} --timeout=5m")
    service = build_object("Service", "node-port", type="NodePort", selector={"app": "site"})
    service["spec"]["ports"] = [{"port": 80, "nodePort": NODE_PORT}]
    apply([service])
    _wait_until_served()


def _place_replicas(kubectl: Kubectl) -> None:
    """Run the single replica and one of the site's on the last server."""
    first, second, last = LAB.nodes

    def scale(allowed: str, replicas: dict[str, int]) -> None:
        others = " ".join(node for node in (first, second, last) if node != allowed)
        kubectl(f"cordon {others}")
        for name, count in replicas.items():
            kubectl(f"scale deployment/{name} --replicas={count}")
            kubectl(f"rollout status deployment/{name} --timeout=5m")
        kubectl(f"uncordon {others}")

    scale(last, {"site": 0, "single": 0})
    scale(last, {"site": 1, "single": 1})
    scale(first, {"site": 2})
    _wait_until_served()


def _wait_until_served(port: int = HTTP_PORT) -> None:
    addresses = {node: get_server_address(LAB, node) for node in LAB.nodes}

    def list_errors() -> list[Request]:
        hosts = ("site", "single")
        return _list_failures([_send_request(host, *server, port) for host in hosts for server in addresses.items()])

    eventually(lambda: not list_errors(), "every server serves the sites")


def _cut_power_under_load(ports: Sequence[int], idle_mebibytes: float, knot: Knot) -> PowerLoss:
    """Cut the power of the last server. Except for the one that follows DNS, visitors keep using all three."""
    with ExitStack() as stack:
        sites = {port: stack.enter_context(_send_requests("site", LAB.nodes, port, rate=30)) for port in ports}
        single = stack.enter_context(_send_requests("single", LAB.nodes[:2], rate=2))
        service = stack.enter_context(_send_requests("site", LAB.nodes[:2], NODE_PORT, rate=4))
        following = stack.enter_context(_follow_dns(knot))
        time.sleep(5)  # Traefik opens its connections.
        failed_at = cut_power(LOST_NODE)
        removal_seconds = _time_removal(knot, LOST_NODE, failed_at)

    def list_observed(requests: Sequence[Request]) -> list[Request]:
        return [request for request in requests if request.started < failed_at + OBSERVATION_SECONDS]

    def list_later(requests: Sequence[Request]) -> list[Request]:
        return [request for request in list_observed(requests) if request.error or request.started >= failed_at]

    def time_errors(requests: Sequence[Request]) -> float:
        return _time_last_error(list_observed(requests), failed_at)

    later = {port: list_later(requests) for port, requests in sites.items()}
    dns = DnsFailover(removal_seconds, _time_last_error(following, failed_at))
    return PowerLoss(later, time_errors(service), time_errors(single), idle_mebibytes, dns)


def _send_requests(
    host: str, nodes: Sequence[str], port: int = HTTP_PORT, rate: int = 20
) -> AbstractContextManager[list[Request]]:
    """Send requests to the nodes in turn."""
    return _send_to_servers(host, cycle([(node, get_server_address(LAB, node)) for node in nodes]), port, rate)


def _follow_dns(knot: Knot) -> AbstractContextManager[list[Request]]:
    """Send requests to the addresses that a resolver may have cached."""
    resolver = Resolver(partial(knot.query, DNS_NAME))
    nodes = {get_server_address(LAB, node): node for node in LAB.nodes}

    def resolve() -> Iterator[tuple[str, str]]:
        while True:
            resolver.refresh()
            address = resolver.pick_address()
            yield nodes[address], address

    return _send_to_servers("site", resolve(), HTTP_PORT, rate=10)


@contextmanager
def _send_to_servers(host: str, servers: Iterator[tuple[str, str]], port: int, rate: int) -> Iterator[list[Request]]:
    """Send requests without waiting for responses. The list is complete after the block."""
    requests: list[Request] = []
    stop = threading.Event()

    def record(node: str, address: str) -> None:
        requests.append(_send_request(host, node, address, port))

    with ThreadPoolExecutor(2 * rate * TIMEOUT_SECONDS) as pool:

        def send_periodically() -> None:
            while not stop.wait(1 / rate):
                pool.submit(record, *next(servers))

        sender = pool.submit(send_periodically)
        try:
            yield requests
        finally:
            stop.set()
            sender.result()


def _send_request(host: str, node: str, address: str, port: int) -> Request:
    started = time.time()
    with closing(http.client.HTTPConnection(address, port, timeout=TIMEOUT_SECONDS)) as connection:
        try:
            connection.request("GET", "/", headers={"Host": host})
            status = connection.getresponse().status
        except (OSError, http.client.HTTPException) as error:
            return Request(started, node, type(error).__name__)
    return Request(started, node, "" if status == http.client.OK else f"status {status}")
