"""One worker of the default lab converts to containerd and back. The tests run in order."""

import json
import ssl
import subprocess
from contextlib import closing, contextmanager

import pytest

from fairlead_testing.images.engine_image import build_rootfs, import_test_image
from fairlead_testing.images.small_registry import SmallRegistry
from fairlead_testing.lab.fleet_images import push_images
from fairlead_testing.lab.workloads import (
    DROPPED,
    OPEN,
    build_network_policy,
    build_pod,
    build_stateful_set,
    eventually,
)
from fairlead_testing.network_namespaces import listen_in_container
from fairlead_wire.images.versions import format_image, get_pinned_versions
from fairlead_wire.protocol.pod_runtimes import (
    CONTAINERD_HOME,
    CONTAINERD_PULL_SOURCES,
    CONTAINERD_ROOT,
    CONTAINERD_STATE,
    CONTAINERD_USER_HOSTS,
)

NODE, DOCKER_NODE, NAMESPACE = "lab-3", "lab-2", "runtimes"
POOLS = {"converted": {"match": {"runtime": "containerd"}, "runtime": "containerd"}}
LIST_POD_PROCESSES = "pgrep --full '^sleep 86400' || true"


@pytest.fixture(scope="module")
def kube(lab):
    """The lab after the conversion, with a volume that was written on Docker."""
    kube = lab.kubectl.in_namespace(NAMESPACE)
    push_images(lab, {"containerd": format_image("containerd", get_pinned_versions())})
    lab.apply()
    lab.run("node", "label", NODE, "runtime=containerd")
    kube("delete", "namespace", NAMESPACE, "--ignore-not-found")
    kube("create", "namespace", NAMESPACE)
    kube("label", "namespace", NAMESPACE, "pod-security.kubernetes.io/enforce=privileged")
    daemon = build_stateful_set("daemon", node=NODE, script="exec sleep 86400") | {"kind": "DaemonSet"}
    daemon["spec"] = {key: daemon["spec"][key] for key in ("selector", "template")}
    daemon["spec"]["template"]["spec"]["volumes"] = [{"name": "data", "emptyDir": {}}]
    kube.apply_objects(build_stateful_set("keeper", node=NODE), daemon)
    kube.run_when_started("keeper-0", "echo kept > /data/file")
    lab.apply(pools=POOLS)
    yield kube
    kube("delete", "namespace", NAMESPACE, "--wait=false")


def read_runtime(kube, node):
    return kube.read(f"node/{node}", ".status.nodeInfo.containerRuntimeVersion").partition(":")[0]


def assert_pods_have_moved(lab, kube, runtime):
    assert read_runtime(kube, NODE) == runtime
    assert kube.run_when_started("keeper-0", "getent hosts kubernetes.default >&2 && cat /data/file") == "kept"
    kube.run_when_started("daemonset/daemon", "getent hosts kubernetes.default")
    assert len(lab.shell(NODE, LIST_POD_PROCESSES).split()) == 1


def test_conversion_keeps_volumes_and_leaves_no_pod_in_docker(lab, kube):
    assert_pods_have_moved(lab, kube, "containerd")
    assert read_runtime(kube, DOCKER_NODE) == "docker"
    assert lab.shell(NODE, "docker ps -aq --filter label=io.kubernetes.docker.type") == ""


def test_network_policy_affects_only_its_pod(kube):
    kube.apply_objects(build_network_policy("closed"), build_pod("closed", NODE), build_pod("client", DOCKER_NODE))
    assert kube.connect("client", kube.get_ip_address("pod/closed")) == DROPPED
    assert kube.connect("client", kube.get_ip_address("pod/keeper-0")) == OPEN


def test_pod_runs_the_latest_build_of_an_image_from_docker(lab, kube, tmp_path):
    for version in ("first", "second"):
        (tmp_path / "Dockerfile").write_text(f"FROM nginx\nENV BUILD={version}\n")
        lab.run("docker", "build", "--node", NODE, "-t", "built:1", str(tmp_path))
        kube.apply_objects(build_pod(version, NODE, container={"image": "built:1", "imagePullPolicy": "Never"}))
        assert kube.run_in(version, "echo $BUILD") == version


def test_pod_reports_why_containerd_cannot_pull_its_image(kube):
    kube("run", "missing", "--image=localhost:1/missing", "--overrides", json.dumps({"spec": {"nodeName": NODE}}))
    message = ".status.containerStatuses[*].state.waiting.message"
    eventually(lambda: "connection refused" in kube.read("pod/missing", message), "the pod has the cause", 60)
    kube("delete", "pod/missing")


@contextmanager
def serve_registry(lab, name, directory):
    """Serve an image on the node with the self-signed certificate `ca.crt`. quay.io becomes unreachable."""
    options = (
        f"-x509 -noenc -newkey rsa:2048 -subj /CN={name} -addext subjectAltName=DNS:{name} -keyout key -out ca.crt"
    )
    subprocess.run(["openssl", "req", *options.split()], cwd=directory, check=True, capture_output=True, timeout=60)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(directory / "ca.crt", directory / "key")
    lab.shell(NODE, f"cp /etc/hosts /tmp/hosts && echo 127.0.0.1 {name} quay.io >> /etc/hosts")
    listener = tls.wrap_socket(listen_in_container(NODE), server_side=True)
    try:
        with closing(SmallRegistry(build_rootfs(), listener)) as registry:
            yield registry
    finally:
        lab.shell(NODE, "cat /tmp/hosts > /etc/hosts")


def build_small_pod(name, image):
    return build_pod(name, NODE, container={"image": image, "imagePullPolicy": "Always", "command": ["sleep", "600"]})


def test_public_image_names_resolve_to_a_private_mirror_and_to_the_fleet_despite_a_default(lab, kube, tmp_path):
    def run(*args):
        lab.run(*map(str, args))

    def read_sources():
        return lab.shell(NODE, f"cat {CONTAINERD_PULL_SOURCES}")

    default = f"{CONTAINERD_USER_HOSTS}/_default"
    lab.shell(NODE, f"mkdir -p {default} && echo '[host.\"http://127.0.0.1:1\"]' > {default}/hosts.toml")
    with serve_registry(lab, "mirror.test", tmp_path) as mirror, import_test_image() as local_image:
        host, mirror.login = f"mirror.test:{mirror.port}", "robot:mirror-secret"
        (tmp_path / "password").write_text("mirror-secret")
        login = ("--username", "robot", "--password-file", tmp_path / "password", "--pods")
        run("registry", "set", host, *login, "--ca-file", tmp_path / "ca.crt")
        run("registry", "set", "quay.io", "--mirror", f"{host}/quay")
        run("images", "push", local_image, "--as", "quay.io/example/pushed:1")
        assert "example/pushed" in read_sources()
        kube.apply_objects(
            build_small_pod("mirrored", "quay.io/example/app:1"), build_small_pod("pushed", "quay.io/example/pushed:1")
        )
    assert {path.split("/")[4] for path in mirror.paths} == {"app"}
    run("images", "rm", "quay.io/example/pushed:1", "--yes")
    run("registry", "rm", host, "--yes")
    eventually(lambda: "mirror-secret" not in read_sources(), "the password is deleted", 30)
    run("registry", "rm", "quay.io", "--yes")
    lab.shell(NODE, f"rm -r {default}")


def test_ca_in_the_nodes_trust_store_applies_without_a_manual_restart(lab, kube, tmp_path):
    def read_processes():
        container = "docker inspect --format '{{.State.Pid}}' fairlead-containerd"
        return lab.shell(NODE, f"{container}; {LIST_POD_PROCESSES}")

    with serve_registry(lab, "trusted.test", tmp_path) as registry:
        pod = build_small_pod("trusted", f"trusted.test:{registry.port}/app:1")
        kube("apply", "-f", "-", stdin=json.dumps(pod))
        message = ".status.containerStatuses[*].state.waiting.message"
        eventually(lambda: "x509" in kube.read("pod/trusted", message), "the certificate is rejected", 60)
        processes, certificate = read_processes(), (tmp_path / "ca.crt").read_text()
        install = f"echo '{certificate}' > /usr/local/share/ca-certificates/trusted.crt && update-ca-certificates"
        lab.shell(NODE, install)
        kube.apply_objects(pod)
    assert read_processes() == processes


def test_pod_gets_a_usable_limit_of_open_files(kube):
    soft, hard = map(int, kube.run_in("keeper-0", "ulimit -Sn; ulimit -Hn").split())
    assert 1024 < soft == hard <= 1048576


def test_pod_with_only_var_log_reads_the_log_of_another_pod(kube):
    mounts = {"volumeMounts": [{"name": "logs", "mountPath": "/var/log", "readOnly": True}]}
    reader = build_pod(
        "reader", NODE, "sleep 600", mounts, volumes=[{"name": "logs", "hostPath": {"path": "/var/log"}}]
    )
    kube.apply_objects(reader, build_pod("writer", NODE, "echo hello; sleep 600"))
    assert kube.run_in("reader", "cat /var/log/containers/writer_*").endswith(" stdout F hello")
    assert kube("logs", "writer") == "hello"


def test_user_namespace_and_image_volume(kube):
    mounts = {"volumeMounts": [{"name": "image", "mountPath": "/image"}]}
    with_volume = build_pod("volume", NODE, "", mounts, volumes=[{"name": "image", "image": {"reference": "nginx"}}])
    kube.apply_objects(with_volume, build_pod("mapped", NODE, hostUsers=False))
    assert kube.run_in("mapped", "cat /proc/self/uid_map").split()[1] != "0"
    assert "nginx.conf" in kube.run_in("volume", "ls /image/etc/nginx")


def test_container_metrics_have_labels(kube):
    def list_series():
        lines = kube("get", "--raw", f"/api/v1/nodes/{NODE}/proxy/metrics/cadvisor").splitlines()
        return {line.partition("{")[0] for line in lines if 'pod="keeper-0"' in line and 'image=""' not in line}

    names = ("cpu_usage_seconds_total", "memory_working_set_bytes", "network_receive_bytes_total")
    eventually(lambda: {f"container_{name}" for name in names} <= list_series(), "the series exist", 60)


def test_pods_keep_their_processes_when_containerd_is_replaced(lab, kube):
    def read_container_id():
        return json.loads(lab.shell(NODE, "docker inspect fairlead-containerd"))[0]["Id"]

    processes, container = lab.shell(NODE, LIST_POD_PROCESSES), read_container_id()
    lab.apply(pools=POOLS, components={"containerd": {"config": {"debug": {"level": "warn"}}}})
    assert read_container_id() != container
    kube.apply_objects(build_pod("later", NODE))
    assert lab.shell(NODE, LIST_POD_PROCESSES) == processes


def test_conversion_back_leaves_nothing_of_containerd(lab, kube):
    lab.run("node", "label", NODE, "runtime-", "--yes")
    assert_pods_have_moved(lab, kube, "docker")
    paths = f"{CONTAINERD_HOME} {CONTAINERD_ROOT} {CONTAINERD_STATE} /run/netns/cni-*"
    assert lab.shell(NODE, f"ls -d {paths} || true; pgrep -af '^{CONTAINERD_HOME}' || true") == ""
    lab.apply()
