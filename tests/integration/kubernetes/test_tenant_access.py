"""The permissions of a tenant's members on a real API server, with the objects that ordinary charts have."""

import json

import pytest

from fairlead_cli.deploy.translation.inputs import Target
from fairlead_cli.deploy.translation.isolation import fit_isolation
from fairlead_controller.plan.desired.addons.tenant_access import READER_ROLE, READERS_BINDING, ROLE
from fairlead_controller.plan.desired.certificates import get_tenant_group_name
from fairlead_testing.isolation import INTERNAL, TIERS, IsolatedProject
from fairlead_testing.lab.plain_control_plane import run_empty_control_plane
from fairlead_testing.lab.workloads import eventually
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.kubernetes.annotations import MANIFESTS, OWNER, PRUNE, get_object_policy
from fairlead_wire.kubernetes.network_isolation import is_confined

pytestmark = pytest.mark.engine

POLICIES = "/apis/networking.k8s.io/v1/namespaces/shop/networkpolicies"
RBAC = "/apis/rbac.authorization.k8s.io/v1/namespaces/shop"
DEVELOPER, READER = (get_tenant_group_name("shop", is_read_only) for is_read_only in (False, True))
OPEN = {
    "podSelector": {},
    "policyTypes": ["Ingress", "Egress"],
    "ingress": [{"ports": [{"port": 5432}]}],
    "egress": [{}],
}


def send(api, group, method, path, body=None):
    """Return the status and the response of a request, as a member of `group` or as an admin."""
    headers = {"Content-Type": "application/apply-patch+yaml" if method == "PATCH" else "application/json"}
    headers |= {"Impersonate-User": "member", "Impersonate-Group": group} if group else {}
    query = "?fieldManager=test&force=true" if method == "PATCH" else ""
    response = api.request(method, path + query, body=body and json.dumps(body), headers=headers)
    return response.status, response.json()


def apply_policy(api, name, spec, group=DEVELOPER, **fields):
    metadata = {"name": name, **fields}
    policy = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": metadata, "spec": spec}
    return send(api, group, "PATCH", f"{POLICIES}/{name}", policy)


def apply_binding(api, name, role):
    binding = {
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "RoleBinding",
        "metadata": {"name": name},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role},
        "subjects": [{"kind": "ServiceAccount", "name": "default", "namespace": "shop"}],
    }
    return send(api, DEVELOPER, "PATCH", f"{RBAC}/rolebindings/{name}", binding)


@pytest.fixture(scope="module")
def api(tmp_path_factory):
    tenants = {"shop": {"namespaces": {"staging": {}}}, "blog": {}}
    operators = {"cnpg-system": {"resources": ["clusters.postgresql.cnpg.io"]}}
    world = World((build_node(),), build_cluster(tenants=tenants, tenantOperators=operators))
    world.run()
    objects = [spec for spec in world.assignments["id-lab-1"].objects if get_object_policy(spec).owner == "tenants"]
    with run_empty_control_plane("v1.37.2", tmp_path_factory.mktemp("apiserver")) as api:
        for spec in sorted(objects, key=lambda spec: not spec.name.startswith("namespace/")):
            if not spec.name.startswith("resourcequota/"):  # No controller computes its usage.
                status, response = send(api, "", "PATCH", spec.path, json.loads(spec.manifest))
                assert status < 300, response

        def are_policies_active():
            """Use dry runs, because a member cannot change an open policy that was stored before the guard."""
            dry_run = "?dryRun=All"
            status, policy = send(api, DEVELOPER, "POST", POLICIES + dry_run, {"metadata": {"name": "a"}, "spec": OPEN})
            refusal = send(api, DEVELOPER, "DELETE", f"{POLICIES}/tenant{dry_run}")[1]
            is_protected = "fairlead-tenant-network-policies" in refusal.get("message", "")
            return (
                status < 300 and is_confined(policy) and is_protected and apply_binding(api, "probe", "edit")[0] < 300
            )

        eventually(are_policies_active, "the policies are active", 60)
        yield api


@pytest.mark.parametrize(
    "spec",
    [
        OPEN,
        {"podSelector": {}},
        {**OPEN, "ingress": [{"from": []}, {"from": [{"podSelector": {}}, {"namespaceSelector": {}}]}]},
        {
            **OPEN,
            "egress": [
                {"to": [{"ipBlock": {"cidr": "10.0.0.0/8"}}]},
                {"to": [{"podSelector": {}, "namespaceSelector": {}}]},
            ],
        },
    ],
)
def test_network_policy_of_a_chart_is_installed_but_opens_nothing(api, spec):
    for _ in ("install", "upgrade"):
        status, policy = apply_policy(api, "chart", spec)
        assert (status < 300, is_confined(policy)) == (True, True), policy
    assert send(api, DEVELOPER, "DELETE", f"{POLICIES}/chart")[0] == 200


def test_member_takes_over_the_policies_that_an_admin_deployed(api):
    networks = INTERNAL | {"front": {"name": "common"}}
    policies = IsolatedProject(
        "shop", TIERS, networks, Target(networks={"pod_cidrs": ["10.244.0.0/16", "fd00::/56"]})
    ).isolation
    for group, documents in (("", policies), (DEVELOPER, fit_isolation([policies], Target(is_tenant=True))[0])):
        for policy in documents:
            stored = send(api, group, "PATCH", f"{POLICIES}/{policy['metadata']['name']}", policy)[1]
            assert stored.get("spec") == policy["spec"], stored
    for policy in policies:
        path = f"{POLICIES}/{policy['metadata']['name']}"
        assert send(api, DEVELOPER, "PATCH", path, policy)[0] == (200 if is_confined(policy) else 403)
        assert send(api, DEVELOPER, "DELETE", path)[0] == 200


def test_only_an_admin_changes_the_isolation(api):
    assert send(api, DEVELOPER, "DELETE", f"{POLICIES}/fairlead-tenant-egress")[0] == 403
    assert [send(api, DEVELOPER, "DELETE", path)[0] for path in (f"{POLICIES}/tenant", POLICIES)] == [403, 403]
    assert send(api, "", "GET", f"{POLICIES}/tenant")[0] == 200
    assert not is_confined(apply_policy(api, "exception", OPEN, group="")[1])


@pytest.mark.parametrize(
    ("name", "spec", "annotations"), [("open", OPEN, {}), ("managed", {"podSelector": {}}, {OWNER: MANIFESTS})]
)
def test_member_cannot_change_or_delete_a_network_policy_of_an_admin(api, name, spec, annotations):
    assert apply_policy(api, name, spec, group="", annotations=annotations)[0] == 201
    assert apply_policy(api, name, spec)[0] == 403
    assert send(api, DEVELOPER, "DELETE", f"{POLICIES}/{name}")[0] == 403


@pytest.mark.parametrize(
    ("metadata", "status"),
    [
        ({"annotations": {OWNER: MANIFESTS}}, 403),
        ({"annotations": {PRUNE: "false"}}, 403),
        ({"labels": {PRUNE: "false"}}, 403),
        ({"finalizers": ["example.com/hold"]}, 403),
        ({"annotations": {"meta.helm.sh/release-name": "db"}, "labels": {"app": "db"}}, 201),
    ],
)
def test_member_cannot_mark_a_network_policy_to_be_kept(api, metadata, status):
    body = {"metadata": {"generateName": "marked-", **metadata}, "spec": OPEN}
    assert send(api, DEVELOPER, "POST", POLICIES, body)[0] == status


@pytest.mark.parametrize(
    ("group", "fields", "status"),
    [
        (DEVELOPER, {"message": "x" * 2000}, 201),
        (DEVELOPER, {"message": "x" * 20_000}, 403),
        (DEVELOPER, {"related": {"name": "x" * 20_000}}, 403),
        (DEVELOPER, {"metadata": {"name": "annotated", "annotations": {"a": "x" * 20_000}}}, 403),
        ("", {"message": "x" * 20_000}, 201),
    ],
)
def test_size_of_a_members_event_is_limited(api, group, fields, status):
    event = {"metadata": {"generateName": "event-"}, "involvedObject": {"namespace": "shop"}, **fields}
    actual, response = send(api, group, "POST", "/api/v1/namespaces/shop/events", event)
    assert (actual, "resulted in error" in response.get("message", "")) == (status, False), response


@pytest.mark.parametrize(("size", "status"), [(100, 201), (20_000, 403)])
def test_size_of_an_event_is_limited_in_the_events_api_too(api, size, status):
    event = {
        **dict.fromkeys(("action", "reason", "reportingController", "reportingInstance"), "test"),
        "metadata": {"generateName": "event-"},
        "eventTime": "2026-01-01T00:00:00.000000Z",
        "type": "Normal",
        "regarding": {"namespace": "shop", "name": "x" * size},
    }
    assert send(api, DEVELOPER, "POST", "/apis/events.k8s.io/v1/namespaces/shop/events", event)[0] == status


@pytest.mark.parametrize(("role", "substitute"), [("edit", ROLE), ("admin", ROLE), ("view", READER_ROLE)])
def test_built_in_role_grants_only_the_tenants_permissions(api, role, substitute):
    for _ in ("install", "upgrade"):
        status, binding = apply_binding(api, role, role)
        assert (status < 300, binding.get("roleRef", {}).get("name")) == (True, substitute), binding


@pytest.mark.parametrize(("name", "role"), [("root", "cluster-admin"), (READERS_BINDING, READER_ROLE)])
def test_binding_is_denied(api, name, role):
    assert apply_binding(api, name, role)[0] == 403


def test_role_for_leader_election_is_allowed(api):
    rules = [
        {"apiGroups": ["", "events.k8s.io"], "resources": ["events"], "verbs": ["create", "patch"]},
        {"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": ["get", "create", "update"]},
    ]
    assert send(api, DEVELOPER, "POST", f"{RBAC}/roles", {"metadata": {"name": "leader"}, "rules": rules})[0] == 201


@pytest.mark.parametrize(
    ("request_line", "allowed"),
    [
        ("list shop pods", {DEVELOPER, READER}),
        ("get shop-staging pods/log", {DEVELOPER, READER}),
        ("create shop-staging deployments.apps", {DEVELOPER}),
        ("get shop secrets", {DEVELOPER}),
        ("get shop pods/exec", {DEVELOPER}),
        ("create shop clusters.postgresql.cnpg.io", {DEVELOPER}),
        ("list shop clusters.postgresql.cnpg.io", {DEVELOPER, READER}),
        ("create shop poolers.postgresql.cnpg.io", set()),
        ("list - storageclasses.storage.k8s.io", {DEVELOPER, READER}),
        ("list - namespaces", set()),
        ("list blog pods", set()),
    ],
)
def test_permissions(api, request_line, allowed):
    verb, namespace, name = request_line.split()
    plural, _, group = name.partition(".")
    resource, _, subresource = plural.partition("/")
    attributes = {"verb": verb, "namespace": namespace.strip("-"), "group": group, "resource": resource}

    def is_allowed(members):
        spec = {"user": "member", "groups": [members], "resourceAttributes": {**attributes, "subresource": subresource}}
        _, review = send(api, "", "POST", "/apis/authorization.k8s.io/v1/subjectaccessreviews", {"spec": spec})
        return review["status"]["allowed"]

    assert set(filter(is_allowed, (DEVELOPER, READER))) == allowed
