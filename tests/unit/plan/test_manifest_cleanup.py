"""Exports, hooks, prune settings and duplicate keys in manifests, as they are read."""

import json

import pytest
import yaml

from fairlead_controller.plan.desired.addons.manifests import find_default_namespaces
from fairlead_controller.spec.manifests import read_manifests
from fairlead_controller.spec.parse import parse_spec
from fairlead_testing.planner.world import FILES, ONE_SERVER
from fairlead_wire.errors import Invalid
from fairlead_wire.kubernetes.annotations import JOB_VERSION, RUN_ONCE
from fairlead_wire.kubernetes.prune_rules import PRUNE

CONFIG_MAP = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n"
EXPORTED = {"uid": "1", "resourceVersion": "2"}
POD = {"spec": {"containers": [{"name": "a", "image": "a:1"}]}}


def build_object(kind, version="v1", metadata=None, **content):
    return {"apiVersion": version, "kind": kind, "metadata": {"name": "a", **(metadata or {})}, **content}


def read_objects(*documents, namespace=""):
    manifests = read_manifests({"a.yaml": yaml.safe_dump_all(documents)}, {"a.yaml": namespace} if namespace else {})
    return json.loads(manifests.files["a.yaml"]), manifests.notes


def get_problem(text):
    with pytest.raises(Invalid) as caught:
        read_manifests({"a.yaml": text})
    [problem] = caught.value.problems
    return problem


def test_an_exported_volume_and_claim_can_bind_again():
    bound = {"pv.kubernetes.io/bound-by-controller": "yes"}
    reference = {"namespace": "default", "name": "a"}
    volume = build_object("PersistentVolume", metadata={"annotations": bound}, spec={"claimRef": reference | EXPORTED})
    metadata = {"annotations": bound | {"pv.kubernetes.io/bind-completed": "yes"}, "finalizers": ["x"], **EXPORTED}
    [volume, claim], notes = read_objects(
        volume, build_object("PersistentVolumeClaim", metadata=metadata, spec={"volumeName": "a"})
    )
    assert (volume["spec"], claim["spec"], notes) == ({"claimRef": reference}, {"volumeName": "a"}, ())
    assert volume["metadata"] == claim["metadata"] == {"name": "a", "annotations": {}}


def test_owner_references_are_dropped_with_a_note():
    [secret], [note] = read_objects(
        build_object("Secret", metadata={"ownerReferences": [{"uid": "1"}], "deletionTimestamp": "x"})
    )
    assert secret["metadata"] == {"name": "a"}
    assert "a.yaml:1" in note


@pytest.mark.parametrize(
    ("metadata", "address", "stays"),
    [(EXPORTED, "10.96.0.9", False), (EXPORTED, "None", True), ({}, "10.96.0.9", True)],
)
def test_only_an_allocated_cluster_ip_is_dropped(metadata, address, stays):
    spec = {"clusterIP": address, "clusterIPs": [address]}
    [service], _ = read_objects(build_object("Service", metadata=metadata, spec=spec))
    assert service["spec"] == (spec if stays else {})


@pytest.mark.parametrize("is_manual", [False, True])
def test_the_generated_selector_of_a_job_is_dropped(is_manual):
    labels = {"controller-uid": "1", "batch.kubernetes.io/controller-uid": "1"}
    spec = {"manualSelector": is_manual, "selector": {"matchLabels": labels}}
    [job], _ = read_objects(build_object("Job", "batch/v1", spec=spec | {"template": {"metadata": {"labels": labels}}}))
    assert ("controller-uid" in json.dumps(job), "selector" in job["spec"]) == (is_manual, is_manual)


def test_an_exported_service_account_token_is_issued_again():
    annotations = {"kubernetes.io/service-account.name": "a", "kubernetes.io/service-account.uid": "1"}
    content = {"type": "kubernetes.io/service-account-token", "data": {"token": "b2xk", "ca.crt": "b2xk"}}
    [secret], _ = read_objects(build_object("Secret", metadata={"annotations": annotations}, **content))
    assert (secret["data"], [*secret["metadata"]["annotations"]]) == ({}, ["kubernetes.io/service-account.name"])


def test_values_that_controllers_fill_in_are_not_reset():
    role = build_object("ClusterRole", "rbac.authorization.k8s.io/v1", aggregationRule={"a": []}, rules=[])
    webhooks = [{"clientConfig": {"caBundle": ""}}, {"clientConfig": {"caBundle": "Y2E="}}]
    [role, hook], _ = read_objects(
        role, build_object("ValidatingWebhookConfiguration", "a.k8s.io/v1", webhooks=webhooks)
    )
    assert "rules" not in role
    assert [webhook["clientConfig"] for webhook in hook["webhooks"]] == [{}, {"caBundle": "Y2E="}]


def test_string_data_becomes_data():
    [secret], _ = read_objects(
        build_object("Secret", data={"a": "eA==", "b": "eA=="}, stringData={"b": "ü", "c": None})
    )
    assert (secret["data"], "stringData" in secret) == ({"a": "eA==", "b": "w7w=", "c": ""}, False)
    assert "4711" not in get_problem(yaml.safe_dump(build_object("Secret", stringData={"pin": 4711}))).what


def test_a_job_is_not_deleted_by_its_ttl_and_has_a_version():
    def read_job(annotations=None, **spec):
        return read_objects(
            build_object("Job", "batch/v1", {"annotations": annotations}, spec={"template": POD, **spec})
        )[0][0]

    def read_version(annotations=None, **spec):
        return read_job(annotations, **spec)["metadata"]["annotations"][JOB_VERSION]

    assert read_job(ttlSecondsAfterFinished=0) == read_job()
    assert read_version(suspend=True) == read_version() != read_version(completions=2)
    assert read_version({"helm.sh/hook": "post-install"}) == RUN_ONCE
    assert read_version({"helm.sh/hook": "post-install,post-upgrade"}) == read_version()


@pytest.mark.parametrize(
    ("key", "applied", "skipped"),
    [
        (
            "helm.sh/hook",
            ["pre-install", "post-install", "pre-upgrade, Pre-Install"],
            [*(f"{p}-{event}" for p in ("pre", "post") for event in ("delete", "upgrade", "rollback")), "test", "x"],
        ),
        ("argocd.argoproj.io/hook", ["PreSync", "Sync", "PostSync"], ["Skip", "SyncFail", "PreDelete", "PostDelete"]),
    ],
)
def test_only_install_hooks_are_applied(key, applied, skipped):
    hooks = [
        build_object("Pod", metadata={"name": f"p{number}", "annotations": {key: event}})
        for number, event in enumerate([*applied, *skipped])
    ]
    del hooks[-1]["metadata"]["name"]
    documents, notes = read_objects({"kind": "List", "items": hooks})
    assert [document["metadata"]["annotations"][key] for document in documents] == applied
    assert f"Pod p{len(applied)} " in notes[1]


def test_autoscaled_replicas_get_a_note():
    target = {"scaleTargetRef": {"kind": "Deployment", "name": "a"}}
    autoscaler = build_object("HorizontalPodAutoscaler", "autoscaling/v2", spec=target)
    assert len(read_objects(autoscaler, build_object("Deployment", "apps/v1", spec={"replicas": 1}))[1]) == 1
    assert read_objects(autoscaler, build_object("Deployment", "apps/v1", spec={}))[1] == ()


@pytest.mark.parametrize(
    "setting",
    [
        *(f"annotations:\n    {PRUNE}: {value}" for value in ("false", "true", '"False"', "never", '""', "", "[a]")),
        f'labels:\n    {PRUNE}: "false"',
        'annotations:\n    fairlead.io/prune: "false"',
        'annotations:\n    fairlead.dev/keep: "true"',
        "annotations:\n    fairlead.dev/resource: mice",
    ],
)
def test_an_unrecognized_setting_is_refused_with_its_line(setting):
    assert get_problem(f"apiVersion: v1\nkind: Namespace\nmetadata:\n  name: a\n  {setting}\n").where == "a.yaml:6"


@pytest.mark.parametrize(
    ("text", "line"),
    [
        (CONFIG_MAP + CONFIG_MAP.replace("name: a", "name: b"), 6),
        (f"{CONFIG_MAP}data:\n  a: b\n  'a': c\n", 6),
        (f"{CONFIG_MAP}list: [{{a: b, a: c}}]\n", 4),
        ('{"apiVersion": "v1", "kind": "Pod",\n"metadata": {"name": "a"},\n"metadata": {"name": "b"}}', 3),
    ],
)
def test_a_duplicate_key_is_refused(text, line):
    assert get_problem(text).where == f"a.yaml:{line}"


def test_merge_keys_and_identical_repetitions_are_not_duplicates():
    text = f"{CONFIG_MAP}a: &a {{x: y, x: y}}\nb: &b {{<<: *a, x: z}}\nc: {{<<: *b}}\n"
    assert json.loads(read_manifests({"a.yaml": text}).files["a.yaml"])[0]["c"] == {"x": "z"}


@pytest.mark.parametrize("control", ["\x1b[31m", "\x07", "\x9b", "\u202e"])
@pytest.mark.parametrize("field", ["name", "namespace", "kind"])
def test_control_characters_are_refused(field, control):
    document = build_object("Pod")
    (document if field == "kind" else document["metadata"])[field] = f"A{control}"
    assert control not in get_problem(yaml.safe_dump(document)).what
    document["metadata"]["annotations"] = {"helm.sh/hook": "test"}
    assert read_objects(document)[1][0].isprintable()


def test_the_default_namespace_applies_to_namespaced_objects_without_one():
    kinds = [("Secret", "v1"), ("Namespace", "v1"), ("Issuer", "a.io/v1"), ("ClusterIssuer", "a.io/v1")]
    global_kind = build_object("Zone", "a.io/v1", {"annotations": {"fairlead.dev/resource": "zones/Cluster"}})
    documents = [
        *(build_object(*kind) for kind in kinds),
        global_kind,
        build_object("Pod", metadata={"namespace": "own"}),
    ]
    objects, _ = read_objects(*documents, namespace="shop")
    assert [document["metadata"].get("namespace") for document in objects] == ["shop", None, "shop", None, None, "own"]


def test_the_most_specific_entry_sets_the_namespace_and_plain_paths_stay_strings():
    files = dict.fromkeys(("a/b/c.yaml", "a/d.yaml", "e.yaml"), CONFIG_MAP)
    entries = "[{path: a/b, namespace: inner}, {path: a/, namespace: outer}, e.yaml]"
    spec = parse_spec(f"{ONE_SERVER}  manifests: {entries}\n", FILES | files, "cluster.yaml").spec
    assert find_default_namespaces(spec, files) == {"a/b/c.yaml": "inner", "a/d.yaml": "outer"}
    assert spec.model_dump(mode="json")["manifests"][2] == "e.yaml"


@pytest.mark.parametrize(
    ("entries", "where"),
    [
        ("[{path: a.yaml, namespaec: b}]", "0.namespaec"),
        ("[{path: a.yaml, namespace: B}]", "0.namespace"),
        ("[{namespace: b}]", "0.path"),
        ("[[a.yaml]]", "0"),
        ("[a.yaml, {path: a.yaml, namespace: b}]", "1"),
    ],
)
def test_an_invalid_entry_is_refused_once(entries, where):
    with pytest.raises(Invalid) as caught:
        parse_spec(f"{ONE_SERVER}  manifests: {entries}\n", FILES | {"a.yaml": CONFIG_MAP}, "cluster.yaml")
    assert [problem.where.partition(" ")[2] for problem in caught.value.problems] == [f"spec.manifests.{where}"]
