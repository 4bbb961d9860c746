"""On a dual-stack cluster, IPv6 must behave exactly like IPv4. The tests use one node of each runtime."""

import socket
from functools import partial
from ipaddress import ip_address, ip_network

import pytest

from fairlead_cli.lab import ipv6, network
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.workloads import (
    DNS_EGRESS_RULE,
    DROPPED,
    OPEN,
    RESOLVE_SCRIPT,
    build_connect_script,
    build_ingress,
    build_network_policy,
    build_pod,
    build_service,
    eventually,
    fetch_page,
    wait_for_value,
)

from .conftest import CONTROL_PLANE, LAB, WORKER

NODES = (CONTROL_PLANE, WORKER)
DIRECTIONS = [(CONTROL_PLANE, WORKER), (WORKER, CONTROL_PLANE)]
POD_IPS, CLUSTER_IPS, EXTERNAL_IPS = ".status.podIPs[*].ip", ".spec.clusterIPs[*]", ".status.loadBalancer.ingress[*].ip"
HOST_NETWORK_PORT = 8088

admin, shop, blog = (LabCluster(LAB).kubectl.in_namespace(namespace) for namespace in ("plain", "shop", "blog"))


def build_web_pod(name, node, port=80, **spec):
    """Build a pod that serves its name. Upstream's nginx listens only on IPv4 if its entrypoint is replaced."""
    config = f"server {{ listen {port}; listen [::]:{port}; root /srv; }}"
    script = f"echo '{config}' > /etc/nginx/conf.d/default.conf; mkdir -p /srv; echo {name} > /srv/index.html"
    probe = {"startupProbe": {"tcpSocket": {"port": port}, "periodSeconds": 1, "failureThreshold": 120}}
    return build_pod(name, node, f"{script}; exec nginx -g 'daemon off;'", probe, **spec)


@pytest.fixture(scope="module", autouse=True)
def pods(lab):
    """Each of three namespaces has a pod named after each node, and a LoadBalancer Service for the worker's pod."""
    admin("create", "namespace", admin.namespace)
    admin("label", "namespace", admin.namespace, "pod-security.kubernetes.io/enforce=privileged")
    for user in (admin, shop, blog):
        service = build_service(WORKER, type="LoadBalancer", ipFamilyPolicy="RequireDualStack")
        user.apply_objects(service, *(build_web_pod(node, node) for node in NODES))
    admin.apply_objects(*(build_web_pod(f"host-{node}", node, HOST_NETWORK_PORT, hostNetwork=True) for node in NODES))
    yield
    for user in (admin, shop, blog):
        user("delete", "ingresses,services,pods", "--all")


@pytest.fixture(params=[4, 6], ids=["IPv4", "IPv6"])
def family(request):
    return request.param


@pytest.fixture
def outside(lab, family):
    """The address and port of a listener on this machine, which has no route to the pods."""
    address = (get_lab_address(family), 0)
    with socket.create_server(address, family=socket.AF_INET6 if family == 6 else socket.AF_INET) as listener:
        yield listener.getsockname()[:2]


def get_lab_address(family, node=""):
    """Return the IP address of a node, or by default of this machine."""
    addresses = network.require_addresses(LAB)
    address = addresses.get_server_address(LAB.nodes.index(node)) if node else addresses.host
    return str(ipv6.derive_address(address) if family == 6 else address)


def read_address(user, resource, path, family):
    """Wait until a JSONPath list has an IP address or CIDR of this family, and return that entry."""

    def find_entry():
        entries = user("get", resource, f"-o=jsonpath={{{path}}}").split()
        return next((entry for entry in entries if ip_network(entry).version == family), None)

    return eventually(find_entry, f"{resource} has IPv{family} in {path}", 30)


def list_pod_targets(user, family):
    return {f"pod {node}": (read_address(user, f"pod/{node}", POD_IPS, family), 80) for node in NODES}


def list_node_targets(family, port):
    return {f"{node}:{port}": (get_lab_address(family, node), port) for node in NODES}


def list_external_targets(user, family):
    """Return the load balancer and the node ports of a namespace's Service."""
    service = f"service/{WORKER}"
    node_ports = list_node_targets(family, user.read(service, ".spec.ports[0].nodePort"))
    return {"load balancer": (read_address(user, service, EXTERNAL_IPS, family), 80), **node_ports}


def connect_from_pod(user, pod, targets):
    return dict(line.split("=") for line in user.run_in(pod, build_connect_script(targets)).splitlines())


def connect_from_node(lab, node, targets):
    return dict(line.split("=") for line in lab.shell(node, build_connect_script(targets)).splitlines())


def wait_until_open(user, pod, targets):
    wait_for_value(partial(connect_from_pod, user, pod, targets), dict.fromkeys(targets, OPEN), 30)


def assert_dropped(user, pod, targets):
    assert connect_from_pod(user, pod, targets) == dict.fromkeys(targets, DROPPED)


def fetch_target(address, port, host=""):
    return fetch_page(f"[{address}]:{port}" if ":" in address else f"{address}:{port}", host)


@pytest.mark.parametrize("node", NODES)
def test_node_and_pod_have_an_address(family, node):
    assert get_lab_address(family, node) in admin.read(f"node/{node}", ".status.addresses[*].address").split()
    cidr = read_address(admin, f"node/{node}", ".spec.podCIDRs[*]", family)
    assert ip_address(read_address(admin, f"pod/{node}", POD_IPS, family)) in ip_network(cidr)


@pytest.mark.parametrize(("node", "other"), DIRECTIONS)
def test_large_transfer_across_nodes(family, node, other):
    digest = admin.run_in(other, "head -c 8M /dev/urandom | tee /srv/large | sha256sum")
    address = read_address(admin, f"pod/{other}", POD_IPS, family)
    wait_until_open(admin, node, {other: (address, 80)})
    request = f"exec 3<>/dev/tcp/{address}/80; printf 'GET /large HTTP/1.0\\r\\n\\r\\n' >&3"
    assert admin.run_in(node, f"{request}; timeout 20 cat <&3 | tail -c 8M | sha256sum") == digest


@pytest.mark.parametrize("node", NODES)
def test_service_has_a_dns_record_and_a_working_cluster_ip(family, node):
    address = read_address(admin, f"service/{WORKER}", CLUSTER_IPS, family)
    assert admin.run_in(node, f"getent ahostsv{family} {WORKER}.plain.svc.cluster.local.").split()[0] == address
    wait_until_open(admin, node, {"Service": (address, 80)})


@pytest.mark.parametrize("user", [admin, shop], ids=["plain", "tenant"])
def test_load_balancer_node_ports_and_ingress_serve_external_clients(family, user):
    host = f"{user.namespace}.example.internal"
    user.apply_objects(build_ingress("www", {host: WORKER}))
    targets = list_external_targets(user, family)
    targets["ingress"] = (read_address(user, "ingress/www", EXTERNAL_IPS, family), 80, host)
    wait_for_value(
        lambda: {name: fetch_target(*target) for name, target in targets.items()}, dict.fromkeys(targets, WORKER), 30
    )


@pytest.mark.parametrize(("node", "other"), DIRECTIONS)
def test_network_policy_is_enforced_from_the_first_packet(family, outside, node, other):
    name, peers = f"guarded-{node}-v{family}", [{"podSelector": {"matchLabels": {"app": other}}}]
    block = {"ipBlock": {"cidr": str(ip_network(outside[0]))}}
    targets = {**list_pod_targets(admin, family), **list_node_targets(family, HOST_NETWORK_PORT), "block": outside}
    pod = build_web_pod(name, node)
    command = pod["spec"]["containers"][-1]["command"]
    command[-1] = f"({build_connect_script(targets)}) > /tmp/first; {command[-1]}"
    egress = [DNS_EGRESS_RULE, {"to": [*peers, block]}]
    admin.apply_objects(build_network_policy(name, ingress=[{"from": peers}], egress=egress), pod)

    expected = dict.fromkeys(targets, DROPPED) | {f"pod {other}": OPEN, "block": OPEN}
    assert dict(line.split("=") for line in admin.run_in(name, "cat /tmp/first").splitlines()) == expected
    assert admin.run_in(name, RESOLVE_SCRIPT) == OPEN
    guarded = {name: (read_address(admin, f"pod/{name}", POD_IPS, family), 80)}
    wait_until_open(admin, other, guarded)
    assert_dropped(admin, node, guarded)

    admin("delete", "networkpolicy", name)
    wait_until_open(admin, name, targets)
    wait_until_open(admin, node, guarded)
    admin("delete", "pod", name, "--wait=false")


def test_tenant_cannot_reach_other_namespaces_the_nodes_or_their_network(family, outside):
    private = list_pod_targets(blog, family)
    private["Service"] = (read_address(blog, f"service/{WORKER}", CLUSTER_IPS, family), 80)
    public = {f"plain {name}": target for name, target in list_pod_targets(admin, family).items()}
    public |= {**list_node_targets(family, HOST_NETWORK_PORT), "outside": outside}
    external = list_external_targets(blog, family)
    wait_until_open(blog, CONTROL_PLANE, private)
    wait_for_value(lambda: {fetch_target(*target) for target in external.values()}, {WORKER}, 30)
    for node in NODES:
        wait_until_open(admin, node, public)
        wait_until_open(shop, node, list_pod_targets(shop, family))
        assert_dropped(shop, node, private | public | external)
        assert_dropped(admin, node, private)


@pytest.mark.parametrize(("node", "other"), DIRECTIONS)
def test_pod_firewall_closes_etcd_the_kubelets_and_the_controller(lab, family, outside, node, other):
    kubelets = list_node_targets(family, 10250)
    others = {"etcd": (get_lab_address(family, CONTROL_PLANE), 2379), "controller": (outside[0], 7071)}
    assert connect_from_node(lab, node, kubelets) == dict.fromkeys(kubelets, OPEN)
    # These do not listen on IPv6, but a refused connection also proves that the packets arrive.
    assert DROPPED not in connect_from_node(lab, node, others).values()
    # A node is also the gateway of its pods.
    gateway = ip_network(read_address(admin, f"node/{other}", ".spec.podCIDRs[*]", family))[1]
    allowed = {**list_node_targets(family, HOST_NETWORK_PORT), "gateway": (gateway, HOST_NETWORK_PORT)}
    wait_until_open(admin, node, {**allowed, "outside": outside})
    assert_dropped(admin, node, {**kubelets, **others, "gateway": (gateway, 10250)})


def test_change_to_single_stack_is_refused(lab):
    ipv4_pool = {"loadBalancer": {"addresses": [network.require_addresses(LAB).load_balancer_range]}}

    result = lab.try_apply(network={"pods": "10.244.0.0/16", "services": "10.96.0.0/12"}, addons=ipv4_pool)

    assert not result.ok
    assert "spec.network.pods" in result.errors
