"""The cluster enforces the isolation of projects and their networks, also after a project becomes a tenant."""

import socket

import pytest

from fairlead_testing.lab.developer import Developer
from fairlead_testing.lab.workloads import eventually

pytestmark = pytest.mark.timeout(900)

STORE = """
services:
  proxy: {image: nginx, expose: [80], networks: [front]}
  app: {image: nginx, expose: [80], networks: [front, back]}
  db: {image: nginx, expose: [80], networks: [back, data]}
networks:
  front:
  back: {internal: true}
  data: {name: store-data, internal: true}
"""
REPORTS = """
services:
  web: {image: nginx, expose: [80]}
  export: {image: nginx, expose: [80], networks: [data], environment: {DB_HOST: db}}
networks:
  data: {name: store-data, external: true}
"""
WITHIN_STORE = {"proxy app": True, "app db": True, "db app": True, "proxy db": False, "db proxy": False}


def can_connect(user, service, host, port=80):
    return user.succeeds(f"fairlead app exec {service} timeout 3 bash -c 'exec 3<>/dev/tcp/{host}/{port}'")


def expect_connections(user, expected):
    """Wait for the result of each "SERVICE HOST [PORT]", because every node applies a change separately."""
    for text, is_allowed in expected.items():
        eventually(
            lambda text=text, is_allowed=is_allowed: can_connect(user, *text.split()) == is_allowed,
            f"the connection `{text}` is {'allowed' if is_allowed else 'blocked'}",
            30,
        )


def test_projects_and_networks_are_isolated(deploy_lab, tmp_path):
    store = deploy_lab.admin("store")
    reports = deploy_lab.admin("reports")
    for user, text in ((store, STORE), (reports, REPORTS)):
        user.write({"compose.yaml": text})
        user.run("fairlead deploy")
    # The lab has no internet, so a node's ingress port stands for a public site.
    site = deploy_lab.addresses[0]
    within_store = WITHIN_STORE | {f"app {site} 443": True, f"db {site} 443": False}
    expect_connections(store, within_store | {"db export.reports": True, "app export.reports": False})
    expect_connections(reports, {"export db": True, "export app.store": False, "web db.store": False})

    reports.run("kubectl -n reports expose deployment web --name=public --type=NodePort --port=80")
    port = reports.json("kubectl -n reports get service public")["spec"]["ports"][0]["nodePort"]
    for address in deploy_lab.addresses:
        eventually(lambda address=address: is_open(address, port), f"{address} serves the NodePort", 30)
    reports.run("kubectl -n reports delete service public")

    credential = store.run("fairlead user create store-ci --project store -f ../cluster.yaml --yes --out -")
    expect_connections(reports, {"export db": False})
    ci = Developer(tmp_path, "store", {"FAIRLEAD_CREDENTIAL": credential})
    ci.write({"compose.yaml": STORE})
    ci.run("fairlead deploy --yes")
    expect_connections(ci, within_store)

    ci.run("fairlead app rm store --yes")
    reports.run("fairlead app rm reports --yes")
    remaining = store.json("kubectl get networkpolicies -A -l app.kubernetes.io/managed-by=fairlead-deploy")["items"]
    assert {item["metadata"]["namespace"] for item in remaining}.isdisjoint({"store", "reports"})


def is_open(address, port):
    with socket.socket() as connection:
        connection.settimeout(3)
        return connection.connect_ex((address, port)) == 0
