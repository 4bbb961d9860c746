"""`kubectl exec`, `logs`, `cp` and `port-forward` on a pod in the lab."""

from __future__ import annotations

import os
import subprocess
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from fairlead_cli.lab import kubectl
from fairlead_testing.lab.cluster import LabCluster


def test_exec_gives_the_programs_output_and_its_exit_code(lab: LabCluster, pod: str) -> None:
    assert lab.kubectl("exec", pod, "--", "sh", "-c", "echo inside; cat /etc/hostname").split() == ["inside", pod]
    assert lab.kubectl.try_run("exec", pod, "--", "sh", "-c", "exit 7").code == 7


def test_exec_reads_standard_input(lab: LabCluster, pod: str) -> None:
    assert lab.kubectl("exec", "-i", pod, "--", "wc", "-c", stdin="twelve bytes").strip() == "12"


def test_logs_show_what_the_program_wrote(lab: LabCluster, pod: str) -> None:
    lab.kubectl("exec", pod, "--", "sh", "-c", "echo seen-in-the-log > /proc/1/fd/1")
    assert "seen-in-the-log" in lab.kubectl("logs", pod)


def test_cp_copies_a_file_in_and_out(lab: LabCluster, pod: str, tmp_path: Path) -> None:
    content = os.urandom(1 << 20)
    (tmp_path / "in").write_bytes(content)
    lab.kubectl("cp", str(tmp_path / "in"), f"{pod}:/srv/file")
    lab.kubectl("cp", f"{pod}:/srv/file", str(tmp_path / "out"))
    assert (tmp_path / "out").read_bytes() == content


@contextmanager
def forward_port(lab: LabCluster, pod: str) -> Iterator[str]:
    """Run `kubectl port-forward` to port 80 of a pod, and yield the local address."""
    command = [str(kubectl.require_kubectl(lab.lab)), "port-forward", f"pod/{pod}", ":80"]
    env = {**os.environ, "KUBECONFIG": str(lab.lab.kubeconfig)}
    with subprocess.Popen(command, env=env, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            yield process.stdout.readline().split()[2]
        finally:
            process.terminate()


def test_port_forward_leads_to_the_pod(lab: LabCluster, pod: str) -> None:
    with (
        forward_port(lab, pod) as address,
        urllib.request.urlopen(f"http://{address}/", timeout=20) as response,
    ):
        assert b"Welcome to nginx!" in response.read()


@pytest.mark.parametrize("path", ["pods", "deployments.apps", "nodes"])
def test_kubeconfig_has_admin_permissions(lab: LabCluster, path: str) -> None:
    assert lab.kubectl("auth", "can-i", "delete", path, "--all-namespaces").strip() == "yes"
