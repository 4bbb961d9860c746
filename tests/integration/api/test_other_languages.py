"""The API as a client without Fairlead's libraries uses it: charts, kubeconfigs and the TypeScript example."""

import base64
import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from structlog.testing import capture_logs

from fairlead import Client, Denied, Invalid, read_source
from fairlead.api.v1.clusters_pb2 import ChartSource, ClusterSource
from fairlead.api.v1.kubeconfigs_pb2 import KubernetesAccess
from fairlead.client import contexts
from fairlead_testing.controller.cluster_client import SPEC
from fairlead_testing.controller.helm_agent import pack_chart, run_helm_agent
from fairlead_testing.doc_pages import ROOT
from fairlead_wire.kubernetes.helm_releases import parse_request
from fairlead_wire.protocol.object_targets import HelmTarget
from fairlead_wire.security.identity import Role, build_csr, generate_key

EXAMPLE = "docs/examples/typescript"
LAB = "clusters/lab"
RELEASE = "shop/db"
CHART_SPEC = SPEC + "  charts: [{name: db, namespace: shop, chart: db.tgz, valuesFiles: [values.yaml]}]\n"
VALUES = "password: correct-horse-battery\n" + "# longer than an ordinary string field\n" * 100


@pytest.fixture
def client(beside):
    with Client() as client:
        yield client


@pytest.fixture
def helm_agent(beside, spec):
    """An agent that supports Helm. The current directory has a spec with a chart."""
    spec.write_text(CHART_SPEC)
    Path("db.tgz").write_bytes(pack_chart())
    Path("values.yaml").write_text(VALUES)
    return beside.do(beside.keep(run_helm_agent(beside.server)))


def build_source(values=(VALUES,), key=RELEASE, **fields):
    chart = ChartSource(archive=pack_chart(), values_yaml=values)
    return ClusterSource(spec_yaml=CHART_SPEC, charts={key: chart}, **fields)


def read_assigned_values(agent):
    [release] = (item for item in agent.assigned.objects if isinstance(item.target, HelmTarget))
    return parse_request(release.manifest).chart.values


def read_user(kubeconfig):
    """Return the decoded certificate and key of a kubeconfig, by field name."""
    [entry] = yaml.safe_load(kubeconfig)["users"]
    return {name: base64.b64decode(data) for name, data in entry["user"].items()}


def assert_complete(kubeconfig):
    user = read_user(kubeconfig)
    certificate = x509.load_pem_x509_certificate(user["client-certificate-data"])
    assert certificate.public_key() == serialization.load_pem_private_key(user["client-key-data"], None).public_key()
    cluster = yaml.safe_load(kubeconfig)["clusters"][0]["cluster"]
    assert cluster["server"] == "https://192.0.2.11:6443"
    authority = x509.load_pem_x509_certificate(base64.b64decode(cluster["certificate-authority-data"]))
    certificate.verify_directly_issued_by(authority)


def test_chart_field_is_equivalent_to_the_released_file(helm_agent, client):
    pin = client.clusters.plan_cluster(source=read_source("cluster.yaml")).pin
    client.wait(client.clusters.apply_cluster(source=build_source(), pin=pin).operation)
    assert read_assigned_values(helm_agent) == (VALUES,)


def test_incomplete_or_ambiguous_chart_is_rejected(client):
    sources = {
        "spec.charts.0.valuesFiles": build_source(values=()),
        f'charts["{RELEASE}"]': build_source(key="db"),
        "`files`": build_source(files={f"chart:{RELEASE}": "{}"}),
    }
    for term, source in sources.items():
        with pytest.raises(Invalid) as caught:
            client.clusters.validate_cluster(source=source)
        assert term in " ".join(map(str, (caught.value, *caught.value.problems)))


def test_generated_key_is_only_in_the_response(beside, cluster, client):
    with capture_logs() as logs:
        kubeconfig = client.clusters.issue_kubeconfig(name=LAB, generate_key=True).kubeconfig
    assert_complete(kubeconfig)
    records = list(client.kubeconfigs.all_kubeconfigs())
    audit = list(client.audit.all_audit())
    assert [record.requester for record in records] == ["anna"]
    assert "IssueKubeconfig" in str(audit)
    key = read_user(kubeconfig)["client-key-data"]
    kept = str((logs, records, audit, list(client.events.all_events())))
    assert key.splitlines()[2].decode() not in kept
    assert base64.b64encode(key).decode() not in kept


def test_limited_kubeconfig_is_complete(cluster, client):
    access = KubernetesAccess(read_only=True)
    kubeconfig = client.kubeconfigs.issue_static_credential(name=LAB, access=access, generate_key=True).kubeconfig
    assert_complete(kubeconfig)
    assert yaml.safe_load(kubeconfig)["current-context"] == "fairlead-lab+read-only"
    certificate = x509.load_pem_x509_certificate(read_user(kubeconfig)["client-certificate-data"])
    assert "cluster-admins" not in certificate.subject.rfc4514_string()


def test_operator_cannot_get_a_generated_key(beside, cluster):
    with Client(beside.context("operator", Role.OPERATOR, "olga")) as client, pytest.raises(Denied):
        client.clusters.issue_kubeconfig(name=LAB, generate_key=True)


def test_pem_csr_gets_a_kubeconfig_without_a_key(cluster, client):
    key = generate_key()
    csr = x509.load_der_x509_csr(build_csr(key)).public_bytes(serialization.Encoding.PEM)
    for fields in ({}, {"csr": csr, "generate_key": True}, {"csr": csr[:100]}):
        with pytest.raises(Invalid):
            client.clusters.issue_kubeconfig(name=LAB, **fields)
    assert list(client.kubeconfigs.all_kubeconfigs()) == []
    user = read_user(client.clusters.issue_kubeconfig(name=LAB, csr=csr).kubeconfig)
    assert list(user) == ["client-certificate-data"]
    assert x509.load_pem_x509_certificate(user["client-certificate-data"]).public_key() == key.public_key()


def test_typescript_lock_file_has_hashes_and_no_registry():
    packages = json.loads((ROOT / EXAMPLE / "package-lock.json").read_text())["packages"]
    del packages[""]
    assert all("integrity" in package and "resolved" not in package for package in packages.values())


@pytest.mark.external  # needs Node.js and the npm registry
@pytest.mark.timeout(900)
def test_typescript_example_applies_a_chart_and_gets_a_kubeconfig(beside, helm_agent, spec, tmp_path):
    example = tmp_path / EXAMPLE
    shutil.copytree(ROOT / EXAMPLE, example, ignore=shutil.ignore_patterns("node_modules", "build"))
    (tmp_path / "proto").symlink_to(ROOT / "proto")
    for arguments in (("ci", "--ignore-scripts", "--no-audit"), ("run", "build")):
        subprocess.run(["npm", *arguments], cwd=example, check=True, timeout=360)

    def run_example():
        credential = contexts.context_path("test", beside.folder)
        command = ["node", example / "build/js/apply.js", credential, spec, RELEASE, "db.tgz", "values.yaml"]
        environment = {**os.environ, "no_grpc_proxy": "127.0.0.1"}
        return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=80, check=False)

    applied = run_example()
    assert applied.returncode == 0, applied.stderr
    assert RELEASE in applied.stdout
    assert read_assigned_values(helm_agent) == (VALUES,)
    kubeconfig = Path("admin.kubeconfig")
    assert_complete(kubeconfig.read_text())
    assert kubeconfig.stat().st_mode & 0o777 == 0o600

    spec.write_text(CHART_SPEC + "  netwrok: {}\n")
    rejected = run_example()
    assert rejected.returncode == 1
    assert "cluster.yaml:7 spec.netwrok" in rejected.stderr
