"""How API server responses determine whether an add-on is ready."""

import json

import pytest

from fairlead_agent.components.objects import interpret_failure
from fairlead_agent.components.readiness import count_updated_pods, find_readiness_problem
from fairlead_agent.kubernetes.errors import ApiFailure


def build_object(kind, **status):
    spec = {"replicas": 1, "type": "LoadBalancer"}
    return {"kind": kind, "metadata": {"name": "x", "generation": 2}, "spec": spec, "status": status}


def build_pod(state=None, **conditions):
    pod_conditions = [
        {"type": kind, "status": str(status), "message": "0/3 nodes"} for kind, status in conditions.items()
    ]
    containers = [{"ready": False, "state": state}] if state else []
    return {"spec": {"nodeName": "web-1"}, "status": {"conditions": pod_conditions, "containerStatuses": containers}}


READY_STATUS = {"replicas": 1, "updatedReplicas": 1, "availableReplicas": 1}
TWO_OF_THREE = build_object("DaemonSet", desiredNumberScheduled=3, updatedNumberScheduled=3, numberAvailable=2)
NONE_READY = "0 of 1 pods are ready"


@pytest.mark.parametrize(
    ("found", "pods", "problem"),
    [
        (build_object("Deployment", **READY_STATUS), [], ""),
        (build_object("Deployment", **READY_STATUS, observedGeneration=1), [], "waiting for the rollout to start"),
        (build_object("Deployment", **READY_STATUS | {"replicas": 2}), [], NONE_READY),
        (
            build_object("Deployment"),
            [build_pod(PodScheduled=False)],
            f"{NONE_READY}; a pod cannot be scheduled: 0/3 nodes",
        ),
        (
            build_object("Deployment"),
            [build_pod({"waiting": {"message": "no image"}})],
            f"{NONE_READY}; a container on web-1 is waiting: no image",
        ),
        (
            build_object("Deployment"),
            [build_pod({"terminated": {"exitCode": 2, "message": "hello\npanic\n"}})],
            f"{NONE_READY}; a container on web-1 exited with code 2: panic",
        ),
        (build_object("DaemonSet", desiredNumberScheduled=0), [], NONE_READY),
        (TWO_OF_THREE, [build_pod(Ready=False, ContainersReady=False)], "2 of 3 pods are ready"),
        (TWO_OF_THREE, [build_pod(Ready=False, ContainersReady=True)], ""),
        (build_object("Job"), [], "not completed yet"),
        (build_object("APIService"), [], "not available"),
        (build_object("Service", loadBalancer={}), [], "waiting for the loadBalancer add-on to assign an IP address"),
    ],
)
def test_unready_object_reports_what_is_missing(found, pods, problem):
    assert find_readiness_problem(found, pods) == (f"{found['kind']} x: {problem}" if problem else "")


@pytest.mark.parametrize(
    ("status", "message", "passes"),
    [
        (403, "unable to create new content in namespace a because it is being terminated", True),
        (403, 'pods "a" is forbidden: error looking up service account a/b: serviceaccount "b" not found', True),
        (403, 'pods "a" is forbidden: violates PodSecurity', False),
        (500, "failed to create typed patch object: .spec.replica: field not declared in schema", False),
        (500, "failed calling webhook", True),
    ],
)
def test_only_transient_errors_are_retried(status, message, passes):
    assert interpret_failure(ApiFailure(status, "", json.dumps({"message": message})), "/x").retry is passes


def test_secret_values_in_apiserver_errors_are_hidden():
    body = json.dumps({"message": "failed to create typed patch object: expected string, got 4711"})
    assert "4711" not in interpret_failure(ApiFailure(500, "", body), "/api/v1/namespaces/a/secrets/pin").message
    assert "4711" in interpret_failure(ApiFailure(500, "", body), "/api/v1/namespaces/a/configmaps/pin").message


@pytest.mark.parametrize("claims", ["", "no new claims to deallocate, "])
def test_scheduler_message_omits_claims_and_preemption(claims):
    cause = "0/3 nodes are available: 3 node(s) had untolerated taint(s)"
    pod = build_pod(PodScheduled=False)
    pod["status"]["conditions"][0]["message"] = f"{cause}. {claims}preemption: 0/3 nodes are available."
    assert find_readiness_problem(build_object("Job"), [pod]).endswith(cause)


@pytest.mark.parametrize(("observed", "count"), [(1, 0), (2, 3)])
def test_pods_of_the_previous_template_do_not_count_as_updated(observed, count):
    assert count_updated_pods(build_object("DaemonSet", observedGeneration=observed, updatedNumberScheduled=3)) == count
