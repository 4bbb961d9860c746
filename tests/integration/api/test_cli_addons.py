"""Add-ons, tenants and manifests through the CLI, over real gRPC."""

import json
import re
import shutil
from base64 import b64decode
from datetime import timedelta

import pytest
import yaml
from cryptography import x509

from fairlead_controller.pki.signing import BACKDATE_PERIOD
from fairlead_testing.controller.cli_runner import SPEC

pytestmark = pytest.mark.slow

OBJECT = "apiVersion: v1\nkind: {}\nmetadata: {{name: {}}}\n---\n"


@pytest.fixture
def manifests(spec):
    directory = spec.parent / "manifests"
    (directory / "more").mkdir(parents=True)
    (directory / "README.md").write_text("# Ours: {")
    (directory / "._a.yaml").write_bytes(b"\0\5")
    (directory / "a.YML").write_text(OBJECT.format("ConfigMap", "a"), "utf-16", newline="\r\n")
    spec.write_text(f"{SPEC}  manifests: [manifests/]\n")
    return directory


def test_new_cluster_has_the_default_addons(fairlead, cluster):
    assert re.search(r"lab +metricsServer +healthy", fairlead("status").out)
    [cluster_status] = json.loads(fairlead("status", "-o", "json").out)["clusters"]
    assert [addon["name"] for addon in cluster_status["addons"]] == ["localStorage", "metricsServer", "networkPolicies"]


def test_always_pull_images_cluster_gets_no_default_addons(beside, fairlead, spec):
    beside.agent("lab-1")
    spec.write_text(SPEC + "  components: {kube-apiserver: {args: {enable-admission-plugins: AlwaysPullImages}}}\n")
    planned = fairlead("plan", "-f", "cluster.yaml").out
    assert ("no default add-ons" in planned, "network-policies" in planned) == (True, False)
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    assert "ADD-ON" not in fairlead("status").out


def test_plan_lists_pruned_and_retained_objects(fairlead, cluster, manifests):
    secrets = "".join(OBJECT.format("Secret", f"s{n}") for n in range(20))
    (manifests / "more" / "b.yaml").write_text(secrets + OBJECT.format("PersistentVolumeClaim", "rows"))
    assert "+ object configmap/default/a" in fairlead("plan", "-f", "cluster.yaml").out
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    assert fairlead("plan", "-f", "cluster.yaml").code == 0
    shutil.rmtree(manifests / "more")
    planned = fairlead("plan", "-f", "cluster.yaml").out
    assert set(re.findall(r"- remove (\S+)", planned)) == {f"secret/default/s{n}" for n in range(20)}
    assert "persistentvolumeclaim/default/rows is kept" in fairlead("plan", "-f", "cluster.yaml", "-o", "json").out


def test_dangling_manifest_symlink_fails_the_apply(fairlead, cluster, manifests):
    (manifests / "b.yaml").symlink_to("gone.yaml")
    fairlead("apply", "-f", "cluster.yaml").expect_error("manifests/b.yaml", "No such file")


def test_object_in_both_addon_and_manifests_is_rejected(fairlead, cluster, manifests):
    (manifests / "b.yaml").write_text(OBJECT.format("Namespace", "fairlead-metrics"))
    fairlead("apply", "-f", "cluster.yaml").expect_error(
        "spec.manifests", "namespace/fairlead-metrics", "metricsServer"
    )


@pytest.mark.parametrize(
    ("line", "terms"),
    [
        ("addons: {loadBalancer: {addresses: [192.0.2.0/27]}}", ("spec.addons.loadBalancer.addresses", "lab-1")),
        ("tenants: {shop: {runtime: runsc}}", ("spec.tenants.shop.runtime", "runsc", "daemon.json")),
    ],
)
def test_spec_that_does_not_fit_the_nodes_is_rejected(fairlead, cluster, spec, line, terms):
    spec.write_text(f"{SPEC}  {line}\n")
    fairlead("apply", "-f", "cluster.yaml").expect_error(*terms)


def test_kubeconfig_is_issued_for_a_tenant_admin(fairlead, cluster, spec):
    spec.write_text(f"{SPEC}  tenants: {{shop: {{admins: [alice]}}}}\n")
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    kubeconfig = yaml.safe_load(
        fairlead("kubeconfig", "lab", "--static", "--tenant", "shop", "--user", "alice", "--ttl", "8h").out
    )
    certificate = x509.load_pem_x509_certificate(b64decode(kubeconfig["users"][0]["user"]["client-certificate-data"]))
    assert certificate.subject.rfc4514_string() == "CN=tenant:shop:alice"
    assert certificate.not_valid_after_utc - certificate.not_valid_before_utc == timedelta(hours=8) + BACKDATE_PERIOD
    assert (kubeconfig["current-context"], kubeconfig["contexts"][0]["context"]["namespace"]) == (
        "fairlead-lab/shop/alice",
        "shop",
    )
    for arguments, terms in {
        "--user alice": ("--tenant", "--user"),
        "--tenant shop --user bob": ("bob", "spec.tenants.shop.admins"),
        "--tenant blog --user alice": ("blog not found", "shop"),
        "--ttl 400d": ("365d",),
    }.items():
        refused = fairlead("kubeconfig", "lab", "--static", *arguments.split())
        refused.expect_error(*terms)
        assert refused.out == ""
