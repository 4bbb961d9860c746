"""A lab with three control plane nodes and two workers that runs the older of two minor versions."""

from __future__ import annotations

import json
import ssl
from collections.abc import Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

from fairlead_cli.bringup.processes import run_checked
from fairlead_cli.bringup.wait import wait_until
from fairlead_cli.lab import product_cli
from fairlead_cli.lab.names import Lab, PodRuntime
from fairlead_controller.plan import catalog, ports
from fairlead_testing.images.engine_image import get_docker_socket
from fairlead_testing.lab.bare_servers import BareServers
from fairlead_testing.lab.busy_client import build_tls_context
from fairlead_testing.lab.busy_cluster import read_kubeconfig_credentials, wait_until_ready
from fairlead_testing.lab.pod_runtime import DOCKER_LABEL, DOCKER_POOLS
from fairlead_testing.lab.upgrade import load, objects
from fairlead_testing.lab.workloads import KubectlUser, write_spec

OLD, NEW = "v1.36.8", "v1.37.2"
SERVERS, CONTROL_PLANES, OBJECT_COUNT = 5, 3, 5000
UP_TIMEOUT_SECONDS, COMMAND_TIMEOUT_SECONDS = 2400.0, 900.0
NEW_IMAGES = sorted(set(catalog.get_release(NEW).images.values()) - set(catalog.get_release(OLD).images.values()))
_LIST_CONTAINERS = "docker ps --filter label=fairlead.component --format '{{.Label \"fairlead.component\"}} {{.ID}}'"
_INSPECT_CONTAINERS = "docker inspect $(docker ps -q --filter label=fairlead.component)"


class UpgradeLab(BareServers):
    """The servers, the cluster and the test objects. `kube` runs kubectl in the default namespace."""

    def __init__(
        self, name: str, servers: int = SERVERS, control_planes: int = CONTROL_PLANES, controllers: int = 1
    ) -> None:
        super().__init__(Lab(name, servers, kubernetes=OLD, control_planes=control_planes, controllers=controllers))
        self.name, self.kube = name, KubectlUser(self.lab, "default")
        self._record = self.lab.directory / "before-upgrade.json"

    @property
    def control_planes(self) -> list[str]:
        return self._read_record()["control_planes"]

    @property
    def workers(self) -> list[str]:
        return [node for node in self.nodes if node not in self.control_planes]

    @property
    def is_prepared(self) -> bool:
        return self._record.exists()

    def create(self, runtime: PodRuntime = PodRuntime.DOCKER) -> None:
        """Create the lab, and make the images of both versions available."""
        program = str(product_cli.find_executable("fairlead"))
        size = ["--servers", str(self.lab.servers), "--control-planes", str(self.lab.control_planes)]
        size += ["--controllers", str(self.lab.controllers)]
        up = [program, "lab", "up", "--name", self.name, *size, "--kubernetes", OLD, "--addons", "none"]
        run_checked([*up, "--runtime", runtime], timeout=UP_TIMEOUT_SECONDS, advice="See the output above")
        self.push_new_images()

    def push_new_images(self) -> None:
        """Push the images that only the new version uses to the fleet's registry."""
        program = str(product_cli.find_executable("fairlead"))
        for image in NEW_IMAGES:
            build = [program, "images", "build", image, "--engine", f"unix://{get_docker_socket()}"]
            run_checked(build, timeout=UP_TIMEOUT_SECONDS, advice="See the output above")
            self.run("images", "push", image)

    def prepare(self) -> None:
        """Create the lab on containerd with one Docker worker, and create and record the test objects."""
        self.create(PodRuntime.CONTAINERD)
        control_planes = [node for node, ids in self.list_container_ids().items() if catalog.APISERVER in ids]
        workers = [node for node in self.nodes if node not in control_planes]
        self.run("node", "label", workers[0], DOCKER_LABEL)
        self.run("apply", "-f", str(write_spec(self.lab, pools=DOCKER_POOLS)))
        for namespace in (objects.NAMESPACE, load.NAMESPACE):
            self.kube("create", "namespace", namespace)
        self.kube.apply_objects(*objects.build_web_objects(workers))
        url = ports.format_url(self.address(control_planes[0]), ports.APISERVER)
        objects.create_stored_objects(url, self._build_tls_context(), OBJECT_COUNT)
        self.wait_until_serving()
        snapshot = self.json("snapshot", "create", self.name)["name"].rpartition("/")[2]
        record = {"control_planes": control_planes, "snapshot": snapshot}
        self._record.write_text(json.dumps(record))

    def return_to_old_version(self) -> None:
        """Restore the prepared state, unless the cluster runs the old version and has no unfinished upgrade."""
        if self.get_phase() or self._get_cluster()["kubernetes_version"] != OLD:
            self.restore(self._read_record()["snapshot"])
        self.wait_until_serving()

    # Commands

    def run(self, *args: str) -> str:
        """Run a `fairlead` command that must succeed, and return its output."""
        return product_cli.run_fairlead(self.lab, *args, timeout=COMMAND_TIMEOUT_SECONDS)

    def write_spec(self, **settings: Any) -> Path:
        """Write the lab's spec with the new version and further settings."""
        if self.is_prepared:
            settings["pools"] = DOCKER_POOLS
        return write_spec(self.lab, kubernetes=NEW, **settings)

    def restore(self, snapshot: str) -> None:
        """Restore a snapshot, confirm the restore and wait until the cluster is ready."""
        self.run("snapshot", "restore", snapshot, "--yes", self.name)
        self.run("snapshot", "confirm", self.name)
        self.wait_until_serving()

    def run_load(self) -> AbstractContextManager[load.LoadResults]:
        """Send API requests and HTTP requests from the last worker for the duration of a block."""
        address = self.kube.read(f"service/{objects.WEB}", ".spec.clusterIP")
        return load.run_load(self.workers[-1], self._build_tls_context(), address)

    # Observations

    def get_phase(self) -> str:
        """Return the name of the running phase of the cluster's upgrade, or "" if there is none."""
        phases = (self._get_cluster().get("phased_operation") or {}).get("phases", ())
        return next((phase["name"] for phase in phases if phase["state"] == "running"), "")

    def wait_for_phase(self, *names: str) -> None:
        """Wait until one of these phases is running."""
        wait_until(
            lambda: self.get_phase() in names,
            description=f"the upgrade is in phase {' or '.join(names)}",
            timeout=COMMAND_TIMEOUT_SECONDS / 2,
            advice=lambda: self.fairlead("status").output,
            period=1.5,
        )

    def wait_until_serving(self) -> None:
        """Wait until the cluster is ready and both replicas of the Deployment are available."""
        wait_until_ready(self, COMMAND_TIMEOUT_SECONDS / 2)
        self.kube("rollout", "status", f"deployment/{objects.WEB}", "--timeout=170s")

    def list_container_ids(self) -> dict[str, dict[str, str]]:
        """Return the ID of each running component container, by node and component."""
        return {node: dict(map(str.split, self.shell(node, _LIST_CONTAINERS).splitlines())) for node in self.nodes}

    def list_mismatches(self, version: str, nodes: Sequence[str] = ()) -> list[str]:
        """Return the running containers that have an image of another release, or that emulate a version."""
        release, mismatches = catalog.get_release(version), []
        for node in nodes or self.nodes:
            for container in json.loads(self.shell(node, _INSPECT_CONTAINERS)):
                image, component = container["Config"]["Image"], container["Config"]["Labels"]["fairlead.component"]
                emulation = [argument for argument in container["Args"] if "emulated-version" in argument]
                if emulation or image.partition("-build.")[0] != release.get_image(component):
                    mismatches.append(" ".join((node, image, *emulation)))
        return mismatches

    def _get_cluster(self) -> dict[str, Any]:
        return dict(self.json("status")["clusters"][0])

    def _read_record(self) -> dict[str, Any]:
        return dict(json.loads(self._record.read_text()))

    def _build_tls_context(self) -> ssl.SSLContext:
        return build_tls_context(read_kubeconfig_credentials(self.lab.kubeconfig))
