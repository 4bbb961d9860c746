"""Manifests against a real API server and its controllers: exports, field owners, Jobs, autoscalers and keep marks."""

import json

import pytest
import yaml

from fairlead_testing.lab.workloads import build_object, build_pod, build_pvc, eventually


@pytest.fixture
def user(lab, request):
    kubectl_user = lab.kubectl.in_namespace(request.node.name.replace("_", "-")[:50].strip("-"))
    kubectl_user("create", "namespace", kubectl_user.namespace)
    yield kubectl_user
    lab.apply()
    kubectl_user("delete", "namespace", kubectl_user.namespace, "--timeout=120s")


@pytest.fixture
def apply(lab, user, tmp_path):
    def apply_documents(*documents):
        (tmp_path / "own.yaml").write_text(f"# own\n{yaml.safe_dump_all(documents)}")
        lab.apply(manifests=[{"path": str(tmp_path / "own.yaml"), "namespace": user.namespace}])

    return apply_documents


def build_core_object(kind, name, **content):
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **content}


def build_deployment(name, replicas, **container):
    template = {"metadata": {"labels": {"app": name}}, "spec": build_pod(name, "nowhere", container=container)["spec"]}
    selector = {"matchLabels": {"app": name}}
    return build_object("Deployment", name, "apps/v1", replicas=replicas, selector=selector, template=template)


def get_object(user, name):
    return json.loads(user("get", name, "-o=json"))


def test_an_exported_volume_binds_again_with_its_data(user, apply):
    user.apply_objects(build_pvc("rows"), build_pod("writer", claim="rows"))
    user.run_in("writer", "echo saved > /data/file")
    volume = f"pv/{user.read('pvc/rows', '.spec.volumeName')}"
    exported = get_object(user, volume), get_object(user, "pvc/rows")
    user("patch", volume, "-p", '{"spec": {"persistentVolumeReclaimPolicy": "Retain"}}')
    user("delete", "pod/writer", "pvc/rows", volume)
    apply(*exported)
    user.apply_objects(build_pod("reader", claim="rows"))
    assert user.run_in("reader", "cat /data/file") == "saved"


def test_withdrawn_fields_are_removed(user, apply):
    def build_policy(**rules):
        return build_object("NetworkPolicy", "web", "networking.k8s.io/v1", podSelector={}, **rules)

    probed = build_deployment("web", 0, livenessProbe={"tcpSocket": {"port": 80}})
    probed["spec"]["template"]["spec"]["serviceAccountName"] = "privileged"
    user.apply_objects(
        build_policy(ingress=[{}]), build_core_object("ConfigMap", "adopted", data={"old": "1", "kept": "1"})
    )
    user("create", "-f", "-", stdin=json.dumps(probed))
    adopted = build_core_object("ConfigMap", "adopted", data={"kept": "1"})
    apply(
        build_policy(ingress=[{}]),
        build_core_object("Secret", "pins", stringData={"old": "1", "kept": "1"}),
        probed,
        adopted,
    )
    user("patch", "secret/pins", "-p", '{"stringData": {"old": "2", "theirs": "1"}}')
    apply(
        build_policy(),
        build_core_object("Secret", "pins", stringData={"kept": "1"}),
        build_deployment("web", 0),
        adopted,
    )
    assert "ingress" not in get_object(user, "networkpolicy/web")["spec"]
    assert set(get_object(user, "secret/pins")["data"]) == {"kept", "theirs"}
    assert set(get_object(user, "configmap/adopted")["data"]) == {"kept"}
    template = json.dumps(get_object(user, "deployment/web")["spec"])
    assert ("livenessProbe" in template, "privileged" in template) == (False, False)


def test_a_job_runs_once_for_each_version(user, apply):
    def build_job(script):
        template = {"spec": build_pod("job", script=script, restartPolicy="Never")["spec"]}
        return build_object("Job", "migrate", "batch/v1", ttlSecondsAfterFinished=0, template=template)

    apply(build_job("echo 1"))
    user("wait", "--for=condition=Complete", "job/migrate", "--timeout=120s")
    first = get_object(user, "job/migrate")
    assert "ttlSecondsAfterFinished" not in first["spec"]
    apply(build_job("echo 2"))
    assert get_object(user, "job/migrate")["metadata"]["uid"] != first["metadata"]["uid"]


def test_autoscaled_replicas_are_not_reset(user, apply):
    apply(build_deployment("web", 1))
    user("autoscale", "deployment/web", "--min=3", "--max=4")
    eventually(lambda: get_object(user, "deployment/web")["spec"]["replicas"] == 3, "the autoscaler scales up")
    generation = get_object(user, "deployment/web")["metadata"]["generation"]
    changed = build_deployment("web", 1)
    changed["metadata"]["labels"]["version"] = "2"
    apply(changed)
    live = get_object(user, "deployment/web")
    assert (live["metadata"]["labels"]["version"], live["metadata"]["generation"]) == ("2", generation)


def test_marks_on_live_objects_prevent_pruning(lab, user, apply):
    owned = build_core_object("ConfigMap", "exported")
    owned["metadata"]["ownerReferences"] = [{"apiVersion": "v1", "kind": "Secret", "name": "gone", "uid": "1"}]
    apply(owned, *(build_core_object("ConfigMap", name) for name in ("marked", "helm", "plain")))
    user("annotate", "configmap/marked", "fairlead.dev/prune=false")
    user("annotate", "configmap/helm", "helm.sh/resource-policy=keep")
    apply(owned)
    remaining = {name.partition("/")[2] for name in user("get", "configmaps", "-o=name").split()}
    assert remaining - {"kube-root-ca.crt"} == {"exported", "marked", "helm"}
