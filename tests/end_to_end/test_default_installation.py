"""One server with systemd and ufw, on which `fairlead install` has applied its generated spec."""

from fairlead_testing.lab.systemd_servers import run_on_server


def test_sample_pod_runs_on_containerd_in_a_systemd_scope(installed):
    installed.run_sample_pod()
    [status] = installed.user.json("kubectl get pod nginx-test")["status"]["containerStatuses"]
    runtime, _, container_id = status["containerID"].partition("://")
    assert runtime == "containerd"
    assert run_on_server(installed.node, f"systemctl is-active cri-containerd-{container_id}.scope") == "active"


def test_ingress_responds_while_ufw_is_enabled(installed):
    assert "-P INPUT DROP" in run_on_server(installed.node, "iptables -S INPUT")
    installed.start_app()
    installed.wait_for_app()
