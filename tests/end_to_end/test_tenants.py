"""The rules of docs/reference/tenants.md: each forbidden action fails for the documented reason, and each allowed
action works.
"""

import json
import re

import pytest

from fairlead_cli.lab import network
from fairlead_cli.lab.host import docker
from fairlead_testing.lab.workloads import (
    DROPPED,
    OPEN,
    build_connect_script,
    build_http_route,
    build_ingress,
    build_network_policy,
    build_pod,
    build_pvc,
    build_service,
    eventually,
    fetch_page,
)

QUOTA = {"cpu": 1, "memory": "2Gi", "storage": "1Gi", "pods": 5, "loadBalancers": 1}
TENANTS = {
    "shop": {"admins": ["alice"], "domains": ["shop.example.internal"], **QUOTA},
    "blog": {"admins": ["bob"], "domains": ["blog.example.internal"], **QUOTA},
}


@pytest.fixture(scope="module")
def tenant_users(lab, tmp_path_factory):
    """One kubectl user per tenant. Each tenant has a pod on each worker and a LoadBalancer Service."""
    lab.apply(tenants=TENANTS)
    try:
        users = []
        for tenant, user in (("shop", "alice"), ("blog", "bob")):
            file = tmp_path_factory.mktemp(user) / "kubeconfig"
            lab.run(
                "kubeconfig", "lab", "--static", "--tenant", tenant, "--user", user, "--ttl", "8h", "--out", str(file)
            )
            users.append(lab.kubectl.with_kubeconfig(file))
            users[-1].apply_objects(
                build_pod("near", "lab-2"), build_pod("far", "lab-3"), build_service("far", type="LoadBalancer")
            )
            wait_for_quota_usage(users[-1], "services.loadbalancers", 1)
        yield users
    finally:
        lab.apply()
        lab.kubectl("delete", "namespace", *TENANTS)


def wait_for_quota_usage(user, resource, count):
    """Wait until the tenant's ResourceQuota reports this usage.

    Kubernetes recalculates usage from a cache that can miss a new object. Only a deletion triggers another
    recalculation.
    """

    def is_counted():
        if json.loads(user.read("resourcequota/tenant", ".status.used"))[resource] == str(count):
            return True
        user("create", "configmap", "recount")
        user("delete", "configmap", "recount")
        return False

    eventually(is_counted, f"the quota counts {count} {resource}", seconds=60)


@pytest.fixture
def alice(tenant_users):
    return tenant_users[0]


@pytest.fixture
def bob(tenant_users):
    return tenant_users[1]


def test_tenant_cannot_reach_other_tenants_or_the_nodes(lab, alice, bob):
    port, addresses = bob.read("service/far", ".spec.ports[0].nodePort"), network.require_addresses(lab.lab)
    targets = {
        "a pod on its node": (bob.get_ip_address("pod/near"), 80),
        "a pod on another": (bob.get_ip_address("pod/far"), 80),
        "a Service": (bob.read("service/far", ".spec.clusterIP"), 80),
        "a LoadBalancer": (bob.get_ip_address("service/far"), 80),
        "a port of its node": (addresses.get_server_address(1), port),
        "a port of another": (addresses.get_server_address(2), port),
        "the same on a second interface": (network.find_second_addresses(lab.lab).get_server_address(2), port),
        "its kubelet": (addresses.get_server_address(1), 10250),
        "another kubelet": (addresses.get_server_address(2), 10250),
        "etcd": (addresses.get_server_address(0), 2379),
        "the controller": (addresses.host, 7071),
    }
    script = build_connect_script(targets)
    assert set(alice.run_in("near", script).splitlines()) == {f"{name}={DROPPED}" for name in targets}
    # Every target is listening, so network isolation is what dropped the connections.
    control_results = {*bob.run_in("near", script).splitlines(), *lab.shell("lab-2", script).splitlines()}
    assert control_results >= {f"{name}={OPEN}" for name in targets}


def test_non_tenant_pod_cannot_reach_tenant_pods(lab, alice):
    admin = lab.kubectl
    admin.apply_objects(build_pod("stranger", "lab-2"))
    try:
        assert {admin.connect("stranger", alice.get_ip_address(pod)) for pod in ("pod/near", "pod/far")} == {DROPPED}
    finally:
        admin("delete", "pod", "stranger")


def build_role_binding(kind, subject, name="x", **fields):
    return {
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "RoleBinding",
        "metadata": {"name": name},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "fairlead:tenant"},
        "subjects": [{"kind": kind, "name": subject, **fields}],
    }


NO_LIMIT = {"resources": {"limits": {"memory": "0"}}}
TOKEN_SECRET = {
    "apiVersion": "v1",
    "kind": "Secret",
    "metadata": {"name": "x", "annotations": {"kubernetes.io/service-account.name": "default"}},
    "type": "kubernetes.io/service-account-token",
}
FOREIGN_TLS = build_ingress("x", {"shop.example.internal": "far"})
FOREIGN_TLS["spec"]["tls"] = [{"hosts": ["blog.example.internal"]}]
OWN_CERTIFICATE = build_ingress("own", {"own.shop.example.internal": "far"})
OWN_CERTIFICATE["spec"]["tls"] = [{"hosts": ["own.shop.example.internal"], "secretName": "own"}]
BINDINGS_POLICY = "fairlead-tenant-role-bindings"
FORBIDDEN_OBJECTS = {
    "no memory limit": (build_pod("x", container=NO_LIMIT), "fairlead-tenant-new-pods"),
    "no memory limit in an init container": (
        build_pod("x", initContainers=[{"name": "init", "image": "nginx", **NO_LIMIT}]),
        "fairlead-tenant-new-pods",
    ),
    "no memory limit on the pod": (build_pod("x", **NO_LIMIT), "limit"),
    "a role for a user": (build_role_binding("User", "tenant:shop:alice"), BINDINGS_POLICY),
    "a role for anonymous users": (build_role_binding("Group", "system:unauthenticated"), BINDINGS_POLICY),
    "a role for another namespace": (
        build_role_binding("ServiceAccount", "default", namespace="blog"),
        BINDINGS_POLICY,
    ),
    "the admins' binding": (build_role_binding("ServiceAccount", "default", "tenant-admins"), BINDINGS_POLICY),
    "a token that never expires": (TOKEN_SECRET, "fairlead-tenant-secrets"),
    "another tenant's TLS host": (FOREIGN_TLS, "fairlead-tenant-ingresses"),
    "a TLS Secret": (OWN_CERTIFICATE, "fairlead-tenant-ingresses.*tlsSecrets"),
    "a privileged pod": (
        build_pod("x", container={"securityContext": {"privileged": True}}),
        "PodSecurity.*privileged",
    ),
    "the host network": (build_pod("x", hostNetwork=True), "PodSecurity.*host namespaces"),
    "a hostPath volume": (
        build_pod("x", volumes=[{"name": "v", "hostPath": {"path": "/"}}]),
        "PodSecurity.*hostPath",
    ),
    "an NFS volume": (
        build_pod("x", volumes=[{"name": "v", "nfs": {"server": "lab-1", "path": "/"}}]),
        "cannot use this volume type",
    ),
    "a node by name": (build_pod("x", nodeName="lab-1"), "cannot set nodeName"),
    "a control plane toleration": (build_pod("x", tolerations=[{"operator": "Exists"}]), "remove the toleration"),
    "a priority class": (build_pod("x", priorityClassName="system-node-critical"), "PriorityClass"),
    "more CPU": (
        build_pod("x", container={"resources": {"requests": {"cpu": 2}}}),
        "exceeded quota.*requests.cpu",
    ),
    "more memory": (
        build_pod("x", container={"resources": {"limits": {"memory": "3Gi"}}}),
        "exceeded quota.*limits.memory",
    ),
    "more storage": (build_pvc("x", "2Gi"), "exceeded quota.*requests.storage"),
    "more load balancers": (build_service("x", type="LoadBalancer"), "exceeded quota.*services.loadbalancers"),
    "a node port": (build_service("x", type="NodePort"), "create NodePort"),
    # With `profile: cis`, an admission plugin rejects the Service first.
    "an external IP": (build_service("x", externalIPs=["192.0.2.1"]), "cannot set externalIPs|external IPs is denied"),
    "another tenant's hostname": (build_ingress("x", {"blog.example.internal": "far"}), "must have a host"),
    "a hostname with the same suffix": (
        build_ingress("x", {"myshop.example.internal": "far"}),
        "must have a host",
    ),
    "all hostnames": (build_ingress("x", {"": "far"}), "must have a host"),
    "a route for another tenant's hostname": (
        build_http_route("x", "blog.example.internal"),
        "must have a host",
    ),
}


@pytest.mark.parametrize("attempt", FORBIDDEN_OBJECTS)
def test_apiserver_rejects_forbidden_tenant_objects(alice, attempt):
    manifest, reason = FORBIDDEN_OBJECTS[attempt]
    assert re.search(reason, alice.try_run("create", "--dry-run=server", "-f", "-", stdin=json.dumps(manifest)).errors)


@pytest.mark.parametrize(
    ("words", "reason"),
    [
        ("get secrets -n blog", 'cannot list resource "secrets"'),
        ("get nodes", 'cannot list resource "nodes"'),
        ("get --raw /api/v1/nodes/lab-2/proxy/pods", 'cannot get resource "nodes/proxy"'),
        ("delete networkpolicy tenant", "fairlead-tenant-network-policies"),
        ("delete resourcequota tenant", 'cannot delete resource "resourcequotas"'),
        ("label namespace shop pod-security.kubernetes.io/enforce-", 'cannot patch resource "namespaces"'),
        ("create rolebinding x --clusterrole=admin --user=tenant:shop:alice", BINDINGS_POLICY),
    ],
)
def test_tenant_role_denies_forbidden_commands(alice, words, reason):
    assert reason in alice.try_run(*words.split()).errors


def test_network_policy_of_a_tenant_is_accepted_and_confined(alice):
    manifest = json.dumps(build_network_policy("x", egress=[{}]))
    policy = json.loads(alice("create", "--dry-run=server", "-ojson", "-f", "-", stdin=manifest))
    assert policy["spec"]["egress"] == [{"to": [{"podSelector": {}}]}]


def test_tenant_service_accounts_get_roles_and_only_short_lived_tokens(lab, alice):
    dry_run = ("create", "--dry-run=server", "-f", "-")
    alice(*dry_run, stdin=json.dumps(build_role_binding("ServiceAccount", "default")))
    assert alice("create", "token", "default")
    assert "fairlead-tenant-tokens" in alice.try_run("create", "token", "default", "--duration=87600h").errors
    lab.kubectl.in_namespace("shop")(*dry_run, stdin=json.dumps(build_role_binding("Group", "auditors")))


def test_objects_other_than_pods_are_limited_too(alice):
    deployment = json.loads(
        alice("create", "deployment", "x", "--image=nginx", "--replicas=0", "--dry-run=client", "-ojson")
    )
    manifests = "".join(
        json.dumps({**deployment, "metadata": {"name": f"many-{n}", "labels": {"many": ""}}}) for n in range(60)
    )
    try:
        assert re.search(
            "exceeded quota.*count/deployments", alice.try_run("create", "-f", "-", stdin=manifests).errors
        )
    finally:
        alice("delete", "deployments", "--selector=many", "--wait=false")
    wait_for_quota_usage(alice, "count/deployments.apps", 0)


def test_tenant_cannot_exceed_its_pod_quota(alice):
    manifests = "".join(json.dumps(build_pod(f"more-{number}", "nowhere")) for number in range(3))
    try:
        assert alice.try_run("create", "-f", "-", stdin=manifests).output.count("created") == 3
        wait_for_quota_usage(alice, "pods", 5)
        refused = alice.try_run(
            "create", "--dry-run=server", "-f", "-", stdin=json.dumps(build_pod("sixth", "nowhere"))
        )
        assert "limited: pods=5" in refused.errors
    finally:
        alice("delete", "--ignore-not-found", "-f", "-", stdin=manifests)


def test_tenant_pods_reach_each_other_and_the_apiserver(alice):
    assert [
        alice.connect("near", "far"),
        alice.connect("far", "far"),
        alice.connect("near", "kubernetes.default", 443),
    ] == [OPEN] * 3


def test_tenant_is_reachable_by_node_port_ingress_and_route(lab, alice):
    alice.apply_objects(
        build_ingress("www", {"www.shop.example.internal": "far"}), build_http_route("far", "shop.example.internal")
    )
    port, ingress_ip = alice.read("service/far", ".spec.ports[0].nodePort"), alice.get_ip_address("ingress/www")
    routes = [
        (alice.get_ip_address("service/far"), ""),
        (ingress_ip, "www.shop.example.internal"),
        (ingress_ip, "shop.example.internal"),
    ]
    routes += [
        (f"{network.require_addresses(lab.lab).get_server_address(position)}:{port}", "") for position in range(3)
    ]
    eventually(lambda: {fetch_page(*route) for route in routes} == {"far"}, "all routes reach the pod")


def test_tenant_hostname_cannot_serve_the_application_of_a_namespace_with_a_longer_name(lab, alice):
    """Service `admin-far` in `shop` and Service `far` in `shop-admin` have the same key in Traefik."""
    admin = lab.kubectl.in_namespace("shop-admin")

    def try_ingress(user, name, service):
        ingress = build_ingress(name, {f"{name}.shop.example.internal": service})
        return user.try_run("create", "--dry-run=server", "-f", "-", stdin=json.dumps(ingress)).errors

    alice("create", "-f", "-", stdin=json.dumps(build_ingress("early", {"early.shop.example.internal": "admin-far"})))
    admin("create", "namespace", "shop-admin")
    try:
        eventually(
            lambda: "fairlead-tenant-ingress-prefixes" in try_ingress(alice, "late", "admin-api"),
            "the new namespace owns its prefix",
        )
        assert "fairlead-tenant-ingress-collisions" in try_ingress(admin, "private", "far")
        assert (try_ingress(admin, "private", "api"), try_ingress(alice, "late", "release-name-web")) == ("", "")
        alice("annotate", "ingress/early", "updated=true")
    finally:
        alice("delete", "ingress/early")
        admin("delete", "namespace", "shop-admin")


def test_tls_secrets_setting_allows_a_secret_that_outlasts_the_setting(lab, alice):
    def is_admitted(secret):
        tls = [{"hosts": ["own.shop.example.internal"], "secretName": secret}]
        patch = json.dumps({"spec": {"tls": tls}})
        return (
            "patched" in alice.try_run("patch", "ingress/own", "--type=merge", "--dry-run=server", "-p", patch).output
        )

    lab.apply(tenants={**TENANTS, "shop": {**TENANTS["shop"], "tlsSecrets": True}})
    try:
        eventually(
            lambda: "created" in alice.try_run("create", "-f", "-", stdin=json.dumps(OWN_CERTIFICATE)).output,
            "the policy allows the Secret",
        )
    finally:
        lab.apply(tenants=TENANTS)
    eventually(lambda: not is_admitted("another"), "the policy rejects another Secret")
    assert is_admitted("")
    alice("annotate", "ingress/own", "updated=true")
    alice("delete", "ingress/own")


def test_tenant_can_use_volumes_secrets_workloads_roles_and_metrics(alice):
    alice.apply_objects(build_pvc("rows"), build_pod("rows", claim="rows"))
    assert alice.run_in("rows", "echo row > /data/rows; cat /data/rows") == "row"
    alice("create", "secret", "generic", "pin", "--from-literal=pin=1")
    alice("create", "role", "reader", "--verb=get", "--resource=pods")
    alice("create", "deployment", "web", "--image=nginx")
    alice("rollout", "status", "deployment/web")
    alice("logs", "deployment/web")
    alice("get", "all")
    alice("delete", "deployment/web", "pod/rows", "pvc/rows")
    eventually(lambda: "near" in alice.try_run("top", "pods").output, "its pods have metrics")


def test_tenant_pod_has_memory_and_pid_limits(lab, alice):
    alice(
        "create",
        "-f",
        "-",
        stdin=json.dumps(build_pod("greedy", script="head -c 600M /dev/zero | tail", restartPolicy="Never")),
    )
    assert alice.read("pod/greedy", ".status.containerStatuses[0].state.terminated.exitCode") == "137"
    uid = alice.read("pod/near", ".metadata.uid")
    assert lab.shell("lab-2", f"find /sys/fs/cgroup -path '*pod{uid}/pids.max' | xargs cat").split() == ["4096"]


@pytest.fixture
def gvisor(lab):
    """Install gVisor on one node as docs/reference/addons.md describes.

    If the lab wraps runc, runsc gets the same wrapper.
    """
    daemon_config = json.loads(lab.shell("lab-3", "cat /etc/docker/daemon.json"))
    install = """set -e; apt-get update; apt-get install -y --no-install-recommends runsc; cd /usr/local/bin
    if [ -x fairlead-lab-runtime ]; then sed 's,^exec runc,exec /usr/bin/runsc,' fairlead-lab-runtime > runsc
    chmod +x runsc; fi"""
    lab.shell("lab-3", install)

    def configure_runtimes(runtimes):
        settings = json.dumps({**daemon_config, "runtimes": runtimes} if runtimes else daemon_config)
        lab.shell("lab-3", f"echo '{settings}' > /etc/docker/daemon.json; pkill dockerd")
        check_runtime = f"docker info | grep Runtimes: | grep {'' if runtimes else '-v'} runsc"
        eventually(lambda: docker.run_on_node("lab-3", check_runtime).ok, "Docker has restarted")
        lab.shell("lab-3", "docker restart fairlead-agent")
        eventually(
            lambda: len(lab.get("runtimeclasses")["items"]) == len(runtimes),
            "the RuntimeClasses match Docker's runtimes",
        )
        lab.wait_for_health()  # The agent recreates a container that Docker cannot start after its restart.

    configure_runtimes({"runsc": {"path": "runsc", "runtimeArgs": ["--network=host"]}})
    yield
    configure_runtimes({})


def test_runtime_setting_runs_tenant_pods_in_gvisor(lab, alice, bob, gvisor):
    lab.apply(tenants={**TENANTS, "shop": {**TENANTS["shop"], "runtime": "runsc"}})
    alice.apply_objects(build_pod("walled"))
    assert "gVisor" in alice.run_in("walled", "dmesg")
    assert alice.read("pod/walled", ".spec.nodeSelector") == '{"runtime.fairlead.dev/runsc":"true"}'
    assert (alice.connect("walled", "far"), alice.connect("walled", bob.get_ip_address("pod/far"))) == (OPEN, DROPPED)
    assert alice.connect("near", alice.get_ip_address("pod/walled")) == OPEN
    alice("delete", "pod", "walled")


def test_reach_setting_opens_a_network_and_removed_tenant_loses_access(lab, alice, bob):
    addresses = network.require_addresses(lab.lab)
    lab.apply(tenants={"shop": {**TENANTS["shop"], "reach": [str(addresses.subnet)]}})
    assert (
        alice.connect("near", addresses.registry, 5000),
        alice.connect("near", addresses.get_server_address(2), 10250),
    ) == (
        OPEN,
        DROPPED,
    )
    assert "Forbidden" in bob.try_run("get", "pods").errors
    assert lab.kubectl.in_namespace("blog").connect("near", addresses.registry, 5000) == DROPPED, (
        "its pods stay isolated"
    )
