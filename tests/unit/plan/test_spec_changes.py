"""The changed fields and files of a revision, with values that hide secrets."""

from dataclasses import replace

import pytest

from fairlead_controller.model.edition import Edition
from fairlead_controller.plan.status.spec_changes import (
    MAX_VALUE_LENGTH,
    hide_secret_argument,
    list_changed_paths,
    list_spec_changes,
)
from fairlead_testing.planner.world import build_cluster


def describe(before, after):
    changes = list_spec_changes(None if before is None else build_cluster(**before), build_cluster(**after))
    return [(change.action, change.path, *change.format_values()) for change in changes]


@pytest.mark.parametrize("before", [None, {}, {"components": {"containerd": {"config": {"auth": "hunter1"}}}}])
@pytest.mark.parametrize(
    "config",
    [
        {"auth": "hunter2"},
        {"hosts": [{"header": {"Authorization": ["Basic hunter2"]}}]},
        {"client_secret": "hunter2"},
        {"staticPodURLHeader": {"X-Session": ["hunter2"]}},
        {"mirror": "https://me:hunter2@example.com"},
    ],
)
def test_secret_values_are_hidden(before, config):
    changes = str(describe(before, {"components": {"containerd": {"config": config}}}))
    assert ("spec.components" in changes, "hunter" in changes) == (True, False)


def test_only_a_secret_argument_is_hidden():
    assert "hunter2" not in hide_secret_argument("+ argument --oidc-client-secret=hunter2")
    assert hide_secret_argument("--token-auth-file=/etc/a") == "--token-auth-file=/etc/a"


def test_chart_is_compared_with_the_entry_of_the_same_release():
    def build_charts(*versions):
        return {"charts": [{"name": name, "chart": "oci://example.com/c", "version": v} for name, v in versions]}

    before, after = build_charts(("a", "1"), ("b", "1")), build_charts(("a", "1"), ("b", "2"))

    assert describe(before, after) == [("change", "spec.charts[default/b].version", "1", "2")]
    assert list_changed_paths(build_cluster(**before), build_cluster(**after)) == ("spec.charts",)


def test_long_list_shows_its_changed_entries_or_its_new_order():
    def build_network(numbers):
        return {"network": {"trustedNetworks": [f"10.{number}.0.0/16" for number in numbers]}}

    assert describe(build_network(range(50)), build_network(range(1, 51))) == [
        ("remove", "spec.network.trustedNetworks[]", "10.0.0.0/16", ""),
        ("add", "spec.network.trustedNetworks[]", "", "10.50.0.0/16"),
    ]
    [(_, _, old, _)] = describe(build_network(range(50)), build_network(range(50, -1, -1)))
    assert len(old) == MAX_VALUE_LENGTH + 1


def test_removed_file_and_new_defaults_are_changes():
    before = replace(build_cluster(), files={"app/a.yaml": "a"}, edition=Edition.PUBLIC_SERVERS)
    after = replace(before, files={}, edition=Edition.TENANT_MEMBERS)
    assert list_changed_paths(before, after) == ("app/a.yaml", "defaults")
