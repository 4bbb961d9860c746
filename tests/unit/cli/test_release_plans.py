"""The section of a plan about Helm releases."""

from fairlead.api.v1.clusters_pb2 import ReleasePlan
from fairlead_cli.render.helm_plans import format_helm_release_plans, list_uninstalled_helm_releases


def test_long_plan_hides_no_deletion_and_no_hook():
    changes = [*(f"+ configmap/c{number}" for number in range(40)), "- service/web"]
    lines = format_helm_release_plans(
        [ReleasePlan(release="a/b", action="upgrade", changes=changes, hooks=["job/migrate"])]
    )
    assert len(lines) < len(changes)
    assert all(any(text in line for line in lines) for text in ("- service/web", "job/migrate", "28 more"))


def test_only_an_uninstallation_needs_a_prompt():
    plans = [ReleasePlan(release=f"a/{action}", action=action) for action in ("none", "rollback", "uninstall")]
    [sentence] = list_uninstalled_helm_releases(plans)
    assert "a/uninstall" in sentence
    assert not format_helm_release_plans([])
