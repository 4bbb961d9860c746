"""The examples of docs/reference/configure-components.md on a real node, and the secrets in the agent's journal."""

from __future__ import annotations

import json
import re
from base64 import b64encode
from pathlib import Path
from textwrap import dedent
from typing import Any

import yaml

from fairlead_cli.system.shipped_files import ROOT
from fairlead_controller.plan.desired.rendering import deep_merge
from fairlead_testing.lab.cluster import LabCluster, Runs
from fairlead_testing.lab.workloads import eventually

DIRECTORY, STATE = "/etc/kubernetes/files/kube-apiserver", "/var/lib/fairlead"
FILE_NAMES = {
    "Policy": "audit-policy.yaml",
    "AdmissionConfiguration": "admission.yaml",
    "Configuration": "event-limits.yaml",
    "AuthenticationConfiguration": "authentication.yaml",
}
PASSWORD = "correct-horse-battery"


def write_examples(directory: Path) -> dict[str, Any]:
    """Write the guide's files for the API server, and return its `components` sections merged into one."""
    components: dict[str, Any] = {}
    section = (ROOT / "docs/reference/configure-components.md").read_text().partition("\n## Mount files")[2]
    for block in re.findall(r"```yaml\n(.*?) *```", section, re.DOTALL):
        document = yaml.safe_load(dedent(block))
        if "kind" in document:
            (directory / FILE_NAMES[document["kind"]]).write_text(dedent(block))
        components = deep_merge(components, document.get("components", {}))
    return components


def test_files_are_used_rolled_back_and_deleted(lab: LabCluster, before: Runs) -> None:
    directory = lab.lab.directory / "spec"
    components = write_examples(directory)
    lab.apply(components=components)
    assert lab.shell(lab.node, f"stat -c %a {DIRECTORY}/*").split() == ["600"] * len(FILE_NAMES)
    lab.kubectl("get", "clusterrole", "view")
    eventually(
        lambda: lab.try_shell(lab.node, "grep -q RequestResponse /var/log/kubernetes/audit/audit.log").ok,
        "the policy applies",
    )
    lab.run("rehearse", "-f", str(lab.write_spec(components=components)))

    working = lab.runs()["kube-apiserver"].id
    (directory / "event-limits.yaml").write_text("limits: many\n")
    assert lab.try_apply(components=components).code == 1
    lab.wait_for_runs(lambda runs: runs["kube-apiserver"].id == working, "the API server is rolled back")
    assert "Namespace" in lab.shell(lab.node, f"cat {DIRECTORY}/event-limits.yaml")

    lab.apply()
    eventually(lambda: not lab.shell(lab.node, f"ls {DIRECTORY}").strip(), "the files are deleted")


def test_journal_has_no_readable_secret_and_survives_the_loss_of_its_key(lab: LabCluster, before: Runs) -> None:
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "login"}}
    data = {"password": b64encode(PASSWORD.encode()).decode()}
    (lab.lab.directory / "spec" / "login.json").write_text(json.dumps(secret | {"data": data}))
    lab.apply(manifests=["login.json"])
    signing_key = lab.shell(lab.node, "base64 -w0 /etc/kubernetes/pki/service-account/sa.key").strip()
    journal = lab.shell(lab.node, f"cat {STATE}/journal.json")
    assert not [value for value in (PASSWORD, data["password"], signing_key) if value in journal]

    last_event = lab.newest_event()
    lab.shell(lab.node, f"docker stop fairlead-agent && rm {STATE}/journal.key")
    lab.kubectl("delete", "secret", "login")
    lab.shell(lab.node, "docker start fairlead-agent")
    lab.wait_for_event("journal-key-lost", last_event)
    eventually(lambda: lab.kubectl.try_run("get", "secret", "login").ok, "the Secret is applied again")
    assert lab.try_shell(lab.node, f"test -s {STATE}/journal.key").ok
    assert lab.wait_for_health() == before
    lab.apply()
