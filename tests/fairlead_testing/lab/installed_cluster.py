"""The default installation: `fairlead install` with its generated spec, on servers with systemd and an enabled ufw."""

import shlex
import subprocess
from contextlib import contextmanager
from pathlib import Path

from fairlead_cli.bringup.processes import try_command
from fairlead_cli.lab.names import Lab
from fairlead_testing.install_servers import parse_firewall_advice
from fairlead_testing.lab.cluster import COMPONENTS, LabCluster
from fairlead_testing.lab.systemd_servers import enable_ufw
from fairlead_testing.lab.workloads import eventually, wait_for_value
from fairlead_testing.lab.workstation import Workstation, open_workstation, provide_wheel_and_bundle

# `etcd-disk` measures this machine's disk, which all servers share.
INSTALL_OPTIONS = "--skip-check etcd-disk --sudo-password-file password -y"
GREETING = "hello"
APP = """
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: web}, spec: {accessModes: [ReadWriteOnce],
  resources: {requests: {storage: 1Mi}}}}
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {selector: {matchLabels: {app: web}},
  template: {metadata: {labels: {app: web}}, spec: {
  volumes: [{name: data, persistentVolumeClaim: {claimName: web}}],
  containers: [{name: web, image: nginx, volumeMounts: [{name: data, mountPath: /usr/share/nginx/html}]}]}}}}
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80}]}}
---
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: web}, spec: {rules: [{http: {paths: [
  {path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]}}
"""


class InstalledCluster(LabCluster):
    """A lab's servers, and the user who runs `fairlead` and `kubectl` against them. `node` has the controller."""

    def __init__(self, lab: Lab, user: Workstation) -> None:
        super().__init__(lab)
        self.user = user
        self.name = "main"
        self.directory = user.home
        self.kubeconfig = user.home / ".kube/config"
        self.expected_components = COMPONENTS - {"cri-dockerd"} | {"containerd"}

    def start(self, program: str, *args: str, stdin: int = subprocess.DEVNULL) -> subprocess.Popen[str]:
        """Start a program as the workstation's user."""
        return self.user.start(shlex.join((program, *args)), stdin=stdin)

    @property
    def spec_file(self) -> Path:
        """The spec that `fairlead install` has generated."""
        return self.directory / "cluster.yaml"

    def refresh_kubeconfig(self) -> None:
        self.run("kubeconfig", self.name, "--merge")

    def install(self, program):
        """Enable ufw, and install on all servers. `program` is the command without the hosts."""
        command = f"{program} {' '.join(self.nodes)} {INSTALL_OPTIONS}"
        enable_ufw(*self.nodes)
        self.follow_firewall_advice(command)
        self.user.run(command)

    def follow_firewall_advice(self, command):
        """Run a command that ufw makes fail, and then run the `ufw` commands that it prints, through SSH."""
        errors = self.user.run(command, 1)
        advice = parse_firewall_advice(errors, "ufw")
        assert advice, errors
        for server, commands in advice.items():
            remote = shlex.join(("sudo", "-S", "sh", "-ec", "\n".join(commands)))
            self.user.run(f"ssh {server} {shlex.quote(remote)} <password")

    def start_app(self):
        """Create a Deployment, a volume, a Service and an Ingress, all named `web`. It is safe to repeat."""
        (self.user.home / "app.yaml").write_text(APP)
        self.user.run("kubectl apply -f app.yaml")
        self.user.run("kubectl rollout status deployment/web --timeout=5m")
        self.user.run(f"kubectl exec deployment/web -- sh -c 'echo {GREETING} >/usr/share/nginx/html/index.html'")

    def fetch(self, node, port=80):
        """Return the response to an HTTP request from this machine to a server, or curl's error."""
        url = f"http://{self.address(node)}:{port}"
        result = try_command(["curl", "-sS", "--max-time", "3", "--noproxy", "*", url], timeout=60)
        return (result.output + result.errors).strip()

    def wait_for_app(self, *nodes):
        """Wait until the Ingress responds on port 80 of the servers. Default: all servers."""
        nodes = nodes or self.nodes
        wait_for_value(lambda: {node: self.fetch(node) for node in nodes}, dict.fromkeys(nodes, GREETING), 300)

    def wait_for_dns(self):
        """Wait until the app's pod resolves the name of its Service."""
        resolve = ("exec", "deployment/web", "--", "getent", "hosts", "web")
        eventually(lambda: "web.default.svc" in self.kubectl.try_run(*resolve).output, "cluster DNS responds", 300)


@contextmanager
def install_from_bundle(lab):
    """Create servers and install Fairlead. FAIRLEAD_KEEP_LABS keeps the cluster, and reuses a complete one."""
    with open_workstation(lab, lambda home: provide_wheel_and_bundle(home, ["--no-compress"])) as user:
        cluster = InstalledCluster(lab, user)
        marker = user.home / "installed"
        if not marker.exists():
            cluster.install("fairlead install --bundle fairlead.tar")
            marker.touch()
        yield cluster
