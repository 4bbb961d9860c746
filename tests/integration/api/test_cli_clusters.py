"""Cluster commands of the CLI: creation from join token to kubeconfig, rejected specs, and deletion."""

from __future__ import annotations

import json
import re
import stat
from base64 import b64decode
from collections.abc import Iterable
from dataclasses import replace
from io import StringIO
from pathlib import Path

import pytest
import yaml
from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from fairlead_cli.local_state import contexts
from fairlead_controller.store.repositories import clusters as cluster_repository
from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import SPEC, Run
from fairlead_testing.controller.fake_agent import report_all_healthy
from fairlead_wire.protocol.assignment import Assignment, Observation
from fairlead_wire.protocol.task import TaskState


def test_cluster_is_created_from_join_token_to_kubeconfig(beside: ThreadedServer, fairlead: Run, spec: Path) -> None:
    token_result = fairlead("token", "create", "--cluster", "lab")
    assert token_result.code == 0
    assert "docker pull fairlead/" not in token_result.out, "anybody could own that name"
    assert "`fairlead images bundle load FILE agent --to ssh://root@SERVER`" in token_result.out
    assert f"run --controller {beside.server.enrollment_endpoint}" in token_result.out
    beside.agent("lab-1")

    planned = fairlead("plan", "-f", "cluster.yaml")
    assert planned.code == 2
    assert planned.out.startswith("Plan for cluster lab (new)\n\nChanges:\n    + spec.kubernetes: ")
    assert "\n    + node joins the cluster: lab-1\n" in planned.out
    command = planned.out.rstrip().splitlines()[-1].strip()
    assert re.fullmatch(r"fairlead apply -f cluster\.yaml --pin 0-[0-9a-f]{8}", command)
    options = "--skip-check etcd-disk --host admin@web-1"
    previewed = fairlead("apply", "-f", "cluster.yaml", "--dry-run", *options.split())
    assert previewed.out.rstrip().endswith(f"{command} {options}")

    applied = fairlead(*command.split()[1:])
    assert applied.code == 0, applied
    assert "revision 1 accepted" in applied.out
    assert re.search(r"lab-1  etcd  healthy", applied.out)
    assert "==> Cluster lab is ready" in applied.out
    assert "\n  fairlead kubeconfig lab --exec --out lab.kubeconfig\n" in applied.out

    assert fairlead("kubeconfig", "lab", "--out", "lab.kubeconfig").code == 0
    assert stat.S_IMODE(Path("lab.kubeconfig").stat().st_mode) == 0o600


def test_update_does_not_suggest_a_kubeconfig(fairlead: Run, cluster: str, spec: Path) -> None:
    spec.write_text(SPEC + "  components: {kubelet: {config: {maxPods: 50}}}\n")
    applied = fairlead("apply", "-f", "cluster.yaml")
    assert ("is ready" in applied.out, "fairlead kubeconfig" in applied.out) == (True, False)


def test_corrected_first_spec_suggests_a_kubeconfig(beside: ThreadedServer, fairlead: Run, spec: Path) -> None:
    def fail_etcd_until_corrected(assignment: Assignment) -> Iterable[Observation]:
        for observation in report_all_healthy(assignment):
            if observation.name == "etcd" and spec.read_text() != SPEC:
                yield replace(observation, state=TaskState.FAILED, message="exited with 1")
            else:
                yield observation

    spec.write_text(SPEC + "  components: {etcd: {args: {snapshot-count: '1'}}}\n")
    beside.agent("lab-1", report=fail_etcd_until_corrected)
    failed = fairlead("apply", "-f", "cluster.yaml")
    assert (failed.code, "revision 1" in failed.out) == (1, True), failed
    spec.write_text(SPEC)
    corrected = fairlead("apply", "-f", "cluster.yaml")
    assert (corrected.code, "fairlead kubeconfig" in corrected.out) == (0, True)


def test_applying_twice_changes_nothing(fairlead: Run, cluster: str) -> None:
    again = fairlead("apply", "-f", "cluster.yaml")
    assert (again.code, again.out.startswith("No changes"), "revision 1" in again.out) == (0, True, True)
    planned = fairlead("plan", "-f", "cluster.yaml")
    assert (planned.code, planned.out.startswith("No changes"), "revision 1" in planned.out) == (0, True, True)


def test_plan_prints_moves_and_pin_as_json(beside: ThreadedServer, fairlead: Run, spec: Path) -> None:
    beside.agent("lab-1")
    planned = fairlead("plan", "-f", str(spec), "-o", "json")
    plan = json.loads(planned.out)
    assert planned.code == 2
    assert plan["cluster"] == "clusters/lab"
    assert plan["moves"][0]["action"] == "claim"
    assert plan["pin"].startswith("0-")


def test_pin_mismatch_error_names_both_pins(fairlead: Run, cluster: str) -> None:
    refused = fairlead("apply", "-f", "cluster.yaml", "--pin", "0-00000000")
    refused.expect_error("0-00000000", "`fairlead plan`")
    assert re.search(r"\b1-[0-9a-f]{8}\b", refused.err)


def test_apply_with_no_wait_returns_and_can_be_followed_later(
    beside: ThreadedServer, fairlead: Run, spec: Path
) -> None:
    beside.agent("lab-1")
    applied = fairlead("apply", "-f", "cluster.yaml", "--no-wait")
    assert applied.code == 0
    assert "`fairlead rollout status lab --wait`" in applied.out
    assert fairlead("apply", "-f", "cluster.yaml").code == 0


def test_apply_fails_without_enough_nodes(fairlead: Run, spec: Path) -> None:
    applied = fairlead("apply", "-f", "cluster.yaml")
    applied.expect_error("cluster lab", "\n  spec.controlPlane ")
    assert "`fairlead node ls`" in applied.err.splitlines()[-1]


def test_plan_names_only_the_dns_zones_that_are_new(fairlead: Run, spec: Path, cluster: str) -> None:
    Path("public.zone").write_text("@ 300 IN SOA ns admin 1 7200 3600 1209600 300\n")
    document = yaml.safe_load(SPEC)
    document["spec"]["dns"]["zones"]["example.com"] = "public.zone"
    spec.write_text(yaml.safe_dump(document))
    notes = " ".join(json.loads(fairlead("plan", "-f", "cluster.yaml", "-o", "json").out)["notes"])
    assert "example.com" in notes
    assert "example.internal" not in notes


def test_validate_reports_all_problems_with_line_numbers(fairlead: Run, spec: Path) -> None:
    spec.write_text(SPEC.replace("v1.37.2", "v9.9.9") + "  netwrk: {}\n")
    Path("zones/example.internal.zone").unlink()
    result = fairlead("cluster", "validate", "-f", "cluster.yaml")
    assert result.code == 1
    problems = [line for line in result.err.splitlines() if line.startswith("  cluster.yaml:")]
    assert [line.split()[0] for line in problems] == ["cluster.yaml:5", "cluster.yaml:6", "cluster.yaml:7"]
    assert "Traceback" not in result.err


def test_validate_accepts_valid_spec_and_prints_defaults(fairlead: Run, spec: Path) -> None:
    result = fairlead("cluster", "validate", "-f", "cluster.yaml")
    assert (result.code, "cluster.yaml" in result.out, "cluster lab" in result.out) == (0, True, True)
    effective = yaml.safe_load(fairlead("cluster", "validate", "-f", "cluster.yaml", "--effective").out)
    assert effective["spec"]["network"]["domain"] == "cluster.local"


def test_validate_works_without_a_controller(
    fairlead: Run, spec: Path, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    command = ("cluster", "validate", "-f", "cluster.yaml", "-o", "json")
    online = fairlead(*command)
    assert json.loads(online.out)["cluster"] == "lab"
    monkeypatch.setenv("FAIRLEAD_CONFIG", str(tmp_path / "other"))
    assert fairlead(*command) == online
    contexts.save(replace(contexts.find("test", tmp_path / "config"), name="away", endpoint="127.0.0.1:1"))
    offline = fairlead(*command)
    assert replace(offline, err="") == online
    assert re.search(r"127\.0\.0\.1:1 .*locally", offline.err)
    fairlead("--context", "away", *command).expect_error("Cannot connect", "127.0.0.1:1")


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("", "cluster.yaml"),
        ("a: [", "cluster.yaml:"),
        ("- a\n- b\n", "cluster.yaml"),
        ("kind: Cluster\nkind: Cluster\n", "cluster.yaml:2"),
        ("apiVersion: v1\nkind: Pod\n", "cluster.yaml:1"),
    ],
)
def test_malformed_spec_is_reported_without_a_traceback(fairlead: Run, spec: Path, text: str, expected: str) -> None:
    spec.write_text(text)
    for command in (("plan",), ("apply",), ("cluster", "validate")):
        result = fairlead(*command, "-f", "cluster.yaml")
        assert result.code == 1
        assert result.err.startswith("Error: ")
        assert f"\n  {expected}" in result.err
        assert "Traceback" not in result.err


def test_missing_spec_file_is_reported(fairlead: Run) -> None:
    fairlead("plan", "-f", "nowhere.yaml").expect_error("nowhere.yaml not found", "-f FILE")


def test_show_spec_warns_about_a_protection_that_the_spec_omits(fairlead: Run, spec, beside, monkeypatch) -> None:
    beside.agent("lab-1")
    monkeypatch.setattr(cluster_repository, "has_always_pull_images", lambda config: True)  # no default add-ons
    warnings = []
    for text in (f"{SPEC}  tenants: {{shop: {{}}}}\n", SPEC):
        spec.write_text(text)
        assert fairlead("apply", "-f", "cluster.yaml").code == 0
        shown = fairlead("cluster", "show", "lab", "--spec")
        assert shown.out == text
        warnings.append("spec.addons.networkPolicies" in shown.err)
    assert warnings == [False, True]


def test_cluster_ls_and_show_print_cluster_details(fairlead: Run, cluster: str) -> None:
    listed = fairlead("cluster", "ls").out.splitlines()
    assert listed[0].split() == ["NAME", "STATE", "VERSION", "REVISION", "NODES", "COMPONENTS", "ENDPOINT"]
    assert re.fullmatch(r"lab +ready +v1\.37\.2 +1 +1 +\d+/\d+ healthy +https://192\.0\.2\.11:6443", listed[1])
    output = fairlead("cluster", "show", "lab").out
    assert re.search(r"^lab-1 +etcd +healthy +0 +\S*etcd\S* +-$", output, re.MULTILINE)
    assert fairlead("cluster", "show", "lab", "--spec").out.strip() == SPEC.strip()
    clusters = json.loads(fairlead("cluster", "ls", "-o", "json").out)
    assert [(entry["name"], entry["state"], entry["revision"]) for entry in clusters] == [("clusters/lab", "ready", 1)]
    assert json.loads(fairlead("cluster", "show", "lab", "-o", "json").out) == clusters[0]


def test_kubeconfig_has_endpoint_and_matching_key_pair(fairlead: Run, cluster: str) -> None:
    printed = fairlead("kubeconfig", "lab", "--static")
    kubeconfig = yaml.safe_load(printed.out)
    assert kubeconfig["current-context"] == "fairlead-lab"
    assert kubeconfig["clusters"][0]["cluster"]["server"] == "https://192.0.2.11:6443"
    user = kubeconfig["users"][0]["user"]
    certificate = x509.load_pem_x509_certificate(b64decode(user["client-certificate-data"]))
    key = load_pem_private_key(b64decode(user["client-key-data"]), None)
    assert certificate.public_key() == key.public_key()
    ca_pem = b64decode(kubeconfig["clusters"][0]["cluster"]["certificate-authority-data"])
    certificate.verify_directly_issued_by(x509.load_pem_x509_certificate(ca_pem))


def test_kubeconfig_has_a_context_for_each_control_plane_node(
    beside: ThreadedServer, fairlead: Run, spec: Path
) -> None:
    for name in ("lab-1", "lab-2", "lab-3"):
        beside.agent(name)
    spec.write_text(f"{SPEC}  controlPlane: {{count: 3}}\n")
    assert fairlead("apply", "-f", str(spec)).code == 0
    printed = fairlead("kubeconfig", "lab")
    kubeconfig = yaml.safe_load(printed.out)
    assert [entry["name"] for entry in kubeconfig["contexts"]] == [
        "fairlead-lab",
        *(f"fairlead-lab@lab-{number}" for number in (1, 2, 3)),
    ]
    assert re.search(r"\blab-1\b.*`kubectl config use-context fairlead-lab@lab-2`", printed.err)


def test_kubeconfig_merge_is_idempotent_and_keeps_an_invalid_file(
    fairlead: Run, cluster: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "kube" / "config"
    monkeypatch.setenv("KUBECONFIG", str(path))
    for _ in range(2):
        assert fairlead("kubeconfig", "lab", "--merge").code == 0
    assert [entry["name"] for entry in yaml.safe_load(path.read_text())["contexts"]] == ["fairlead-lab"]
    path.write_text("[no kubeconfig]")
    result = fairlead("kubeconfig", "lab", "--merge")
    assert result.code == 1
    assert path.read_text() == "[no kubeconfig]"


def test_cluster_delete_requires_the_cluster_name(fairlead: Run, cluster: str, monkeypatch: pytest.MonkeyPatch) -> None:
    fairlead("cluster", "delete", "lab", "--yes", "other").expect_error("'other'", "`--yes lab`")
    assert fairlead("cluster", "show", "lab").code == 0
    deleted = fairlead("cluster", "delete", "lab", "--yes", "lab")
    assert deleted.code == 0, deleted
    assert "==> Deleted cluster lab" in deleted.out
    assert "/var/lib/etcd/data on lab-1" in deleted.out
    assert fairlead("cluster", "show", "lab").code == 1


def test_delete_with_destroy_data_reports_no_retained_data(fairlead: Run, cluster: str) -> None:
    deleted = fairlead("cluster", "delete", "lab", "--yes", "lab", "--destroy-data")
    assert deleted.code == 0
    assert "/var/lib/etcd/data" not in deleted.out


def test_cluster_delete_reads_confirmation_from_stdin(
    fairlead: Run, cluster: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdin", StringIO(""))
    fairlead("cluster", "delete", "lab").expect_error("`--yes lab`")
    monkeypatch.setattr("sys.stdin", StringIO("lab\n"))
    assert fairlead("cluster", "delete", "lab").code == 0


def test_failed_apply_prints_the_cause_and_next_step(beside: ThreadedServer, fairlead: Run, spec: Path) -> None:
    def report_etcd_failure(assignment: Assignment) -> Iterable[Observation]:
        for observation in report_all_healthy(assignment):
            if observation.name == "etcd":
                yield replace(observation, state=TaskState.FAILED, message="exited with 1: unknown flag --nope")
            else:
                yield observation

    beside.agent("lab-1", report=report_etcd_failure)
    applied = fairlead("apply", "-f", "cluster.yaml")
    assert applied.code == 1
    assert "etcd  failed: exited with 1: unknown flag --nope\n" in applied.out
    assert re.search(r"^Error: .*unknown flag --nope", applied.err, re.MULTILINE)
    assert re.match(r"  → .*`fairlead apply -f cluster\.yaml`", applied.err.splitlines()[-1])
    assert "etcd on lab-1 has failed: exited with 1" in fairlead("status").out
    again = fairlead("--context", "test", "apply", "-f", "cluster.yaml")
    assert "`fairlead --context test apply -f cluster.yaml`" in again.err


def test_suggested_apply_command_keeps_the_context_option(beside: ThreadedServer, fairlead: Run, spec: Path) -> None:
    beside.agent("lab-1")
    planned = fairlead("--context", "test", "plan", "-f", "cluster.yaml")
    assert (
        planned.out.rstrip().splitlines()[-1].strip().startswith("fairlead --context test apply -f cluster.yaml --pin")
    )
