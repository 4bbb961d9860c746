"""Managed files that are edited or deleted are restored immediately, without restarting anything."""

from __future__ import annotations

import pytest

from fairlead_testing.lab.cluster import LabCluster, Runs
from fairlead_testing.lab.workloads import eventually


@pytest.mark.parametrize(("how", "word"), [("echo edited >> {0}", "modified"), ("rm {0}", "deleted")])
def test_changed_file_is_restored_and_reported(lab: LabCluster, before: Runs, how: str, word: str) -> None:
    path = "/etc/kubernetes/kubelet/config.yaml"
    last_event, content = lab.newest_event(), lab.shell(lab.node, f"cat {path}; stat -c '%a %u %g' {path}")
    lab.shell(lab.node, how.format(path))
    eventually(
        lambda: (
            lab.try_shell(lab.node, f"test -s {path}").ok
            and lab.shell(lab.node, f"cat {path}; stat -c '%a %u %g' {path}") == content
        ),
        f"{path} is restored",
        20,
    )
    event = lab.wait_for_event("file-restored", last_event)
    assert path in event["message"]
    assert word in event["message"]
    assert lab.wait_for_health() == before


def test_a_lost_certificate_is_issued_again(lab: LabCluster, before: Runs) -> None:
    path = "/etc/kubernetes/pki/kube-scheduler/client"
    old = lab.shell(lab.node, f"cat {path}.crt")
    lab.shell(lab.node, f"rm {path}.crt {path}.key")
    eventually(
        lambda: lab.try_shell(lab.node, f"test -s {path}.crt && test -s {path}.key").ok,
        "the certificate is reissued",
        20,
    )
    assert lab.shell(lab.node, f"cat {path}.crt") != old
    assert lab.shell(lab.node, f"stat -c %a {path}.key").strip() == "600"
    assert lab.wait_for_health() == before


def test_file_mode_of_a_key_is_restored(lab: LabCluster, before: Runs) -> None:
    path = "/etc/kubernetes/pki/kube-controller-manager/ca.key"
    lab.shell(lab.node, f"chmod 644 {path}")
    eventually(lambda: lab.shell(lab.node, f"stat -c %a {path}").strip() == "600", "the mode is 600 again", 20)
    assert lab.wait_for_health() == before
