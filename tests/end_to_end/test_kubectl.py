"""`kubectl exec`, `logs`, `cp` and `port-forward` on the sample pod, with the kubeconfig that `install` has written."""

from __future__ import annotations

import os

from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.node_pods import NGINX_GREETING
from fairlead_testing.lab.workloads import fetch_page


def test_exec_passes_standard_input_output_and_the_exit_code(installed: LabCluster, sample_pod: str) -> None:
    script = "wc -c; cat /etc/hostname; exit 7"

    result = installed.kubectl.try_run("exec", "-i", sample_pod, "--", "sh", "-c", script, stdin="twelve bytes")

    assert (result.code, result.output.split()) == (7, ["12", sample_pod])


def test_logs_show_what_the_program_wrote(installed: LabCluster, sample_pod: str) -> None:
    installed.kubectl.run_in(sample_pod, "echo seen-in-the-log > /proc/1/fd/1")

    assert "seen-in-the-log" in installed.kubectl("logs", sample_pod)


def test_cp_copies_a_file_in_and_out(installed: LabCluster, sample_pod: str) -> None:
    original = installed.directory / "original"
    copy = installed.directory / "copy"
    original.write_bytes(os.urandom(1 << 20))

    installed.kubectl("cp", str(original), f"{sample_pod}:/srv/file")
    installed.kubectl("cp", f"{sample_pod}:/srv/file", str(copy))

    assert copy.read_bytes() == original.read_bytes()


def test_port_forward_leads_to_the_pod(installed: LabCluster, sample_pod: str) -> None:
    with installed.start("kubectl", "port-forward", f"pod/{sample_pod}", ":80") as process:
        try:
            assert process.stdout is not None
            address = process.stdout.readline().split()[2]
            assert NGINX_GREETING in fetch_page(address, timeout=20)
        finally:
            process.terminate()


def test_kubeconfig_has_admin_permissions(installed: LabCluster) -> None:
    assert installed.kubectl("auth", "can-i", "*", "*", "--all-namespaces") == "yes"
