"""The agent's replacement for `helm --wait`, and the progress line while Helm waits."""

import json
from unittest.mock import AsyncMock, Mock

import pytest

from fairlead_agent.helm_releases.hooks import HookMonitor
from fairlead_agent.helm_releases.manifests import parse_objects
from fairlead_agent.helm_releases.readiness import explain_unready, list_cron_job_claims, waits_for_consumer
from fairlead_agent.helm_releases.records import HelmRecord, HelmRevision
from fairlead_testing.releases.charts import build_claim, build_list, build_object
from fairlead_wire.kubernetes.helm_releases import HelmReleaseAction

MOUNT = {"volumes": [{"persistentVolumeClaim": {"claimName": "data"}}]}
ROLLED_OUT = {"replicas": 1, "updatedReplicas": 1, "availableReplicas": 1, "readyReplicas": 1}


@pytest.mark.parametrize(("kinds", "count"), [(["CronJob"], 1), (["CronJob", "Deployment"], 0), ([], 0)])
def test_only_claims_of_cron_jobs_are_exempt(kinds, count):
    manifest = json.dumps(build_list(build_claim(), *(build_object(kind, "app", spec=MOUNT) for kind in kinds)))
    assert len(list_cron_job_claims(parse_objects(manifest, "shop"))) == count


@pytest.mark.parametrize(
    ("spec", "mode", "waits"),
    [
        ({}, "WaitForFirstConsumer", True),
        ({}, "Immediate", False),
        ({"storageClassName": "typo"}, "WaitForFirstConsumer", False),
        ({"volumeName": "pv"}, "WaitForFirstConsumer", False),
    ],
)
def test_storage_class_decides_whether_a_claim_waits(spec, mode, waits):
    metadata = {"name": "local-path", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}
    assert waits_for_consumer({"spec": spec}, [{"metadata": metadata, "volumeBindingMode": mode}]) == waits


@pytest.mark.parametrize(
    ("kind", "status", "is_ready"),
    [
        ("Deployment", ROLLED_OUT, True),
        ("Deployment", {**ROLLED_OUT, "replicas": 2}, False),
        ("StatefulSet", ROLLED_OUT, True),
        ("StatefulSet", {**ROLLED_OUT, "updatedReplicas": 0}, False),
        ("DaemonSet", {"observedGeneration": 1}, True),
        ("DaemonSet", {"observedGeneration": 1, "desiredNumberScheduled": 1}, False),
        ("Job", {"conditions": [{"type": "Failed", "status": "True"}]}, False),
        ("Database", {"conditions": [{"type": "Ready", "status": "False"}]}, False),
        ("Service", {}, True),
    ],
)
def test_readiness(kind, status, is_ready):
    assert (explain_unready(build_object(kind, "app", status=status)) == "") == is_ready


@pytest.mark.parametrize(("pod", "is_named"), [("Running", True), ("Succeeded", False), (None, False)])
async def test_progress_names_a_hook_only_until_it_ends(pod, is_named):
    manifest = json.dumps(build_object("Pod", "migrate"))
    hook = {"events": ["pre-install"], "manifest": manifest, "last_run": {"phase": "Running"}}
    store = Mock(
        read_history=AsyncMock(return_value=[HelmRevision(1, "pending-install", resource_version="1")]),
        read_record=AsyncMock(return_value=HelmRecord({"namespace": "shop", "hooks": [hook]})),
    )
    metadata = {"namespace": "shop", "name": "migrate", "creationTimestamp": ""}
    live = pod and {"metadata": metadata, "spec": {}, "status": {"phase": pod}}
    monitor = HookMonitor(Mock(get=AsyncMock(return_value=live)), store, HelmReleaseAction.INSTALL, 0)
    await monitor.poll()
    assert ("pod/migrate" in monitor.describe_progress()) == is_named
