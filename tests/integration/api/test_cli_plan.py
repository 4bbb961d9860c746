"""`plan` and the history start with the user's change, and `apply` prompts before every deletion."""

import io
import json
import sys

import pytest

from fairlead_testing.controller.cli_runner import SPEC

FILE = ("-f", "cluster.yaml")
CONFIG_MAP = "{apiVersion: v1, kind: ConfigMap, metadata: {name: NAME, namespace: default}}\n"


@pytest.fixture
def change(fairlead, cluster, spec):
    """Apply one spec line, and then write another."""

    def change(before, after):
        for name in "ab":
            (spec.parent / f"{name}.yaml").write_text(CONFIG_MAP.replace("NAME", name))
        spec.write_text(f"{SPEC}  {before}\n")
        assert fairlead("apply", *FILE).code == 0
        spec.write_text(f"{SPEC}  {after}\n")

    return change


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        ("", "upgrades: {drain: false}", ("add", "spec.upgrades", "", "{drain: false}")),
        ("backups: {}", "backups: {volumes: true}", ("add", "spec.backups.volumes", "", "{}")),
        ("backups: {volumes: true}", "backups: {}", ("remove", "spec.backups.volumes", "{}", "")),
        ("tenants: {a: {}}", "tenants: {a: {memory: 1Gi}}", ("change", "spec.tenants.a.memory", "4Gi", "1Gi")),
    ],
)
def test_every_change_is_planned_with_its_values_and_is_in_the_history(fairlead, change, before, after, expected):
    change(before, after)
    action, path, old, new = expected

    plan = fairlead("plan", *FILE, "-o", "json")
    first_change = fairlead("plan", *FILE).out.splitlines()[3]
    assert fairlead("apply", *FILE).code == 0

    assert plan.code == 2
    assert json.loads(plan.out)["spec_changes"] == [
        {"path": path, "action": action, "old_value": old, "new_value": new}
    ]
    assert all(text in first_change for text in (path, old, new))
    assert path in fairlead("rollout", "history", "lab").out.splitlines()[-1]
    assert fairlead("plan", *FILE).code == 0


@pytest.mark.parametrize(
    ("before", "after", "prompts"),
    [
        ("", "backups: {retention: 1}", True),
        ("backups: false", "backups: {retention: 1}", True),
        ("backups: {volumes: true}", "backups: {volumes: {retention: 1}}", True),
        ("manifests: [a.yaml, b.yaml]", "manifests: [a.yaml]", True),
        ("tenants: {a: {}, b: {}}", "tenants: {a: {}}", True),
        ("", "backups: {retention: 99}", False),
        ("manifests: [a.yaml]", "manifests: [a.yaml, b.yaml]", False),
    ],
)
def test_deletion_prompts_although_the_output_is_redirected(fairlead, change, monkeypatch, before, after, prompts):
    change(before, after)
    monkeypatch.setattr("sys.stdin", io.StringIO("n\n"))
    monkeypatch.setattr(sys.stdin, "isatty", lambda: True)

    assert fairlead("apply", *FILE).code == (1 if prompts else 0)
    assert fairlead("plan", *FILE).code == (2 if prompts else 0)


def test_plan_of_a_deleted_tenant_fits_a_screen(fairlead, change):
    change("tenants: {a: {}}", "")
    assert len(fairlead("plan", *FILE).out.splitlines()) < 40
