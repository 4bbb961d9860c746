"""The guards that keep a Helm release's data, with the real Helm and a real API server."""

import base64
from dataclasses import replace

import pytest
import urllib3

from fairlead_agent.components.field_ownership import MANAGER
from fairlead_agent.helm_releases.live_objects import HELM_MANAGER
from fairlead_agent.helm_releases.records import RUNNING
from fairlead_agent.helm_releases.redaction import HIDDEN
from fairlead_agent.helm_releases.store import HelmReleaseStore
from fairlead_testing.releases.bench import REMOVAL, open_bench, run_api_server, wait_for
from fairlead_testing.releases.charts import (
    POD_SPEC,
    annotate,
    as_hook,
    build_chart,
    build_claim,
    build_config,
    build_crd,
    build_hook,
    build_list,
    build_object,
    build_resource,
    build_stateful_set,
)
from fairlead_wire.kubernetes.annotations import MANIFESTS, OWNER
from fairlead_wire.kubernetes.helm_previews import RemarkKind
from fairlead_wire.kubernetes.helm_releases import RUN_HOOKS, RUN_SECRETS_PATH, SKIP_HOOKS, HelmReleaseAction
from fairlead_wire.kubernetes.prune_rules import PRUNE
from fairlead_wire.protocol.assignment import ObservationReason

pytestmark = pytest.mark.engine

CONSENT = {PRUNE: "true"}
SETTINGS = build_config()
COLORED = build_config(color="{{ .Values.color | default `gray` }}")


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with run_api_server(tmp_path_factory.mktemp("apiserver")) as running:
        yield running


@pytest.fixture
async def bench(server):
    async with open_bench(server) as opened:
        yield opened


def list_labels(*items):
    return sorted(f"{item['kind'].lower()}/{item['metadata']['name']}" for item in items)


def list_subjects(preview, kind):
    return sorted(remark.subject for remark in preview.remarks if remark.kind is kind)


def build_crd_chart(directory, crd, *templates, **options):
    """Build a chart that has a CRD in "crds" or in "templates"."""
    return build_chart(SETTINGS, *templates, files={f"{directory}/crd.yaml": crd}, **options)


async def list_fields(bench, crd):
    [version] = (await bench.read(crd))["spec"]["versions"]
    return sorted(version["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"])


async def require_refusal(bench, chart, subject, **options):
    """Assert that both the preview and the agent refuse a change because of an object, and that Helm does not run."""
    preview, commands = await bench.preview(chart, **options), list(bench.helm.commands)
    result, [label] = await bench.finish(), list_labels(subject)
    assert [label in refusal for refusal in preview.refusals] == [True]
    assert (result.applied, label in result.message, bench.helm.commands) == (False, True, commands)


def build_data_objects(bench, name):
    """Build one object for each way to hold data. The last one needs `add_owned_claim`."""
    stateful_set = {**build_stateful_set("whenDeleted"), "metadata": {"name": name}}
    database = {**build_resource(bench.group, "Database"), "metadata": {"name": name}}
    namespace = build_object("Namespace", f"{bench.namespace}-{name}")
    return [build_claim(name), namespace, build_crd(f"{name}.{bench.group}", "Widget"), stateful_set, database]


async def add_owned_claim(bench, owner):
    name, [uid] = owner["metadata"]["name"], await bench.read_uids(owner)
    claim = build_claim(f"owned-by-{name}")
    claim["metadata"]["ownerReferences"] = [
        {"apiVersion": owner["apiVersion"], "kind": owner["kind"], "name": name, "uid": uid}
    ]
    await bench.write(claim)


@pytest.mark.parametrize("action", [HelmReleaseAction.UPGRADE, HelmReleaseAction.ROLLBACK, HelmReleaseAction.UNINSTALL])
async def test_data_that_leaves_a_release_is_deleted_only_with_consent(bench, action):
    kept, plain = build_data_objects(bench, "kept"), build_config("plain")
    pruned = [annotate(item, CONSENT) for item in build_data_objects(bench, "pruned")]
    await bench.write(build_crd(bench.group, "Database"))
    await wait_for(lambda: bench.find_path(kept[-1]))
    if action is HelmReleaseAction.ROLLBACK:
        await bench.apply(build_chart())
    await bench.apply(build_chart(plain, *kept, *pruned))
    for owner in (kept[-1], pruned[-1]):
        await add_owned_claim(bench, owner)
    uids = await bench.read_uids(*kept)

    chart = REMOVAL if action is HelmReleaseAction.UNINSTALL else build_chart()
    preview = await bench.preview_and_apply(chart, is_undo=action is HelmReleaseAction.ROLLBACK)

    assert all(uids)
    assert await bench.read_uids(*kept) == uids
    assert not any(await bench.read_uids(plain, *pruned))
    assert preview.action is action
    assert list_subjects(preview, RemarkKind.OBJECT_KEPT) == list_labels(*kept)
    assert list_subjects(preview, RemarkKind.DATA_DELETED) == list_labels(*pruned)
    assert sorted(preview.changes) == [f"- {label}" for label in list_labels(plain, *pruned)]


async def test_uninstallation_follows_the_live_annotations_and_keeps_the_claim_of_a_failed_upgrade(bench):
    withdrawn, marked, added = annotate(build_claim("withdrawn"), CONSENT), build_config("marked"), build_claim("added")
    await bench.apply(build_chart(withdrawn, marked))
    assert not (await bench.try_apply(build_chart(withdrawn, marked, added, build_hook("post-upgrade", True)))).applied
    await bench.write(annotate(withdrawn, {PRUNE: "false"}))
    await bench.write(annotate(marked, {"helm.sh/resource-policy": "keep"}))
    await bench.apply(REMOVAL)
    assert all(await bench.read_uids(withdrawn, marked, added))
    assert await bench.list_statuses() == []


async def test_undo_returns_a_kept_claim_to_the_release(bench):
    first = build_chart(SETTINGS, build_claim())
    await bench.apply(first)
    uids = await bench.read_uids(build_claim())
    for chart in (build_chart(), REMOVAL):
        await bench.apply(chart)
        await bench.apply(first, is_undo=True)
        assert await bench.read_uids(build_claim()) == uids


async def test_installation_keeps_the_marks_of_an_existing_namespace(bench):
    namespace = annotate(build_object("Namespace", bench.namespace), {PRUNE: "false"})
    await bench.write(namespace, HELM_MANAGER)  # as the chart of another release does
    await bench.apply(build_chart())
    assert (await bench.read(namespace))["metadata"].get("annotations") == {PRUNE: "false"}


async def test_scale_down_that_deletes_claims_needs_consent(bench):
    large, small = (build_stateful_set("whenScaled", replicas=count) for count in (3, 2))
    await bench.apply(build_chart(large))
    await require_refusal(bench, build_chart(small), small)
    await bench.api.patch(await bench.find_path(large), {"metadata": {"annotations": CONSENT}})
    preview = await bench.preview_and_apply(build_chart(small))
    assert list_subjects(preview, RemarkKind.DATA_DELETED) == list_labels(small)
    assert (await bench.read(small))["spec"]["replicas"] == 2


async def test_removing_the_replica_count_is_a_scale_down(bench):
    await bench.apply(build_chart(build_stateful_set("whenScaled", replicas=3)))
    unspecified = build_stateful_set("whenScaled")
    await require_refusal(bench, build_chart(unspecified), unspecified)


async def test_recreating_a_hook_that_holds_data_needs_consent(bench):
    claim = as_hook(build_claim(), "pre-install,pre-upgrade")
    await bench.apply(build_chart(claim))
    uids = await bench.read_uids(claim)
    await require_refusal(bench, build_chart(claim, SETTINGS), claim)
    await bench.write(annotate(claim, CONSENT))
    preview = await bench.preview_and_apply(build_chart(claim, SETTINGS))
    assert list_subjects(preview, RemarkKind.DATA_DELETED) == list_labels(claim)
    assert await bench.read_uids(claim) != uids


async def test_second_installation_does_not_recreate_a_hook_that_holds_data(bench):
    claim = as_hook(build_claim(), "pre-install")
    await bench.apply(build_chart(claim))
    await bench.apply(REMOVAL)
    await require_refusal(bench, build_chart(claim), claim, is_undo=True)


@pytest.mark.parametrize("decision", [RUN_HOOKS, SKIP_HOOKS])
async def test_delete_hooks_need_a_decision(bench, decision):
    hooks = [build_hook("pre-delete"), build_hook("post-delete")]
    await bench.apply(build_chart(SETTINGS, *hooks))
    assert (await bench.preview(REMOVAL)).needs_hook_consent
    assert not (await bench.finish()).applied
    assert bench.helm.commands == ["install"]

    preview = await bench.preview_and_apply(REMOVAL, hooks=decision)
    executed = [hook["metadata"]["name"] for hook in hooks if await bench.read(hook)]
    assert executed == (["pre-delete", "post-delete"] if decision == RUN_HOOKS else [])
    assert list(preview.hooks) == [f"{event}: configmap/{event}" for event in executed]
    assert (preview.needs_hook_consent, await bench.read(SETTINGS)) == (False, None)
    assert await bench.list_statuses() == []


async def test_crds_directory_moves_only_forward(bench):
    old, new = build_crd(bench.group, "Widget", "size"), build_crd(bench.group, "Widget", "size", "backup")
    await bench.apply(build_crd_chart("crds", old))
    preview = await bench.preview_and_apply(build_crd_chart("crds", new, version="2.0.0"))
    assert (preview.changes, await list_fields(bench, new)) == ((f"~ {list_labels(new)[0]}",), ["backup", "size"])

    preview = await bench.preview_and_apply(build_crd_chart("crds", old, version="1.5.0"))
    assert (preview.changes, await list_fields(bench, new)) == ((), ["backup", "size"])
    assert list_subjects(preview, RemarkKind.OBJECT_KEPT) == list_labels(new)


async def test_newer_chart_removes_only_crd_fields_that_no_resource_sets(bench):
    def build_version(version, *fields):
        crds = {f"crds/{kind}.yaml": build_crd(bench.group, kind, *fields) for kind in ("Used", "Unused")}
        return build_chart(version=version, files=crds)

    await bench.apply(build_version("1.0.0", "size", "backup"))
    await bench.write(build_resource(bench.group, "Used", backup="nightly"))
    await bench.write(build_resource(bench.group, "Unused", size="large"))
    await bench.apply(build_version("2.0.0", "size"))
    fields = [await list_fields(bench, build_crd(bench.group, kind)) for kind in ("Used", "Unused")]
    assert fields == [["backup", "size"], ["size"]]


async def test_upgrade_creates_new_crds_first_except_those_of_a_disabled_subchart(bench):
    crds = {name: build_crd(bench.group, name.title(), "size") for name in ("widget", "enabled", "disabled")}
    files = {"crds/widget.yaml": crds["widget"]}
    dependencies = []
    for name in ("enabled", "disabled"):
        files[f"charts/{name}/Chart.yaml"] = {"apiVersion": "v2", "name": name, "version": "1.0.0"}
        files[f"charts/{name}/crds/crd.yaml"] = crds[name]
        dependencies.append({"name": name, "version": "1.0.0", "condition": f"{name}.isUsed"})
    files["Chart.yaml"] = {"apiVersion": "v2", "name": "app", "version": "2.0.0", "dependencies": dependencies}
    widget = build_resource(bench.group, "Widget", size="large")
    await bench.apply(build_chart())

    preview = await bench.preview(build_chart(widget, values={"disabled": {"isUsed": False}}, files=files))
    assert (preview.may_lack_crds, len(preview.changes)) == (True, 2)
    assert not any(await bench.read_uids(*crds.values()))
    assert (await bench.finish()).applied
    assert [name for name, crd in crds.items() if await bench.read(crd)] == ["widget", "enabled"]
    assert await bench.read(widget)


@pytest.mark.parametrize("directory", ["crds", "templates"])
async def test_undo_never_downgrades_a_crd(bench, directory):
    old, new = build_crd(bench.group, "Widget", "size"), build_crd(bench.group, "Widget", "size", "backup")
    first = build_crd_chart(directory, old)
    await bench.apply(first)
    await bench.apply(build_crd_chart(directory, new, version="2.0.0"))
    uids = await bench.read_uids(new)
    preview = await bench.preview_and_apply(first, is_undo=True)
    assert (preview.action, preview.target_revision, preview.changes) == (HelmReleaseAction.ROLLBACK, 1, ())
    assert (await bench.read_uids(new), await list_fields(bench, new)) == (uids, ["backup", "size"])


@pytest.mark.parametrize("directory", ["crds", "templates"])
async def test_undo_without_helms_revision_never_downgrades_a_crd(bench, directory):
    old, new = build_crd(bench.group, "Widget", "size"), build_crd(bench.group, "Widget", "size", "backup")
    first = build_crd_chart(directory, old, version="2.0.0")  # Even a higher version is a step back.
    await bench.apply(first)
    await bench.write(new)
    await bench.apply(build_crd_chart(directory, new))
    await bench.api.delete((await bench.read_history())[0].path)
    if directory == "crds":
        assert (await bench.preview_and_apply(first, is_undo=True)).action is HelmReleaseAction.UPGRADE
    else:
        await require_refusal(bench, first, old, is_undo=True)
    assert await list_fields(bench, new) == ["backup", "size"]


@pytest.mark.parametrize("directory", ["crds", "templates"])
async def test_undo_of_a_removal_never_downgrades_a_crd(bench, directory):
    old, new = build_crd(bench.group, "Widget", "size"), build_crd(bench.group, "Widget", "size", "backup")
    await bench.apply(build_crd_chart(directory, new, version="2.0.0"))
    await bench.apply(REMOVAL)
    result = await bench.try_apply(build_crd_chart(directory, old), is_undo=True)
    assert (result.applied, await list_fields(bench, new)) == (directory == "crds", ["backup", "size"])


async def test_installation_keeps_a_newer_crd_and_creates_the_missing_ones(bench):
    old, new = build_crd(bench.group, "Widget", "size"), build_crd(bench.group, "Widget", "size", "backup")
    missing, gadget = build_crd(bench.group, "Gadget"), build_resource(bench.group, "Gadget")
    await bench.write(new)
    await bench.apply(build_chart(gadget, files={"crds/widget.yaml": old, "crds/gadget.yaml": missing}))
    assert await list_fields(bench, new) == ["backup", "size"]
    assert await bench.read(gadget)


async def test_templates_of_a_packed_subchart_are_left_to_helm(bench):
    crd, cleanup = build_crd(bench.group, "Widget"), build_hook("pre-delete")
    subchart = build_crd_chart("crds", crd, cleanup)
    await bench.write(build_object("Namespace", bench.namespace))
    await bench.apply(build_chart(files={"charts/app-1.0.0.tgz": subchart}))
    assert [bool(uid) for uid in await bench.read_uids(crd, SETTINGS, cleanup)] == [True, True, False]


async def test_crds_directory_can_have_a_list(bench):
    crds = [build_crd(bench.group, kind) for kind in ("Widget", "Gadget")]
    await bench.apply(build_crd_chart("crds", build_list(*crds)))
    assert all(await bench.read_uids(*crds))


async def test_rollback_keeps_a_claim_that_shares_a_list_with_a_crd(bench):
    old, new = build_crd(bench.group, "Widget", "size"), build_crd(bench.group, "Widget", "size", "backup")
    first = build_chart(build_list(old, build_claim()))
    await bench.apply(first)
    await bench.apply(build_chart(build_list(new, build_claim())))
    await bench.apply(first, is_undo=True)
    assert (await list_fields(bench, new), bool(await bench.read(build_claim()))) == (["backup", "size"], True)


async def test_only_a_newer_chart_removes_a_used_field_from_a_templated_crd(bench):
    old, new = build_crd(bench.group, "Widget", "size", "backup"), build_crd(bench.group, "Widget", "size")
    await bench.apply(build_chart(old))
    await bench.write(build_resource(bench.group, "Widget", backup="nightly"))
    await require_refusal(bench, build_chart(new, version="0.9.0"), new)
    [remark] = (await bench.preview(build_chart(new, version="2.0.0"))).remarks
    assert (remark.kind, "spec.backup" in remark.message) == (RemarkKind.CRD_FIELDS_LOST, True)


async def test_failed_installation_is_repeated_with_its_install_hooks(bench):
    seed = build_hook("post-install")
    assert not (await bench.try_apply(build_chart(SETTINGS, build_hook("pre-install", True), seed))).applied
    assert not (await bench.finish()).applied
    assert (bench.helm.commands, await bench.read(seed)) == (["install"], None)
    preview = await bench.preview_and_apply(build_chart(SETTINGS, seed))
    assert (preview.action, preview.changes) == (HelmReleaseAction.INSTALL, ("+ configmap/settings",))
    assert all(await bench.read_uids(SETTINGS, seed))


async def test_failed_rollback_hook_leaves_no_pending_revision(bench):
    first = build_chart(build_hook("pre-rollback", True))
    await bench.apply(first)
    await bench.apply(build_chart(SETTINGS))
    assert not (await bench.try_apply(first, is_undo=True)).applied
    assert await bench.list_statuses() == ["superseded", "deployed", "failed"]


async def test_failed_delete_hook_leaves_a_release_that_can_be_uninstalled_without_its_data(bench):
    await bench.apply(build_chart(SETTINGS, build_claim(), build_hook("pre-delete", True)))
    assert not (await bench.try_apply(REMOVAL, hooks=RUN_HOOKS)).applied
    assert await bench.list_statuses() == ["failed"]
    await bench.apply(REMOVAL, hooks=SKIP_HOOKS)
    assert [bool(uid) for uid in await bench.read_uids(SETTINGS, build_claim())] == [False, True]


async def test_failed_post_delete_hook_runs_again_until_it_is_skipped(bench):
    await bench.apply(build_chart(SETTINGS, build_claim(), build_hook("post-delete", True)))
    for _ in range(2):
        result = await bench.try_apply(REMOVAL, hooks=RUN_HOOKS)
        assert not result.applied
        assert "post-delete" in result.message
        assert await bench.list_statuses() == ["uninstalled"]
    await bench.apply(REMOVAL, hooks=SKIP_HOOKS)
    assert await bench.list_statuses() == []
    assert [bool(uid) for uid in await bench.read_uids(SETTINGS, build_claim())] == [False, True]


@pytest.mark.parametrize("server_side", ["true", "false"])
async def test_adoption_continues_a_release_and_its_undo_returns_it(bench, server_side):
    templates = (COLORED, build_claim(), build_hook("post-install"))
    await bench.install_as_user(build_chart(*templates, values={"color": "red"}), f"--server-side={server_side}")
    uids = await bench.read_uids(*templates)

    preview = await bench.preview_and_apply(build_chart(*templates, values={"color": "blue"}))
    assert (preview.action, preview.is_adoption) == (HelmReleaseAction.UPGRADE, True)
    assert preview.changes == ("~ values: color", "~ configmap/settings: data.color")
    assert [remark.kind for remark in preview.remarks] == [RemarkKind.VALUES_REPLACED]
    assert (await bench.read(COLORED))["data"] == {"color": "blue"}

    assert (await bench.preview_and_apply(REMOVAL, is_undo=True)).action is HelmReleaseAction.ROLLBACK
    assert ((await bench.read(COLORED))["data"], await bench.read_uids(*templates)) == ({"color": "red"}, uids)
    assert (await bench.preview_and_apply(REMOVAL)).action is HelmReleaseAction.NONE


async def test_users_release_stays_unchanged_by_a_removal_and_by_an_equal_entry(bench):
    chart = build_chart(COLORED, values={"color": "red"})
    await bench.install_as_user(chart)
    await bench.preview_and_apply(REMOVAL)
    await bench.preview_and_apply(chart)
    await bench.preview_and_apply(REMOVAL, is_undo=True)
    assert (bench.helm.commands, await bench.list_statuses()) == ([], ["deployed"])


@pytest.mark.parametrize("hooks", ["", RUN_HOOKS])
async def test_move_from_manifests_recreates_nothing_and_runs_no_hook(bench, hooks):
    objects, seed = (build_config(color="red", size="large"), build_claim()), build_hook("post-install")
    await bench.write(build_object("Namespace", bench.namespace))
    for item in objects:
        await bench.write(annotate(item, {OWNER: MANIFESTS}), MANAGER)
    uids = await bench.read_uids(*objects)
    paths = [await bench.find_path(item) for item in objects]
    bench.release = replace(bench.release, former_paths=tuple(paths), former_version="1.0.0")
    assert (await bench.preview(build_chart(*objects, seed, version="2.0.0"))).refusals

    preview = await bench.preview_and_apply(build_chart(*objects, seed), hooks=hooks)
    assert (preview.changes, preview.hooks) == ((), ())
    assert await bench.read_uids(*objects, seed) == [*uids, None]
    await bench.apply(build_chart(build_config(color="red"), build_claim()))
    settings = await bench.read(SETTINGS)
    assert (settings["data"], OWNER in settings["metadata"]["annotations"]) == ({"color": "red"}, False)


async def test_change_is_not_repeated_after_its_records_have_gone_back_in_time(bench):
    chart = build_chart(build_hook("post-install"))
    await bench.apply(chart)
    [revision] = await bench.read_history()
    for path in (revision.path, f"{RUN_SECRETS_PATH}/{bench.release.run_secret_name}"):
        await bench.api.delete(path)
    assert (await bench.finish()).reason is ObservationReason.RELEASE_HELD
    assert not (await bench.try_apply(chart)).applied
    assert bench.helm.commands == ["install"]
    await bench.apply(chart, hooks=SKIP_HOOKS)
    assert (await bench.finish()).reason is ObservationReason.UNSPECIFIED
    assert (await HelmReleaseStore(bench.api, bench.release).read_state()).restored_change == ""


async def test_removed_values_do_not_persist(bench):
    await bench.apply(build_chart(COLORED, values={"color": "red"}))
    await bench.apply(build_chart(COLORED))
    assert (await bench.read(COLORED))["data"] == {"color": "gray"}


def try_write(bench, token):
    """Return the HTTP status of a write with a token."""
    endpoint, headers = bench.server.endpoint, {"Authorization": f"Bearer {token}"}
    url = endpoint.build_url(f"/api/v1/namespaces/{bench.namespace}/configmaps?dryRun=All")
    with urllib3.PoolManager(ca_certs=endpoint.ca, retries=False, timeout=30) as pool:
        return pool.request("POST", url, json=build_config("probe"), headers=headers).status


async def test_interrupted_helm_loses_its_access_and_another_node_completes_the_upgrade(bench):
    migration = as_hook(build_object("Pod", "migration", spec=POD_SPEC), "pre-upgrade")
    await bench.apply(build_chart())
    bench.assign(build_chart(SETTINGS, migration))

    async def find_migration(previous=None):
        await bench.reconcile()
        [uid] = await bench.read_uids(migration)
        return uid if uid != previous else None

    async def is_revoked():
        return try_write(bench, token) in (401, 403)

    first_uid = await wait_for(find_migration)
    first, token = bench.reconciler, bench.helm.tokens[-1]
    bench.reconciler = bench.create_reconciler("second")
    report, status = await bench.reconcile(), try_write(bench, token)
    await first.close()
    assert (report.reason, status) == (ObservationReason.RELEASE_LOCKED, 201)
    assert await bench.list_statuses() == ["deployed", "pending-upgrade"]
    await wait_for(is_revoked)

    await wait_for(lambda: find_migration(first_uid))
    assert await is_revoked()
    await bench.api.patch(f"{await bench.find_path(migration)}/status", {"status": {"phase": "Succeeded"}})
    assert (await bench.finish()).applied
    assert await bench.list_statuses() == ["superseded", "failed", "deployed"]


async def test_previews_and_errors_contain_no_secrets(bench):
    def build_version(password, *templates):
        secret = build_object("Secret", "login", stringData={"given": "{{ .Values.password }}", "own": "from-chart"})
        return build_chart(secret, *templates, values={"password": password})

    await bench.apply(build_version("first-horse"))
    changed = await bench.preview(build_version("second-horse"))
    assert changed.changes == ("~ values: password", "~ secret/login: stringData.given")
    unrendered = await bench.preview(build_version("second-horse", build_config(key="{{ fail .Values.password }}")))
    # The API server quotes an invalid key in its error.
    invalid = build_config(**{"{{ .Values.password }} {{ b64enc .Values.password }} from-chart": ""})
    rejected = await bench.try_apply(build_version("second-horse", invalid))
    assert HIDDEN in unrendered.error
    assert HIDDEN in rejected.message
    for secret in ("horse", "from-chart", base64.b64encode(b"second-horse").decode()):
        assert secret not in f"{changed} {unrendered} {rejected}"


async def build_cron_job_objects(bench):
    """Create a StorageClass that waits for a consumer, and return a PVC of that class with its CronJob."""
    settings = {"provisioner": "example.com/none", "volumeBindingMode": "WaitForFirstConsumer"}
    await bench.write(build_object("StorageClass", bench.namespace, "storage.k8s.io/v1", **settings))
    claim = build_claim()
    claim["spec"] = {**claim["spec"], "storageClassName": bench.namespace}
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    job = {"spec": {"template": {"spec": {**POD_SPEC, "restartPolicy": "Never", "volumes": volumes}}}}
    return claim, build_object("CronJob", "report", "batch/v1", spec={"schedule": "@daily", "jobTemplate": job})


async def test_claim_of_a_cron_job_may_stay_pending(bench):
    bench.release = replace(bench.release, waits=True, timeout_seconds=2)
    objects = await build_cron_job_objects(bench)
    await bench.apply(build_chart(*objects))

    for unready in (build_stateful_set("whenScaled"), build_claim("unused")):
        result = await bench.try_apply(build_chart(*objects, unready))
        assert (result.applied, list_labels(unready)[0] in result.message) == (False, True), result.message
        assert (await bench.list_statuses())[-1] == "failed"

    await bench.apply(build_chart(*objects), is_undo=True)
    await bench.apply(build_chart(*objects, SETTINGS))


async def test_installation_that_did_not_become_ready_can_be_corrected(bench):
    bench.release = replace(bench.release, waits=True, timeout_seconds=2)
    objects = await build_cron_job_objects(bench)
    assert not (await bench.try_apply(build_chart(*objects, build_claim("unused")))).applied
    await bench.apply(build_chart(*objects))


async def test_post_install_hook_never_runs_before_the_release_is_ready(bench):
    bench.release = replace(bench.release, waits=True, timeout_seconds=2)
    hook = build_hook("post-install")
    objects = (*await build_cron_job_objects(bench), build_claim("unused"), build_hook("pre-install"), hook)
    result = await bench.try_apply(build_chart(*objects))
    assert (result.applied, any(await bench.read_uids(hook)), "wait: false" in result.message) == (False, False, True)


@pytest.mark.parametrize("event", ["claim is bound", "chart is assigned again"])
async def test_interrupted_wait_is_not_a_success(bench, event):
    claim, cron_job = await build_cron_job_objects(bench)
    chart = build_chart(claim, cron_job, build_claim("unused"))
    await bench.apply(chart)
    store = HelmReleaseStore(bench.api, bench.release)
    await store.save_run(replace((await store.read_state()).run, phase=RUNNING))  # Only Helm has finished.
    bench.release = replace(bench.release, waits=True, timeout_seconds=2)
    if event == "claim is bound":
        await bench.write({**claim, "spec": {**claim["spec"], "volumeName": "pv"}})
        bench.reassign(chart)
    else:
        bench.assign(chart)
    bench.reconciler = bench.create_reconciler("second")
    assert not (await bench.finish()).applied
