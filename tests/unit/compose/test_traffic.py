"""The preview of connections that isolation cuts, the names of shared services, and copied credentials."""

import base64
import json
from types import SimpleNamespace
from urllib.parse import parse_qs, urlsplit

import pytest

from fairlead.api.v1 import clusters_pb2
from fairlead_cli.deploy import traffic
from fairlead_cli.deploy.copied_secrets import compare_secrets, find_copied_secrets
from fairlead_cli.deploy.session import Namespace
from fairlead_cli.deploy.traffic import read_network_facts, review_traffic
from fairlead_cli.deploy.translation.inputs import Target
from fairlead_cli.deploy.translation.objects import build_object, get_pod_template
from fairlead_cli.kubeconfigs.api_client import ApiError
from fairlead_controller.model.edition import Edition
from fairlead_testing.isolation import INTERNAL, TIERS, IsolatedProject, build_tenant_objects
from fairlead_testing.planner.world import build_cluster

DEFAULT = {"web": "default", "db": "default"}
EXTERNAL = {"common": {"name": "common", "external": True}}
URL = {"environment": {"DATABASE_URL": "postgres://ann:hunter2@db.shop/shop"}}


class Api:
    """Serves objects. A member can read only the namespace `shop`."""

    def __init__(self, *objects, is_member=False):
        self.objects = objects
        self.is_member = is_member
        self.listed = set()

    def get(self, path):
        url = urlsplit(path)
        parts = url.path.partition("/v1/")[2].split("/")
        if self.is_member and parts[:2] != ["namespaces", "shop"]:
            raise ApiError(403, "forbidden")
        namespace = parts[1] if len(parts) > 2 else None
        plural, *name = parts[2:] or parts
        self.listed.add(plural)
        found = [
            item
            for item in self.objects
            if plural.startswith(item["kind"].lower()[:-1]) and namespace in (None, item["metadata"].get("namespace"))
        ]
        if name:
            return next((item for item in found if [item["metadata"]["name"]] == name), None)
        is_managed = "managed-by" in parse_qs(url.query).get("labelSelector", [""])[0]
        return {"items": [item for item in found if not is_managed or item["metadata"].get("labels")]}


def run(project, *, is_isolated=True):
    """Return the live objects of a project. Version 0.6.0 did not isolate it."""
    objects = [item for item in project.objects if is_isolated or item not in project.isolation]
    for item in list(objects):
        if item["kind"] == "Deployment":
            name = item["metadata"]["name"]
            metadata = {"name": f"{name}-1", "namespace": project.name, "labels": project.get_pod(name).labels}
            objects.append({"kind": "Pod", "metadata": metadata, "spec": get_pod_template(item)["spec"]})
    return objects


def review(project, *live):
    api = Api(*live, is_member=project.target.is_tenant)
    result = review_traffic(Namespace(api, project.name), project.objects, project.target.is_tenant)
    assert "hunter2" not in repr(result)
    return result


def list_cuts(project, *live):
    """Return the subject of each warning, with the host that it names."""
    sentences = (text.split(". ")[0].split() for text in review(project, *live).warnings)
    return [(words[0], *(word for word in words if "." in word)) for words in sentences]


@pytest.mark.parametrize(
    ("spec", "is_cut"),
    [
        (URL, True),
        ({"environment": {"DB": "db.shop.svc.cluster.local."}}, True),
        ({"command": ["psql", "-h", "db.shop.svc"]}, True),
        ({"environment": {"A": "https://db.shop.example.com", "B": "mydb.shop:5432", "C": "db:5432"}}, False),
    ],
)
def test_first_isolation_names_the_workloads_of_other_namespaces(spec, is_cut):
    shop = IsolatedProject("shop", DEFAULT)
    reports = IsolatedProject("reports", {"job": "default"}, job=spec)
    cuts = list_cuts(shop, *run(shop, is_isolated=False), *run(reports, is_isolated=False))
    assert cuts == ([("job", "db.shop")] if is_cut else [])


def test_first_isolation_of_a_running_project_has_a_note():
    shop = IsolatedProject("shop", DEFAULT)
    assert [note.code for note in review(shop, *run(shop, is_isolated=False)).notes] == ["first-isolation"]
    assert not review(shop, *run(shop)).notes
    assert not review(shop).notes
    tenant = IsolatedProject("shop", TIERS, target=Target(is_tenant=True))
    assert not review(tenant, *run(tenant, is_isolated=False)).notes


def test_config_map_of_a_manifest_counts():
    shop = IsolatedProject("shop", DEFAULT)
    metadata = {"namespace": "monitoring", "name": "grafana"}
    config = {"kind": "ConfigMap", "metadata": metadata, "data": {"a.yaml": "url: db.shop:5432"}}
    pod = {"kind": "Pod", "metadata": metadata, "spec": {"volumes": [{"configMap": {"name": "grafana"}}]}}
    assert list_cuts(shop, *run(shop, is_isolated=False), config, pod) == [("grafana", "db.shop")]
    assert not list_cuts(shop, *run(shop, is_isolated=False), config)


@pytest.mark.parametrize("is_tenant", [False, True])
@pytest.mark.parametrize(
    ("variables", "is_cut"),
    [({"DB_HOST": "db"}, True), ({"A": "mysql://a:hunter2@db/a"}, True), ({"USER": "db", "B": "pg://db:a@app"}, False)],
)
def test_service_that_names_a_separate_service_is_cut_once(variables, is_cut, is_tenant):
    spec = {"environment": variables}
    shop = IsolatedProject("shop", TIERS, target=Target(is_tenant=is_tenant), proxy=spec, app=spec)
    tenant = build_tenant_objects(Edition.VERSION_0_7).values() if is_tenant else ()
    assert list_cuts(shop, *run(shop, is_isolated=False), *tenant) == ([("proxy", "db.shop")] if is_cut else [])
    assert not list_cuts(shop, *run(shop), *tenant)
    assert not list_cuts(shop, *tenant)


def test_rollback_reads_the_secrets_that_its_record_names():
    shop = IsolatedProject("shop", TIERS, proxy=URL)
    recorded = [{key: value for key, value in item.items() if key != "data"} for item in shop.objects]
    assert review_traffic(Namespace(Api(*run(shop, is_isolated=False)), "shop"), recorded, False).warnings


def test_loss_of_the_internet_and_of_an_own_policy_is_previewed_once():
    shop = IsolatedProject("shop", TIERS, INTERNAL)
    spec = {"podSelector": {}, "policyTypes": ["Ingress"]}
    own = {"kind": "NetworkPolicy", "metadata": {"namespace": "shop", "name": "deny"}, "spec": spec}
    assert list_cuts(shop, *run(shop, is_isolated=False), own) == [("NetworkPolicy",), ("db",)]
    assert not list_cuts(shop, *run(shop), own)


def test_either_project_that_leaves_a_shared_network_cuts_the_connection():
    shop = IsolatedProject("shop", {"db": "common"}, EXTERNAL)
    reports = IsolatedProject("reports", {"job": "common"}, EXTERNAL, job=URL)
    live = [*run(shop), *run(reports)]
    assert not list_cuts(shop, *run(shop, is_isolated=False), *run(reports))
    assert list_cuts(IsolatedProject("shop", {"db": "default"}), *live) == [("job", "db.shop")]
    assert list_cuts(IsolatedProject("reports", {"job": "default"}, job=URL), *live) == [("job", "db.shop")]


def test_unchanged_policies_read_no_pods_or_secrets_but_note_an_isolated_host():
    preview = IsolatedProject("preview", DEFAULT, web=URL)
    api = Api(*run(IsolatedProject("shop", DEFAULT)), *run(preview))
    result = review_traffic(Namespace(api, "preview"), preview.objects, False)
    assert (result.warnings, [(note.code, note.service) for note in result.notes]) == ([], [("isolated-host", "web")])
    assert api.listed.isdisjoint({"pods", "secrets"})


def read_facts(monkeypatch, api, name, addons=("networkPolicies",), **spec):
    response = clusters_pb2.GetClusterResponse(
        cluster={"addons": [{"name": addon} for addon in addons]},
        effective_spec_json=build_cluster(**spec).spec.model_dump_json(by_alias=True),
    )
    monkeypatch.setattr(traffic, "run_with_client", lambda *_: response)
    session = SimpleNamespace(has_controller=True, context=None, access=SimpleNamespace(cluster="lab"))
    return read_network_facts(session, Namespace(api, name))


def test_shared_service_resolves_by_its_name(monkeypatch):
    shop = IsolatedProject("shop", {"web": "common", "db": "common", "cache": "default"}, EXTERNAL)
    network = {"pods": "172.20.0.0/16", "domain": "k8s.test"}
    target = read_facts(monkeypatch, Api(*run(shop)), "reports", network=network)
    spec = {"environment": {"DB_HOST": "db", "A": "http://web", "B": "cache:6379"}}
    reports = IsolatedProject("reports", {"web": "common"}, EXTERNAL, target, web=spec)
    aliases = {item["metadata"]["name"]: item["spec"] for item in reports.isolation if item["kind"] == "Service"}
    assert aliases == {"db": {"type": "ExternalName", "externalName": "db.shop.svc.k8s.test"}}
    assert "172.20.0.0/16" in json.dumps(reports.isolation)
    private = IsolatedProject("shop", {"db": "default"})
    assert list_cuts(private, *run(shop), *run(reports)) == [("web", "db.shop")]


def test_confined_policy_of_a_tenant_offers_no_shared_service(monkeypatch):
    shop = IsolatedProject("shop", {"db": "common"}, EXTERNAL)
    member = IsolatedProject("blog", {"db": "default"}, target=Target(is_tenant=True))
    rule = {"from": [{"podSelector": {"matchLabels": shop.labels["db"]}}]}
    spec = {"podSelector": {}, "policyTypes": ["Ingress"], "ingress": [rule]}
    policy = build_object("NetworkPolicy", "blog", "own", spec=spec)
    target = read_facts(monkeypatch, Api(*run(shop), *run(member), policy), "reports")
    assert {namespace for _, _, namespace in target.networks["peers"]} == {"shop"}


def test_facts_show_whether_policies_are_enforced(monkeypatch):
    assert "not_enforced" not in read_facts(monkeypatch, Api(), "shop").networks
    assert "not_enforced" in read_facts(monkeypatch, Api(), "shop", addons=()).networks
    for edition in (Edition.VERSION_0_6, Edition.VERSION_0_7):
        target = read_facts(monkeypatch, Api(*build_tenant_objects(edition).values(), is_member=True), "shop")
        assert (target.is_tenant, "not_enforced" in target.networks) == (True, edition == Edition.VERSION_0_6)


@pytest.mark.parametrize(
    ("name", "value", "counts"),
    [
        ("DEBUG", "false", False),
        ("TZ", "Europe/Berlin", False),
        ("POSTGRES_USER", "postgres", False),
        ("REDIS_URL", "redis://cache:6379/0", False),
        ("ALLOW_EMPTY_PASSWORD", "yes", False),
        ("SECRET_KEY", "", False),
        ("PASSWORD_FILE", "/run/secrets/db", False),
        ("TOKEN_TTL", "86400", False),
        ("GIT_SHA", "79a821e5c9c149c1d52375b97d1be3553e1b107e", False),
        ("DB", "postgres://ann:hunter2@db/shop", True),
        ("CACHE", "redis://:hunter2@cache", True),
        ("ConnectionStrings__Main", "Server=a;Password=hunter2", True),
        ("DB_PASS", "hunter2", True),
        ("APP_KEY", "hunter2", True),
        ("STRIPE", "sk_live_4eC39HqLyjWDarjtT1zdp7dc", True),
    ],
)
def test_equal_credential_of_another_project_is_named(name, value, counts):
    shop, preview = (IsolatedProject(item, DEFAULT, web={"environment": {name: value}}) for item in ("shop", "preview"))
    session = SimpleNamespace(api=Api(*shop.objects, *preview.objects), own_namespaces=())
    sentences = find_copied_secrets(session, "preview", preview.objects)
    assert [(name in text, "shop" in text, value in text) for text in sentences] == (
        [(True, True, False)] if counts else []
    )


def test_equal_files_count_only_with_credentials():
    files = {
        "/etc/nginx.conf": "server_tokens off; ssl_ciphers ECDHE-RSA-AES128-GCM-SHA256; proxy_pass http://web:80;",
        "/etc/app.yaml": "database:\n  password: hunter2\n",
        "/run/secrets/db": "hunter2\n",
    }
    shop = IsolatedProject("shop", DEFAULT, web={"configs": [{"source": path, "target": path} for path in files]})
    shop.project.document["configs"] = {path: {"content": text} for path, text in files.items()}
    data = {str(index): base64.b64encode(text.encode()).decode() for index, text in enumerate(files.values())}
    [sentence] = compare_secrets(shop.objects, [{"metadata": {"namespace": "other"}, "data": data}])
    assert [path in sentence for path in files] == [False, True, True]


def test_member_compares_only_the_namespaces_of_the_tenant():
    shop, other, preview = (IsolatedProject(name, DEFAULT, web=URL) for name in ("shop", "other", "shop-pr"))
    session = SimpleNamespace(
        api=Api(*shop.objects, *other.objects, is_member=True), own_namespaces=["shop", "shop-pr"]
    )
    assert len(find_copied_secrets(session, "shop-pr", preview.objects)) == 1
