"""The containers of a rehearsal, the choice of the decisive log line, and the report of two passes."""

from __future__ import annotations

import pytest

from fairlead_agent.effects import HostFailure
from fairlead_agent.policy import NodePolicy
from fairlead_agent.runtime.temporary import ProcessState
from fairlead_agent.verification import rehearsal_tasks
from fairlead_agent.verification.failures import StartupFailed, explain_startup_failure
from fairlead_agent.verification.rehearsal import PassResult, combine_passes
from fairlead_agent.verification.sandbox import SCRATCH_DIRECTORY
from fairlead_testing.planner.rehearsals import build_request
from fairlead_wire.protocol.task import Mount, TaskSpec
from fairlead_wire.protocol.verification import RehearsalProblem

APISERVER = "kube-apiserver"
KLOG = "0102 03:04:05.678901       1 run.go:72]"


def test_containers_keep_the_users_flags_and_get_no_credentials_of_the_cluster() -> None:
    flags = {APISERVER: {"event-ttl": "2h"}, "kube-scheduler": {"emulated-version": "1.35"}}
    request = build_request(flags, is_upgrade=True)
    etcd, *servers = request.tasks

    tasks = [rehearsal_tasks.build_server_task(task, SCRATCH_DIRECTORY, 1, {}, "1.36") for task in servers]

    arguments = [*rehearsal_tasks.list_etcd_flags(etcd), *(argument for task in tasks for argument in task.args)]
    assert "--event-ttl=2h" in arguments
    assert [argument[-4:] for argument in arguments if "emulated" in argument] == ["1.36", "1.36", "1.35"]
    assert [argument for argument in arguments if "/etc/" in argument or "/var/" in argument] == []
    assert [mount for task in servers for mount in rehearsal_tasks.list_file_mounts(task)] == []
    assert [NodePolicy().find_task_refusal(task) for task in tasks] == [""] * 3
    assert not any(file.secret for file in request.files)


def test_only_files_in_the_tasks_mounts_are_mounted() -> None:
    args = (
        "--audit-policy-file=/config/audit.yaml",
        "--a=/config/../shadow",
        "--b=/other",
        "--tls-cert-file=/config/c",
    )
    task = TaskSpec(APISERVER, "image", args=args, mounts=(Mount("/etc/kubernetes/x", "/config"),))

    mounts = list(rehearsal_tasks.list_file_mounts(task))

    assert mounts == [Mount("/etc/kubernetes/x/audit.yaml", "/config/audit.yaml", read_only=True)]


@pytest.mark.parametrize(
    ("log", "expected"),
    [
        (f'E{KLOG} earlier\nE{KLOG} "command failed" err="bad \\"x\\""\nI{KLOG} stopping', 'bad "x"'),
        (f"F{KLOG} hook failed\nE{KLOG} consequence", "hook failed"),
        ("Error: unknown flag: --x\nUsage:\n  --y  help", "unknown flag: --x"),
        ("flag provided but not defined: -x\nUsage:\n  etcd [flags]", "flag provided but not defined: -x"),
        ('{"level":"warn","msg":"failed to verify flags","error":"too low"}', "failed to verify flags: too low"),
        ("", "exit code 1"),
    ],
)
def test_decisive_log_line_is_reported(log: str, expected: str) -> None:
    failure = explain_startup_failure(APISERVER, ProcessState(0, 1), log)

    assert (type(failure), str(failure)) == (StartupFailed, expected)


@pytest.mark.parametrize(
    ("state", "log"),
    [(ProcessState(0, 137, True), ""), (ProcessState(0, 137), ""), (ProcessState(0, 1), "Error: no space left")],
)
def test_node_failure_is_not_a_problem_of_the_spec(state: ProcessState, log: str) -> None:
    assert isinstance(explain_startup_failure(APISERVER, state, log), HostFailure)


def test_report_has_each_problem_once_and_the_apis_that_are_no_longer_served() -> None:
    both, emulated_only = RehearsalProblem("kube-scheduler", "bad"), RehearsalProblem("kube-controller-manager", "bad")
    emulated = PassResult(5, {"pods": 3, "removed": 2, "unused": 0}, [emulated_only, both])

    report = combine_passes(emulated, PassResult(3, {"pods": 3}, [both]), "1.36")

    assert [(problem.component, problem.resource, problem.emulated_version) for problem in report.problems] == [
        ("kube-controller-manager", "", "1.36"),
        ("kube-scheduler", "", ""),
        (APISERVER, "removed", ""),
    ]
    assert len(combine_passes(emulated, PassResult(problems=[both]), "1.36").problems) == 2
