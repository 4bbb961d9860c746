"""A team with only a tenant's invitation ships an application on a default installation.

The tests run in the order of this file. The fleet's admin acts only in the fixtures, and in the last three tests.
"""

import csv
import json
import shlex
from dataclasses import dataclass, replace
from pathlib import Path

import pytest
import yaml

from fairlead_cli.lab import network
from fairlead_cli.lab.host import docker
from fairlead_cli.lab.names import Lab
from fairlead_testing.images.engine_image import get_docker_socket
from fairlead_testing.lab import cloudnative_pg
from fairlead_testing.lab.installed_cluster import install_from_bundle
from fairlead_testing.lab.systemd_servers import cut_power, run_on_server
from fairlead_testing.lab.workloads import build_pod, eventually, wait_for_value
from fairlead_testing.lab.workstation import Workstation
from fairlead_testing.pebble import fetch_https, run_pebble
from fairlead_testing.s3_server import run_s3_server
from fairlead_testing.soak.cluster import APPLY, CLUSTER, SSH_OPTIONS, Soak

pytestmark = pytest.mark.timeout(1800)
LAB = Lab("team", 3)
HOST = "shop.site.test"
IMAGE = "main.fairlead.internal/shop/web"
TENANTS = {"shop": {"domains": [HOST], "cpu": 2, "memory": "6Gi", "storage": "40Gi"}, "blog": {}, "wiki": {}}
APP = f"""
{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: uploads}}, spec: {{accessModes: [ReadWriteOnce],
  resources: {{requests: {{storage: 100Mi}}}}}}}}
---
{{apiVersion: apps/v1, kind: Deployment, metadata: {{name: web}}, spec: {{selector: {{matchLabels: {{app: web}}}},
  template: {{metadata: {{labels: {{app: web}}}}, spec: {{
  volumes: [{{name: uploads, persistentVolumeClaim: {{claimName: uploads}}}}],
  containers: [{{name: web, image: "{IMAGE}:1", volumeMounts: [{{name: uploads, mountPath: /uploads}}]}}]}}}}}}}}
---
{{apiVersion: v1, kind: Service, metadata: {{name: web}}, spec: {{selector: {{app: web}}, ports: [{{port: 80}}]}}}}
---
{{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {{name: web}}, spec: {{rules: [{{host: {HOST},
  http: {{paths: [{{path: /, pathType: Prefix, backend: {{service: {{name: web, port: {{number: 80}}}}}}}}]}}}}]}}}}
"""


@dataclass
class Member:
    """A user of the workstation with separate contexts, and access to this machine's Docker."""

    user: Workstation
    name: str
    settings: str = ""

    def run(self, line, code=0):
        home = self.user.home / self.name
        variables = f"HOME={home} DOCKER_HOST=unix://{get_docker_socket()} {self.settings}"
        self.user.run(f"mkdir -p {home}", is_quiet=True)
        with_docker = replace(self.user, groups=(Path(get_docker_socket()).stat().st_gid,))
        return with_docker.run(f"{variables} sh -c {shlex.quote(line)}", code)

    def json(self, line):
        return json.loads(self.run(f"{line} -o json"))


def build_site(version):
    dockerfile = f"FROM nginx\nRUN echo version {version} >/usr/share/nginx/html/index.html\n"
    docker.run("build", "--tag", f"shop/web:{version}", "-", stdin=dockerfile)


def invite(admin, name, options):
    invitation = admin.run(f"fairlead user invite {name} {options}")
    (admin.home / f"{name}.invitation").write_text(invitation)
    return Member(admin, name)


@pytest.fixture(scope="module")
def services(tmp_path_factory):
    """The installation with two tenants, HTTPS, backups and the database operator."""
    with install_from_bundle(LAB) as cluster:
        fleet = Soak(cluster.user, LAB)
        host = str(network.require_addresses(LAB).host)
        address = cluster.address(LAB.nodes[0])
        with (
            run_pebble(tmp_path_factory.mktemp("acme") / "pebble", host, 86_400) as pebble,
            run_s3_server(host, LAB.directory, is_persistent=True) as s3,
        ):
            pebble.hosts.set(HOST, address)
            (fleet.user.home / "credentials").write_text(s3.credentials_file.read_text())
            options = f"--endpoint {s3.endpoint} --credentials-file credentials"
            fleet.user.run(f"fairlead backup set-s3 {s3.build_url('fleet')} {options}")
            records = (
                "@ 5 IN SOA ns admin 1 60 60 60 5",
                "@ 5 IN NS ns",
                *(f"{name} 5 IN A {address}" for name in ("ns", "shop")),
            )
            (fleet.user.home / "site.zone").write_text("\n".join((*records, "")))
            fleet.edit_spec(
                tenants=TENANTS,
                tenantOperators={"cnpg-system": {"resources": ["clusters.postgresql.cnpg.io"]}},
                addons={"ingress": {"acme": pebble.settings}},
                dns={"zones": {"site.test": "site.zone"}},
            )
            fleet.user.run(APPLY)
            for node in LAB.nodes:
                run_on_server(node, "ufw allow 7070/tcp")  # as the guide requires for members
            for image in cloudnative_pg.build_images():
                fleet.push_image(image)
            (fleet.user.home / "cnpg.json").write_text(
                "\n".join(map(json.dumps, cloudnative_pg.read_operator_objects()))
            )
            fleet.kubectl("apply --server-side --force-conflicts -f cnpg.json")
            yield fleet, lambda: (fetch_https(HOST, address, pebble.root) or [None])[0]


@pytest.fixture(scope="module")
def fleet(services):
    return services[0]


@pytest.fixture(scope="module")
def fetch_site(services):
    return services[1]


@pytest.fixture(scope="module")
def alice(fleet):
    member = invite(fleet.user, "alice", "--tenant shop --role admin")
    member.run("fairlead login --force <alice.invitation")
    return member


@pytest.fixture(scope="module")
def bob(fleet):
    member = invite(fleet.user, "bob", "--tenant blog")
    member.run("fairlead login --force <bob.invitation && fairlead kubeconfig --merge")
    return member


def test_five_commands_lead_from_an_invitation_to_https(alice, fetch_site):
    """The first command is the login."""
    (alice.user.home / "app.yaml").write_text(APP)
    build_site(1)
    alice.run("fairlead images push shop/web:1")
    alice.run("fairlead kubeconfig --merge")
    alice.run("kubectl apply -f app.yaml")
    wait_for_value(fetch_site, "version 1", 300)
    assert HOST in alice.run("fairlead status")


def test_ci_deploys_a_second_version_that_a_member_rolls_back(alice, fetch_site):
    secret = alice.run("fairlead user create ci --role developer --out - | base64 -w0")
    ci = Member(alice.user, "ci", f"FAIRLEAD_CREDENTIAL={secret}")
    build_site(2)
    ci.run("fairlead images push shop/web:2 && fairlead kubeconfig --merge")
    ci.run(f"kubectl set image deployment/web web={IMAGE}:2")
    ci.run("kubectl rollout status deployment/web --timeout=3m")
    wait_for_value(fetch_site, "version 2")
    alice.run("kubectl rollout undo deployment/web && kubectl rollout status deployment/web --timeout=3m")
    wait_for_value(fetch_site, "version 1")


def test_pod_reaches_only_the_ingress_ports_of_each_node(fleet, alice):
    for node in LAB.nodes:
        for port, code in ((443, 0), (7072, 124)):
            connect = f"timeout 3 bash -c '</dev/tcp/{fleet.installed.address(node)}/{port}'"
            alice.run(f"kubectl exec deployment/web -- {connect}", code)


def test_neighbor_cannot_run_the_cached_image(alice, bob):
    pod = alice.json("kubectl get pods --selector app=web --field-selector status.phase=Running")["items"][0]
    status = pod["status"]["containerStatuses"][0]
    digest = status["imageID"].rpartition("@")[2]
    placement = {"spec": {"nodeSelector": {"kubernetes.io/hostname": pod["spec"]["nodeName"]}}}
    references = (pod["spec"]["containers"][0]["image"], status["imageID"], digest, f"nginx@{digest}", "shop/web:1")
    for number, reference in enumerate(references):
        options = f"--image={reference} --image-pull-policy=Never --overrides={shlex.quote(json.dumps(placement))}"
        bob.run(f"kubectl run copy-{number} {options} || true")

    def list_waiting_reasons():
        pods = bob.json("kubectl get pods")["items"]
        states = [container["state"] for pod in pods for container in pod["status"].get("containerStatuses", ())]
        reasons = [state.get("waiting", {}).get("reason", "started") for state in states]
        return [reasons] if len(reasons) == len(pods) and "ContainerCreating" not in reasons else None

    [reasons] = eventually(list_waiting_reasons, "the kubelet has looked for each admitted image")
    assert set(reasons) <= {"ErrImageNeverPull"}
    assert "web" not in bob.run("fairlead images ls -o json")
    bob.run("kubectl delete pods --all")


def test_member_restores_a_volume(alice):
    alice.run("kubectl exec deployment/web -- sh -c 'echo photo >/uploads/a'")
    alice.run("fairlead volume backup uploads -y")
    alice.run("kubectl exec deployment/web -- rm /uploads/a")
    alice.run("fairlead volume restore uploads -y")
    assert alice.run("kubectl exec deployment/web -- cat /uploads/a").strip() == "photo"
    alice.run("fairlead volume confirm uploads -y")


def test_member_creates_a_database(alice):
    (alice.user.home / "db.json").write_text(json.dumps(cloudnative_pg.read_database_object()))
    dry_run = "kubectl apply --dry-run=server -f db.json 2>&1 || true"
    eventually(lambda: "server dry run" in alice.run(dry_run), "the operator's webhook responds", 300)
    alice.run("kubectl apply -f db.json")
    alice.run("kubectl wait clusters.postgresql.cnpg.io/db --for=condition=Ready --timeout=10m")
    assert alice.run("kubectl exec db-1 -c postgres -- psql -tAc 'select 6 * 7'").strip() == "42"


def test_member_sees_the_usage_of_only_their_tenant(alice):
    def read_usage():
        rows = list(csv.DictReader(alice.run("fairlead tenant usage -o csv").splitlines()))
        return rows if any(float(row["cpu_requested_hours"] or 0) > 0 for row in rows) else None

    assert {row["tenant"] for row in eventually(read_usage, "the usage has a sample", 600)} == {"shop"}


def test_pod_gets_a_user_namespace_and_a_bandwidth_limit(fleet, bob):
    fleet.edit_spec(tenants={"blog": {"userNamespaces": True, "bandwidth": "100M"}})
    fleet.user.run(APPLY)
    node = LAB.nodes[1]
    # A user namespace can mount /proc only if the server has a complete one, but a lab server hides parts of /proc.
    run_on_server(node, "mkdir -p /var/lib/kubelet/proc && mount -t proc proc /var/lib/kubelet/proc")
    (bob.user.home / "pod.json").write_text(json.dumps(build_pod("limited", node)))
    bob.run("kubectl apply -f pod.json && kubectl wait pod/limited --for=condition=Ready --timeout=3m")
    assert bob.run("kubectl exec limited -- cat /proc/self/uid_map").split()[1] != "0"
    assert run_on_server(node, "tc qdisc show").count("rate 100Mbit") == 2
    bob.run("kubectl delete pod limited")
    run_on_server(node, "umount /var/lib/kubelet/proc")


def delete_tenant(fleet, name):
    spec = fleet.user.home / "cluster.yaml"
    document = yaml.safe_load(spec.read_text())
    del document["spec"]["tenants"][name]
    spec.write_text(yaml.safe_dump(document))
    fleet.user.run(APPLY)


def test_revoked_member_and_deleted_tenant_stay_that_way_after_an_etcd_restore(fleet, alice, bob):
    can_list_pods = "kubectl auth can-i list pods -n blog --as carol --as-group fairlead:tenant:blog:developers"
    fleet.user.run(can_list_pods)
    snapshot, _ = fleet.create_snapshot()
    fleet.user.run("fairlead user revoke alice --tenant shop -y")
    delete_tenant(fleet, "blog")
    fleet.user.run(f"fairlead snapshot restore {snapshot} --yes {CLUSTER}")
    fleet.user.run(f"fairlead rollout confirm {CLUSTER} -y")
    fleet.user.run(can_list_pods, 1)
    for member in (alice, bob):
        member.run("fairlead kubeconfig --merge", 1)


def test_takeover_keeps_members_and_the_revocations_just_before_it(fleet, alice, bob):
    teams = {"carol": "shop", "dave": "shop", "erin": "wiki"}
    carol, dave, erin = (invite(fleet.user, name, f"--tenant {tenant} --role admin") for name, tenant in teams.items())
    for member in (carol, dave, erin):
        member.run(f"fairlead login --force <{member.name}.invitation")
    secret = carol.run("fairlead user create deploy --role developer --out - | base64 -w0")
    ci = Member(fleet.user, "deploy", f"FAIRLEAD_CREDENTIAL={secret}")
    delete_tenant(fleet, "wiki")
    fleet.user.run("fairlead user revoke dave --tenant shop -y")

    cut_power(LAB.nodes[0])
    fleet.user.run(f"fairlead controller --host {LAB.nodes[1]} restore {SSH_OPTIONS}")

    for member in (carol, ci):
        assert [tenant["name"] for tenant in member.json("fairlead tenant ls")] == ["shop"]
    for member in (alice, bob, dave, erin):
        assert "shop" not in member.run("fairlead tenant ls -o json || true")
        member.run("fairlead kubeconfig --merge", 1)
