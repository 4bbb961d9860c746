"""Creates, upgrades and resets a cluster with kubeadm, as the Kubernetes documentation describes.

Where the documentation allows a choice, the faster one is used: nodes join in parallel, and the API endpoint is the
first node instead of a load balancer.
"""

from __future__ import annotations

import json
import secrets
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from benchmarks.kubeadm.program import build_kubeadm
from fairlead_cli.bringup.processes import CommandResult, run_checked
from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.lab import down
from fairlead_cli.lab.host import docker
from fairlead_cli.lab.names import Lab
from fairlead_controller.plan import catalog
from fairlead_testing.lab.systemd_servers import create_servers, get_server_address

DIRECTORY = Path(__file__).parent
TIMEOUT_SECONDS = 900
RUNTIME_PROGRAMS = ("containerd", "containerd-shim-runc-v2", "ctr", "runc")
CNI_PLUGINS = ("host-local", "loopback", "ptp")
RELEASE_IMAGES = (*catalog.CONTROL_PLANE, catalog.KUBE_PROXY, catalog.COREDNS, catalog.PAUSE)
CTR = "ctr --namespace k8s.io"
KUBECTL = "kubectl --kubeconfig /etc/kubernetes/admin.conf"
# The preflight check rejects the lab's kernel, which has no module directory and can use cgroup v1.
LAB_OPTIONS = "--ignore-preflight-errors SystemVerification"
RESET = """
kubeadm reset --force
rm -rf /etc/cni/net.d/* /var/lib/cni/*
ip link delete flannel.1 || true
nft flush ruleset
"""


class KubeadmCluster:
    """Servers with kubeadm. All are control plane nodes, and all run workloads."""

    def __init__(self, lab: Lab) -> None:
        self._nodes = lab.nodes
        self._address = get_server_address(lab, lab.nodes[0])
        self._builder = ImageBuilder(source="source")
        self._cgroup_driver = _run(lab.nodes[0], "docker info --format '{{.CgroupDriver}}'").strip()

    def install(self, releases: Sequence[str]) -> None:
        """Install the programs and images of the releases on all servers."""
        programs = {f"/usr/local/bin/{name}": self._builder.build_binary(name) for name in RUNTIME_PROGRAMS}
        programs |= {f"/opt/cni/bin/{name}": self._builder.build_binary(name) for name in CNI_PLUGINS}
        programs["/usr/local/bin/kubectl"] = self._builder.build_binary("kubectl")
        for release in releases:
            programs[f"/opt/{release}/kubeadm"] = build_kubeadm(self._builder, release)
            programs[f"/opt/{release}/kubelet"] = self._builder.build_binary("kubelet", release)
        pause_image = catalog.get_kubernetes_release(releases[0]).get_image(catalog.PAUSE)
        for node in self._nodes:
            for target, program in programs.items():
                _run_with_file(node, f"install -D /dev/stdin {target}", program)
            _run_with_file(node, f"PAUSE_IMAGE={pause_image} sh", DIRECTORY / "prepare.sh")
            for release in releases:
                self._import_images(node, release)

    def import_image(self, recipe: str) -> None:
        [image] = self._builder.build([recipe]).values()
        for node in self._nodes:
            _run_with_file(node, f"{CTR} images import -", image.archive)

    def create(self, release: str) -> None:
        first, *others = self._nodes
        token = f"{secrets.token_hex(3)}.{secrets.token_hex(8)}"
        certificate_key = secrets.token_hex(32)
        configuration = self._render_configuration(release, token, certificate_key)
        init = (
            f"cat > /run/kubeadm.yaml <<'EOF'\n{configuration}\nEOF",
            f"kubeadm init --config /run/kubeadm.yaml --upload-certs {LAB_OPTIONS}",
        )
        _run(first, "\n".join((*_select_programs(release), *init)))
        flannel = (DIRECTORY / "flannel.yaml").read_text(encoding="utf-8")
        flannel = flannel.replace("FLANNEL_IMAGE", catalog.get_kubernetes_release(release).get_image(catalog.FLANNEL))
        result = self.run_kubectl("apply -f -", flannel.replace("API_ADDRESS", self._address))
        assert result.ok, result.errors
        join = (
            f"kubeadm join {self._address}:6443 --control-plane --token {token} --certificate-key {certificate_key} "
            f"--discovery-token-unsafe-skip-ca-verification {LAB_OPTIONS}\n"
            f"{KUBECTL} taint node $(hostname) node-role.kubernetes.io/control-plane-"
        )
        _run_in_parallel(others, lambda node: _run(node, "\n".join((*_select_programs(release), join))))

    def upgrade(self, release: str) -> None:
        """Upgrade one node after another, with a drain before each kubelet."""
        has_new_kubelet = f"--for=jsonpath={{.status.nodeInfo.kubeletVersion}}={release}"
        for node in self._nodes:
            command = f"apply --yes {release}" if node == self._nodes[0] else "node"
            steps = (
                _select_program("kubeadm", release),
                f"kubeadm upgrade {command} {LAB_OPTIONS}",
                f"{KUBECTL} drain {node} --ignore-daemonsets --timeout=10m",
                _select_program("kubelet", release),
                "systemctl restart kubelet",
                # The new kubelet restarts the node's API server.
                _repeat_until_success(f"{KUBECTL} wait node/{node} {has_new_kubelet}"),
                _repeat_until_success(f"{KUBECTL} uncordon {node}"),
            )
            _run(node, "\n".join(steps))

    def delete(self) -> None:
        for node in reversed(self._nodes):
            _run(node, RESET)

    def run_kubectl(self, arguments: str, stdin: str = "") -> CommandResult:
        command = ("exec", "-i", self._nodes[0], "sh", "-c", f"{KUBECTL} {arguments}")
        return docker.try_run(*command, timeout=TIMEOUT_SECONDS, stdin=stdin)

    def _import_images(self, node: str, release: str) -> None:
        """Import Fairlead's images, and add the tags of the etcd and CoreDNS patches that kubeadm expects."""
        names = [self._builder.recipes.resolve_for_release(name, release) for name in RELEASE_IMAGES]
        for image in self._builder.build([*names, catalog.FLANNEL, "nginx"]).values():
            _run_with_file(node, f"{CTR} images import -", image.archive)
        ours = {image.rpartition(":")[0]: image for image in catalog.get_kubernetes_release(release).images.values()}
        for expected in _run(node, f"/opt/{release}/kubeadm config images list --kubernetes-version {release}").split():
            if (image := ours[expected.rpartition(":")[0]]) != expected:
                _run(node, f"{CTR} images tag --force {image} {expected}")

    def _render_configuration(self, release: str, token: str, certificate_key: str) -> str:
        documents = (
            {
                "apiVersion": "kubeadm.k8s.io/v1beta4",
                "kind": "InitConfiguration",
                "bootstrapTokens": [{"token": token}],
                "certificateKey": certificate_key,
                "nodeRegistration": {"taints": []},
            },
            {
                "apiVersion": "kubeadm.k8s.io/v1beta4",
                "kind": "ClusterConfiguration",
                "kubernetesVersion": release,
                "controlPlaneEndpoint": f"{self._address}:6443",
                "networking": {"podSubnet": "10.244.0.0/16"},
            },
            {
                "apiVersion": "kubelet.config.k8s.io/v1beta1",
                "kind": "KubeletConfiguration",
                "cgroupDriver": self._cgroup_driver,
                "failCgroupV1": False,
                "failSwapOn": False,
                "evictionHard": {"nodefs.available": "1Gi", "imagefs.available": "1Gi"},
                "imageGCHighThresholdPercent": 100,
            },
            {
                "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
                "kind": "KubeProxyConfiguration",
                "conntrack": {"maxPerCore": 0},  # the table belongs to the machine that runs the lab
            },
        )
        return "\n---\n".join(map(json.dumps, documents))


@contextmanager
def install_kubeadm(lab: Lab, releases: Sequence[str]) -> Iterator[KubeadmCluster]:
    """Yield new servers that have the programs and images of the releases, and no cluster."""
    down.remove_lab(lab)
    try:
        create_servers(lab)
        cluster = KubeadmCluster(lab)
        cluster.install(releases)
        yield cluster
    finally:
        down.remove_lab(lab)


def _select_programs(release: str) -> tuple[str, str]:
    return _select_program("kubeadm", release), _select_program("kubelet", release)


def _select_program(name: str, release: str) -> str:
    """Return the command that stands in for installing a package."""
    return f"ln -sf /opt/{release}/{name} /usr/local/bin/{name}"


def _repeat_until_success(command: str) -> str:
    return f"timeout 300 sh -c 'until {command}; do sleep 0.2; done'"


def _run(node: str, script: str) -> str:
    return docker.run("exec", "-i", node, "sh", "-e", stdin=script, timeout=TIMEOUT_SECONDS)


def _run_with_file(node: str, command: str, stdin_file: Path) -> None:
    arguments = ["docker", "exec", "-i", node, "sh", "-ec", command]
    run_checked(arguments, timeout=TIMEOUT_SECONDS, advice=docker.ADVICE, stdin_file=stdin_file)


def _run_in_parallel(nodes: Sequence[str], work: Callable[[str], object]) -> None:
    with ThreadPoolExecutor() as pool:
        list(pool.map(work, nodes))
