"""The configuration and limits of a sandbox's containers, and the causes of their errors."""

from __future__ import annotations

import json

import pytest

from fairlead_agent.effects import HostFailure
from fairlead_agent.policy import NodePolicy
from fairlead_agent.runtime.container_spec import COMPONENT_LABEL
from fairlead_agent.runtime.temporary import ProcessState, build_temporary_body
from fairlead_agent.verification import tasks
from fairlead_agent.verification.capacity import MIB, Capacity, choose_memory_limits
from fairlead_agent.verification.failures import SnapshotUnusable, explain_exit, explain_response
from fairlead_agent.verification.sandbox import SCRATCH_DIRECTORY
from fairlead_wire.protocol.task import Mount, TaskSpec, Variable

GIB = 1024 * MIB
ETCD = TaskSpec("etcd", "registry.k8s.io/etcd:3.7.3-0")
APISERVER = TaskSpec(
    "kube-apiserver",
    "registry.k8s.io/kube-apiserver:v1.37.2",
    args=(
        "--etcd-servers=https://192.0.2.11:2379",
        "--audit-webhook-config-file=/config/audit.yaml",
        "--feature-gates=A=true",
        "--encryption-provider-config=/config/encryption.yaml",
        "--etcd-prefix=/other",
    ),
    env=(Variable("HTTPS_PROXY", "http://proxy"),),
    mounts=(Mount("/etc/kubernetes/pki", "/etc/kubernetes/pki"), Mount("/etc/kubernetes/config", "/config")),
)


def test_apiserver_inherits_only_what_affects_reading() -> None:
    task = tasks.build_apiserver_task(APISERVER, SCRATCH_DIRECTORY, GIB)

    assert set(task.args) & set(APISERVER.args) == set(APISERVER.args[2:])
    assert not set(task.env) & set(APISERVER.env)
    assert [mount for mount in task.mounts if not mount.source.startswith(SCRATCH_DIRECTORY)] == [
        Mount("/etc/kubernetes/config/encryption.yaml", "/config/encryption.yaml", read_only=True)
    ]
    assert (tasks.get_key_prefix(APISERVER), tasks.get_key_prefix(None)) == ("/other/", "/registry/")


@pytest.mark.parametrize(
    "task",
    [
        tasks.build_restore_task(ETCD, "/var/lib/etcd/snapshots/a.db", SCRATCH_DIRECTORY, GIB),
        tasks.build_etcd_task(ETCD, SCRATCH_DIRECTORY, GIB),
        tasks.build_apiserver_task(APISERVER, SCRATCH_DIRECTORY, GIB),
    ],
    ids=lambda task: task.component,
)
def test_container_is_allowed_isolated_and_limited(task: TaskSpec) -> None:
    body = build_temporary_body(task, "sandbox", "")
    config = body["HostConfig"]

    assert NodePolicy().find_task_refusal(task) == ""
    assert COMPONENT_LABEL not in body["Labels"]
    assert (config["NetworkMode"], config["RestartPolicy"]) == ("none", {"Name": "no"})
    assert (config["CpuShares"], config["Memory"], config["OomScoreAdj"]) == (2, GIB, 1000)


@pytest.mark.parametrize("available", [800 * MIB, 2 * GIB, 500 * GIB])
def test_memory_limits_leave_a_reserve(available: int) -> None:
    limits = choose_memory_limits(Capacity(available, 100 * GIB), 20 * MIB, with_apiserver=True)

    assert 512 * MIB <= limits.etcd_bytes + limits.apiserver_bytes <= min(available - 256 * MIB, 5 * GIB)


@pytest.mark.parametrize("capacity", [Capacity(600 * MIB, 100 * GIB), Capacity(8 * GIB, GIB)])
def test_full_node_refuses_the_test(capacity: Capacity) -> None:
    with pytest.raises(HostFailure):
        choose_memory_limits(capacity, GIB // 2, with_apiserver=True)


def test_comparison_needs_less_memory() -> None:
    assert choose_memory_limits(Capacity(600 * MIB, 100 * GIB), GIB // 2, with_apiserver=False).apiserver_bytes == 0


@pytest.mark.parametrize(
    ("program", "state", "log", "expected"),
    [
        ("etcdutl", ProcessState(0, 1), "Error: expected sha256 [1], got [2]", SnapshotUnusable),
        ("etcd", ProcessState(0, 2), "panic: freepages: failed to get all reachable pages", SnapshotUnusable),
        ("etcd", ProcessState(0, 1), '{"msg":"cannot create WAL","error":"no space left on device"}', HostFailure),
        ("etcdutl", ProcessState(0, 1), "Error: write db: input/output error", HostFailure),
        ("etcd", ProcessState(0, 137), "", HostFailure),
        ("etcd", ProcessState(0, 2, is_oom_killed=True), "", HostFailure),
        ("kube-apiserver", ProcessState(0, 1), "Error: unrecognized feature gate", HostFailure),
    ],
)
def test_exit_is_attributed_to_the_snapshot_or_the_node(
    program: str, state: ProcessState, log: str, expected: type[Exception]
) -> None:
    assert isinstance(explain_exit(program, state, log), expected)


@pytest.mark.parametrize(
    ("status", "message", "expected"),
    [
        (500, "StorageError: corrupt object, Code: 7, Key: /registry/secrets/a/b, hunter2 timed out", SnapshotUnusable),
        (500, """Object 'Kind' is missing in '{"password": "hunter2"}'""", SnapshotUnusable),
        (500, "etcdserver: request timed out", HostFailure),
        (504, "Timeout", HostFailure),
        (0, "Connection refused", HostFailure),
    ],
)
def test_response_is_attributed_without_object_content(status: int, message: str, expected: type[Exception]) -> None:
    error = explain_response("read secrets", status, json.dumps({"message": message}))

    assert isinstance(error, expected)
    assert "hunter2" not in str(error)
