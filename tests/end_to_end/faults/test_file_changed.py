"""Managed files that are edited or deleted are restored immediately, without restarting anything."""

from __future__ import annotations

import pytest

from fairlead_testing.lab.fault_lab import FaultLab, Runs


@pytest.mark.parametrize(("how", "word"), [("echo edited >> {0}", "modified"), ("rm {0}", "deleted")])
def test_changed_file_is_restored_and_reported(lab: FaultLab, before: Runs, how: str, word: str) -> None:
    path = "/etc/kubernetes/kubelet/config.yaml"
    last_event, content = lab.newest_event(), lab.on_server(f"cat {path}; stat -c '%a %u %g' {path}")
    lab.on_server(how.format(path))
    lab.until(
        lambda: (
            lab.script_succeeds(f"test -s {path}")
            and lab.on_server(f"cat {path}; stat -c '%a %u %g' {path}") == content
        ),
        f"{path} is restored",
        timeout=20,
    )
    event = lab.wait_for_event("file-restored", last_event)
    assert path in event["message"]
    assert word in event["message"]
    assert lab.wait_for_health() == before


def test_a_lost_certificate_is_issued_again(lab: FaultLab, before: Runs) -> None:
    path = "/etc/kubernetes/pki/kube-scheduler/client"
    old = lab.on_server(f"cat {path}.crt")
    lab.on_server(f"rm {path}.crt {path}.key")
    lab.until(
        lambda: lab.script_succeeds(f"test -s {path}.crt && test -s {path}.key"),
        "the certificate is reissued",
        timeout=20,
    )
    assert lab.on_server(f"cat {path}.crt") != old
    assert lab.on_server(f"stat -c %a {path}.key").strip() == "600"
    assert lab.wait_for_health() == before


def test_file_mode_of_a_key_is_restored(lab: FaultLab, before: Runs) -> None:
    path = "/etc/kubernetes/pki/kube-controller-manager/ca.key"
    lab.on_server(f"chmod 644 {path}")
    lab.until(lambda: lab.on_server(f"stat -c %a {path}").strip() == "600", "the mode is 600 again", timeout=20)
    assert lab.wait_for_health() == before
