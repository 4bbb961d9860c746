"""A restore takes the Kubernetes objects back in time, but not the spec, the keys or the contents of volumes.

The tests examine one restore on one server, and run in order. The last test deletes the cluster.
"""

from __future__ import annotations

import json
from base64 import b64decode
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import pytest
import yaml

from fairlead.api.v1 import restores_pb2
from fairlead_agent.components.draining import CORDON_ANNOTATION
from fairlead_cli.lab.controller import api
from fairlead_cli.lab.names import Lab, PodRuntime
from fairlead_controller.plan import ports
from fairlead_controller.plan.desired.certificates import get_tenant_user_name
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.credentials import Credential, Endpoint
from fairlead_testing.lab.labs import run_bare_servers
from fairlead_testing.lab.workloads import (
    build_admin_binding,
    build_object,
    build_pod,
    build_pvc,
    build_stateful_set,
    build_template,
    eventually,
)
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason

NAME, NODE, FORMER_ADMIN = "reconciled", "reconciled-1", "contractor"
OLD_TENANTS = {"shop": {"admins": ["alice", "bob"]}, "blog": {"admins": ["carol"]}}
NEW_TENANTS = {"shop": {"admins": ["alice"]}}
WEBHOOK = "validatingwebhookconfiguration/absent"
TOKEN_SECRET = {
    "apiVersion": "v1",
    "kind": "Secret",
    "metadata": {"name": "robot", "annotations": {"kubernetes.io/service-account.name": "default"}},
    "type": "kubernetes.io/service-account-token",
}


@dataclass(frozen=True)
class Restore:
    """A completed restore. `directories` has the directory of each claim from before the restore.

    `node` and `is_webhook_blocking` describe the cluster right after the restore.
    """

    lab: LabCluster
    snapshot: str
    preview: dict[str, Any]
    directories: dict[str, str]
    old_token: Credential
    node: dict[str, Any]
    is_webhook_blocking: bool

    @property
    def effects(self) -> str:
        return "\n".join(self.preview["effects"])

    def read_shared_file(self, name: str) -> list[str]:
        return self.lab.shell(NODE, f"cat {self.directories['shared']}/{name}").split()


def build_job_spec(name: str, script: str) -> dict[str, Any]:
    return {"template": build_template(name, script=script, claim="shared", restartPolicy="Never")}


def build_webhook() -> dict[str, Any]:
    """Build a fail-closed webhook without a Service. It blocks two requests that the reconciliation must send."""
    rules = (("rbac.authorization.k8s.io", "clusterrolebindings", "DELETE"), ("", "persistentvolumes", "CREATE"))
    webhook = {
        "name": "absent.example.internal",
        "admissionReviewVersions": ["v1"],
        "clientConfig": {"service": {"namespace": "default", "name": "absent"}},
        "failurePolicy": "Fail",
        "sideEffects": "None",
        "timeoutSeconds": 1,
        "rules": [
            {"apiGroups": [group], "apiVersions": ["v1"], "resources": [resource], "operations": [operation]}
            for group, resource, operation in rules
        ],
    }
    kind = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration"}
    return {**kind, "metadata": {"name": "absent"}, "webhooks": [webhook]}


def is_webhook_blocking(lab: LabCluster) -> bool:
    result = lab.kubectl.try_run("delete", "clusterrolebinding/system:basic-user", "--dry-run=server")
    return "absent.example.internal" in result.errors


def set_drain_cordon(lab: LabCluster, is_cordoned: bool) -> None:
    """Patch the Node as an agent does for a drain."""
    metadata = {"annotations": {CORDON_ANNOTATION: "true" if is_cordoned else None}}
    patch = {"metadata": metadata, "spec": {"unschedulable": is_cordoned or None}}
    lab.kubectl("patch", "node", NODE, "--type=merge", "--field-manager=fairlead", "--patch", json.dumps(patch))


def remove_webhook_and_cordon(lab: LabCluster) -> None:
    lab.kubectl("delete", WEBHOOK, "--ignore-not-found")
    set_drain_cordon(lab, False)


def find_directory(lab: LabCluster, claim: str) -> str:
    """Wait until a claim is bound, and return its directory on the node."""
    return lab.kubectl.read(f"pv/{lab.kubectl.read(f'pvc/{claim}', '.spec.volumeName')}", ".spec.local.path")


def read_token(lab: LabCluster) -> Credential:
    token = b64decode(lab.kubectl.read("secret/robot", ".data.token")).decode()
    return Credential(headers={"Authorization": f"Bearer {token}"})


def is_accepted(lab: LabCluster, token: Credential) -> bool:
    return token.is_accepted_by(Endpoint(NODE, lab.address(NODE), ports.APISERVER, "/api"))


def has_access(lab: LabCluster, user: str, namespace: str = "default") -> bool:
    """Return whether a user may list the pods of a namespace. A failed request is not a denial."""
    result = lab.kubectl.in_namespace(namespace).try_run("auth", "can-i", "list", "pods", f"--as={user}")
    assert result.output.startswith(("yes", "no")), result.errors
    return result.output.startswith("yes")


def apply_manifests(lab: LabCluster, *objects: dict[str, Any], tenants: dict[str, Any]) -> None:
    path = lab.directory / "manifests.yaml"
    path.write_text(yaml.safe_dump_all(objects))
    lab.apply(manifests=[str(path)], tenants=tenants)


def list_tenant_admins(lab: LabCluster) -> list[str]:
    """Return those of the original tenant admins that have access."""
    admins = ((name, admin) for name, tenant in OLD_TENANTS.items() for admin in tenant["admins"])
    return [admin for name, admin in admins if has_access(lab, get_tenant_user_name(name, admin), name)]


def read_restore_concerns(lab: LabCluster) -> str:
    concerns = lab.get_cluster()["backups"]["concerns"]
    return "\n".join(item["reason"] for item in concerns if item["subject"] == "restore" and item["cure"])


def create_snapshot_state(lab: LabCluster) -> None:
    """Create the cluster with everything that the snapshot contains."""
    job = {"spec": build_job_spec("cleanup", "rm -f /data/report")}
    cron_job = build_object("CronJob", "cleanup", "batch/v1", schedule="* * * * *", jobTemplate=job)
    lab.join()
    apply_manifests(lab, build_admin_binding(FORMER_ADMIN), cron_job, tenants=OLD_TENANTS)
    claims = ("shared", "deleted")
    lab.kubectl.apply_objects(TOKEN_SECRET, *map(build_pvc, claims), *(build_pod(name, claim=name) for name in claims))
    assert has_access(lab, FORMER_ADMIN)
    assert list_tenant_admins(lab) == ["alice", "bob", "carol"]
    assert is_accepted(lab, read_token(lab))
    lab.kubectl.apply_objects(build_webhook())
    eventually(lambda: is_webhook_blocking(lab), "the webhook blocks requests", 30)
    set_drain_cordon(lab, True)


def change_after_snapshot(lab: LabCluster) -> dict[str, str]:
    """Change the spec, the volumes and a key. Return the directory of each remaining claim."""
    remove_webhook_and_cordon(lab)
    deleted = find_directory(lab, "deleted")
    lab.kubectl("delete", "pod/deleted", "pvc/deleted", "--wait=false")
    job = build_object("Job", "initialize", "batch/v1", **build_job_spec("initialize", "echo initial > /data/rows"))
    job["metadata"]["annotations"] = {"helm.sh/hook": "post-install"}
    apply_manifests(lab, job, build_stateful_set("newer"), tenants=NEW_TENANTS)
    lab.kubectl.apply_objects(build_pvc("manual"), build_pod("manual", claim="manual"))
    lab.kubectl("wait", "job/initialize", "--for=condition=Complete", "--timeout=120s")
    eventually(lambda: not lab.get("cronjobs,jobs,pods", "--selector=app=cleanup")["items"], "the CronJob is pruned")
    eventually(lambda: lab.try_shell(NODE, f"test ! -e {deleted}").ok, "the directory of the claim is deleted")
    assert not has_access(lab, FORMER_ADMIN)
    assert list_tenant_admins(lab) == ["alice"]

    directories = {claim: find_directory(lab, claim) for claim in ("shared", "data-newer-0", "manual")}
    for directory in directories.values():
        lab.shell(NODE, f"cd {directory}; echo appended >> rows; echo written > report")
    lab.run("certs", "rotate", NAME, "--ca", "service-account", "--yes", NAME)
    return directories


@pytest.fixture(scope="module")
def restore() -> Iterator[Restore]:
    """Build the history and restore the snapshot, with only the commands of version 0.2.0."""
    with run_bare_servers(Lab(NAME, 1), PodRuntime.CONTAINERD) as lab:
        create_snapshot_state(lab)
        old_token, snapshot = read_token(lab), lab.create_snapshot()
        directories = change_after_snapshot(lab)
        preview = lab.run_json("snapshot", "restore", snapshot, "--dry-run")["preview"]
        (lab.lab.directory / "preview.json").write_text(json.dumps(preview, indent=2))
        lab.run("snapshot", "restore", snapshot, "--yes", NAME)
        node, is_blocking = lab.get("node", NODE), is_webhook_blocking(lab)
        remove_webhook_and_cordon(lab)  # Either would hide a repeated Job or an empty volume.
        yield Restore(lab, snapshot, preview, directories, old_token, node, is_blocking)


@pytest.fixture(autouse=True)
def lab(restore: Restore) -> LabCluster:
    return restore.lab


def test_new_pod_starts_and_resolves_a_name(lab: LabCluster) -> None:
    script = "getent hosts kubernetes.default.svc.cluster.local"
    lab.kubectl("create", "-f", "-", stdin=json.dumps(build_pod("probe", script=script, restartPolicy="OnFailure")))
    lab.kubectl("wait", "pod/probe", "--for=jsonpath={.status.phase}=Succeeded", "--timeout=90s")


def test_cordon_of_a_finished_drain_is_removed(restore: Restore) -> None:
    assert not restore.node["spec"].get("unschedulable")
    assert CORDON_ANNOTATION not in restore.node["metadata"]["annotations"]
    assert NODE in restore.effects


def test_removed_admin_is_pruned_despite_a_failing_webhook(lab: LabCluster, restore: Restore) -> None:
    assert not has_access(lab, FORMER_ADMIN)
    assert restore.is_webhook_blocking, "the restored webhook must be enforced after the restore"
    assert f"clusterrolebindings/{FORMER_ADMIN}" in restore.effects


def test_removed_tenant_admins_have_no_access(lab: LabCluster) -> None:
    assert list_tenant_admins(lab) == ["alice"]
    assert lab.get("namespace/blog")["status"]["phase"] == "Active"


def test_removed_cron_job_is_pruned_before_it_runs(lab: LabCluster, restore: Restore) -> None:
    assert lab.kubectl("get", "cronjobs", "-o=name") == ""
    assert restore.read_shared_file("report") == ["written"]
    assert "cronjobs/default/cleanup" in restore.effects


def test_finished_job_does_not_run_again(lab: LabCluster, restore: Restore) -> None:
    conditions = lab.kubectl.read("job/initialize", ".status.conditions[*].type").split()
    assert restore.read_shared_file("rows") == ["initial", "appended"]
    assert conditions == ["Suspended"]
    assert "default/initialize" in restore.effects
    assert "default/initialize" in read_restore_concerns(lab)


def test_token_secret_is_renewed_with_the_current_key(lab: LabCluster, restore: Restore) -> None:
    eventually(lambda: is_accepted(lab, read_token(lab)), "the API server accepts the Secret's token", 20)
    assert not is_accepted(lab, restore.old_token)
    assert "default/robot" in restore.effects


def test_newer_stateful_set_keeps_its_volume(lab: LabCluster, restore: Restore) -> None:
    assert find_directory(lab, "data-newer-0") == restore.directories["data-newer-0"]
    assert lab.kubectl.run_when_started("newer-0", "cat /data/rows") == "appended"
    assert "default/data-newer-0" in restore.effects


def test_volume_of_a_newer_unmanaged_claim_is_reported_and_binds_again(lab: LabCluster, restore: Restore) -> None:
    assert "default/manual" in read_restore_concerns(lab)
    lab.kubectl.apply_objects(build_pvc("manual"), build_pod("reader", claim="manual"))
    assert find_directory(lab, "manual") == restore.directories["manual"]
    assert lab.kubectl.run_in("reader", "cat /data/rows") == "appended"


def test_restored_claim_without_a_directory_is_reported(lab: LabCluster) -> None:
    concerns = read_restore_concerns(lab)
    assert "default/deleted" in concerns
    assert "default/shared" not in concerns
    lab.shell(NODE, f"test ! -e {find_directory(lab, 'deleted')}")


def test_suspended_job_runs_when_a_user_resumes_it(lab: LabCluster, restore: Restore) -> None:
    assert lab.get("job/initialize")["spec"]["suspend"]
    lab.kubectl("patch", "job", "initialize", "-p", '{"spec":{"suspend":false}}')
    lab.kubectl("wait", "job/initialize", "--for=condition=Complete", "--timeout=90s")
    assert restore.read_shared_file("rows") == ["initial"]


def test_rollout_status_shows_the_unconfirmed_restore(lab: LabCluster) -> None:
    operation = lab.run_json("rollout", "status", NAME, "--wait")["operation"]
    assert (operation["kind"], operation["state"]) == ("restore", "succeeded")
    assert {phase["name"]: phase["state"] for phase in operation["phases"]}["reconcile-objects"] == "done"
    assert operation["restore"]["awaits_confirmation"]
    assert "default/deleted" in "\n".join(operation["restore"]["findings"])


def test_rollout_undo_does_not_revert_the_spec_instead_of_the_restore(lab: LabCluster) -> None:
    revisions = len(lab.json("rollout", "history", NAME))
    refused = lab.fairlead("rollout", "undo", NAME, "--yes")
    assert refused.code == 1, refused.output
    assert "--restore" in refused.errors
    assert len(lab.json("rollout", "history", NAME)) == revisions


def test_rollout_confirm_deletes_the_previous_data(lab: LabCluster) -> None:
    list_previous_data = "find /var/lib/etcd -maxdepth 1 -name 'data.*'"
    assert lab.shell(NODE, list_previous_data)
    lab.run("rollout", "confirm", NAME, "--yes")
    eventually(lambda: not lab.shell(NODE, list_previous_data), "the previous data is deleted", 60)
    assert not lab.run_json("rollout", "status", NAME)["operation"]["restore"]["awaits_confirmation"]


def test_snapshot_with_another_service_cidr_is_refused_before_anything_stops(lab: LabCluster, restore: Restore) -> None:
    cidr = lab.kubectl.read("servicecidr/kubernetes", ".spec.cidrs[0]")
    lab.delete_cluster()
    addons = {"localStorage": False, "networkPolicies": False}
    lab.apply(network={"services": "10.43.0.0/16"}, addons=addons)
    list_start_times = "docker inspect -f '{{.State.StartedAt}}' fairlead-etcd fairlead-kube-apiserver"
    started = lab.shell(NODE, list_start_times)

    # Only the API returns the reason code. The CLI requests a preview first.
    for validate_only in (True, False):
        request = restores_pb2.RestoreSnapshotRequest(
            snapshot=f"snapshots/{restore.snapshot}", validate_only=validate_only
        )
        with pytest.raises(Refused) as refusal:
            api.run_with_client(
                api.build_target(lab.lab),
                lambda client, request=request: client.call(client.restores.RestoreSnapshot, request, 180),
            )
        assert refusal.value.reason == Reason.SNAPSHOT_INCOMPATIBLE, refusal.value
        assert cidr in refusal.value.next_step
    assert lab.shell(NODE, list_start_times) == started
