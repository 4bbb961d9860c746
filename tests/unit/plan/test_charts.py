"""The controller's validation of uploaded charts, and the releases that it derives from them."""

import base64
import gzip
import json
from dataclasses import replace

import pytest

from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.plan.desired.helm_releases import read_chart, read_helm_releases
from fairlead_controller.plan.observations import ObservedStatus
from fairlead_controller.plan.rollout import helm_changes
from fairlead_controller.plan.rollout.custom_cni import awaits_cni
from fairlead_controller.plan.rollout.helm_changes import HelmReleaseInputs, add_helm_releases, drop_finished_removals
from fairlead_controller.plan.validation.component_options import get_no_schemas
from fairlead_controller.spec import charts
from fairlead_controller.spec.source import read_source
from fairlead_testing.controller.cluster_client import SPEC, build_source
from fairlead_testing.controller.helm_agent import pack_chart
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.errors import Invalid
from fairlead_wire.kubernetes.helm_charts import MAX_RELEASES
from fairlead_wire.protocol.conditions import DISK_PRESSURE, MISSING_CNI, observe_condition
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.hook_logs import format_hook_log, remove_hook_log
from fairlead_wire.protocol.task import TaskState
from fairlead_wire.reasons import Reason

HEALTHY, FAILED = ObservedStatus(TaskState.HEALTHY), ObservedStatus(TaskState.FAILED)


def build_upload(archive=None, values=()):
    return json.dumps({"archive": base64.b64encode(archive or pack_chart()).decode(), "values": values})


def read(*names, upload=None, fields=""):
    entries = ", ".join(f"{{name: {name}, chart: ./app{fields}}}" for name in names)
    files = {f"chart:default/{name}": upload or build_upload() for name in names}
    return read_source(build_source(f"{SPEC}  charts: [{entries}]\n", **files), get_no_schemas)


def list_problems(*names, **options):
    with pytest.raises(Invalid) as caught:
        read(*names, **options)
    assert caught.value.reason == Reason.SPEC_INVALID
    return caught.value.problems


def get_chart(archive=None, values=()):
    return read_chart(read("a", upload=build_upload(archive, values)).files, "default/a")


def revise(previous, *names, status=HEALTHY, **options):
    source = read(*names, **options)
    inputs = HelmReleaseInputs(dict.fromkeys(read_helm_releases(previous), status))
    candidate = Cluster("lab", previous.revision + 1 if previous else 1, source.spec, source.files)
    return drop_finished_removals(add_helm_releases(candidate, previous, inputs), previous, inputs)


def list_changed(candidate, previous):
    return [release.name for release in helm_changes.list_changed_helm_releases(candidate, previous)]


@pytest.mark.parametrize(
    "upload",
    [
        "text",
        "[]",
        '{"archive": 1}',
        '{"archive": "!"}',
        build_upload(values=[1]),
        build_upload(b"not gzip"),
        build_upload(pack_chart()[:40]),
        build_upload(gzip.compress(b"not tar")),
        *(
            build_upload(pack_chart(files={"Chart.yaml": text}))
            for text in ("", "[a]", "name: app", "{name: [a], version: 1}", '{name: "a\\e", version: 1}', "a: &a [*a]")
        ),
    ],
    ids=lambda upload: upload[-12:],
)
def test_malformed_upload_is_a_problem_of_its_entry(upload):
    assert len(list_problems("a", upload=upload)) == 1


def test_unpacked_size_is_limited_for_all_charts_together(monkeypatch):
    monkeypatch.setattr(charts, "MAX_UNPACKED_BYTES", len(gzip.decompress(pack_chart())) * 2)
    read("a", "b")
    assert len(list_problems("a", "b", "c")) == 1


def test_entries_are_limited_and_unique():
    names = [f"app-{number}" for number in range(MAX_RELEASES + 1)]
    read(*names[:-1])
    assert len(list_problems(*names)) == len(list_problems("a", "a")) == 1


def test_entry_without_its_upload_is_refused():
    with pytest.raises(Invalid):
        read_source(build_source(f"{SPEC}  charts: [{{name: a, chart: ./app}}]\n"), get_no_schemas)


def test_client_cannot_supply_the_file_of_a_release():
    files = {"chart:default/a": build_upload(), "release:default/b": '{"namespace": "default", "name": "b"}'}
    source = read_source(build_source(f"{SPEC}  charts: [{{name: a, chart: ./app}}]\n", **files), get_no_schemas)
    cluster = add_helm_releases(Cluster("lab", 1, source.spec, source.files), None, HelmReleaseInputs({}))
    assert list(read_helm_releases(cluster)) == ["default/a"]


def test_release_in_the_namespace_of_a_tenant_is_refused():
    text = f"{SPEC}  tenants: {{team: {{admins: [alice]}}}}\n  charts: [{{name: a, namespace: team, chart: ./app}}]\n"
    with pytest.raises(Invalid) as caught:
        read_source(build_source(text, **{"chart:team/a": build_upload()}), get_no_schemas)
    assert "spec.charts.0.namespace" in str(caught.value.problems[0])


def test_version_must_be_that_of_the_archive():
    read("a", fields=", version: v1.0.0")
    assert len(list_problems("a", fields=", version: 2.0.0")) == 1


def test_digest_covers_files_and_values_but_not_the_packing():
    reordered = pack_chart(files={"Chart.yaml": "version: 1.0.0\nname: app\napiVersion: v2\n"}, mtime=5)
    assert get_chart(reordered).digest == get_chart().digest
    others = (get_chart(pack_chart(files={"templates/a.yaml": "a"})), get_chart(values=["a: 1"]), get_chart())
    assert len({chart.digest for chart in others}) == len(others)


def test_only_another_digest_or_a_failure_runs_helm_again():
    first = revise(None, "a", "b")
    assert list_changed(first, None) == ["a", "b"]
    assert not list_changed(revise(first, "b", "a", fields=", timeout: 1m, wait: false"), first)
    assert list_changed(revise(first, "a", "b", status=FAILED), first) == ["a", "b"]
    assert list_changed(revise(first, "a", "b", upload=build_upload(values=["a: 1"])), first) == ["a", "b"]


def test_removals_come_first_in_reverse_order_and_expire_only_once_they_are_reported(monkeypatch):
    monkeypatch.setattr(helm_changes, "MAX_FINISHED_REMOVALS", 1)
    first = revise(None, "a", "b")
    second = revise(first, "c")
    assert list_changed(second, first) == ["b", "a", "c"]
    assert read_helm_releases(revise(second, "c", status=ObservedStatus(TaskState.PENDING))) == read_helm_releases(
        second
    )
    assert list(read_helm_releases(revise(second, "c"))) == ["default/b", "default/c"]


def test_return_to_earlier_values_is_a_new_change():
    first = revise(None, "a")
    third = revise(revise(first, "a", upload=build_upload(values=["a: 1"])), "a")
    old, new = read_helm_releases(first)["default/a"], read_helm_releases(third)["default/a"]
    assert new.digest == old.digest
    assert old.change_id in new.earlier_ids
    assert new.change_id not in new.earlier_ids


@pytest.mark.parametrize(("template", "has_cni"), [("path: /etc/cni/net.d", True), ("path: /data", False)])
def test_operation_waits_for_the_cni_only_if_a_chart_installs_it(template, has_cni):
    source = read("a", upload=build_upload(pack_chart(files={"templates/a.yaml": template})))
    cluster = build_cluster(network={"plugin": "none"}, charts=[{"name": "a", "chart": "./app"}])
    node = build_node(1, capabilities=tuple(Capability))
    world = World(
        (node,),
        add_helm_releases(replace(cluster, files={**cluster.files, **source.files}), None, HelmReleaseInputs({})),
    )
    world.run()
    world.record_observation(node.id, observe_condition(MISSING_CNI, "missing"))
    assert awaits_cni(world.snapshot()) != has_cni
    assert world.progress().done != has_cni


@pytest.mark.parametrize(
    ("message", "is_named"),
    [("untolerated taint", True), (remove_hook_log(format_hook_log("default/hook", "log")), False)],
)
def test_failed_release_names_a_blocking_node_condition_unless_its_pod_has_run(message, is_named):
    node = build_node(1, capabilities=tuple(Capability))
    cluster = build_cluster(charts=[{"name": "a", "chart": "./app"}])
    cluster = replace(cluster, files={**cluster.files, **read("a").files})
    world = World((node,), add_helm_releases(cluster, None, HelmReleaseInputs({})))
    world.run()
    [release] = (item for item in world.observed[node.id].values() if item.name.endswith("default/a"))
    world.record_observation(node.id, replace(release, state=TaskState.FAILED, message=message))
    world.record_observation(node.id, observe_condition(DISK_PRESSURE, "the disk is full"))
    failure = world.progress().release_failure
    assert ("default/a" in failure, "DiskPressure" in failure) == (True, is_named)
