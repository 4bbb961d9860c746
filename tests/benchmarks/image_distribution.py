"""Compares distributing a release to five servers through the fleet's registry with parallel `docker load`.

The servers are in one zone and share its seed. Each baseline archive has a shared layer once, and omits the layers that
the server already has from the agent's image, as a pull does.
"""

from __future__ import annotations

import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from benchmarks import bring_up, lab_servers
from benchmarks.support.measurement import Measurement, compare_timings
from fairlead_cli.builder.builder import BuiltImage
from fairlead_cli.bundle.kubernetes_release import ADDONS
from fairlead_cli.images import archive
from fairlead_cli.lab import product_cli
from fairlead_cli.lab.host import docker
from fairlead_cli.lab.images import image_source
from fairlead_cli.lab.names import Lab

REPEATS, RELEASE = 3, "v1.37.2"
LAB = Lab("dist", 5, zones=1)
TIMEOUT_SECONDS = 600.0
CLEAR_SEED_SCRIPT = """
docker stop fairlead-seed
rm -rf /var/lib/docker/volumes/fairlead-seed/_data/*
docker start fairlead-seed
timeout 60 sh -c "until ss -ltn | grep -q :7073; do sleep 0.1; done"
"""
CONTROL_PLANE = ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "keepalived")
COMPONENTS = tuple(name for name in image_source.COMPONENTS if name not in (*ADDONS, "containerd", "restic"))
WORKER = tuple(name for name in COMPONENTS if name not in CONTROL_PLANE)


class DistributionLab:
    """A lab with a release in its registry and a spec that includes all its servers."""

    def __init__(self, lab: Lab, directory: Path) -> None:
        self.lab, self.directory, self.spec = lab, directory, directory / "cluster.yaml"
        workers = bring_up.WORKERS
        self.spec.write_text(
            bring_up.SPEC.format(name=lab.name, control_planes=lab.nodes[0], workers=workers), encoding="utf-8"
        )
        stock = image_source.ImageSource()
        if stock.find(COMPONENTS) is None:
            raise RuntimeError("images are missing from the cache: run `fairlead images build`")
        self.all = stock.get(*COMPONENTS)
        [agent] = stock.get("agent")
        self.control_plane_archive = _write_archive(directory / "control-plane.tar", self.all, agent)
        self.worker_archive = _write_archive(directory / "worker.tar", stock.get(*WORKER), agent)

    def import_release(self) -> Measurement:
        bundle = self.directory / "release.tar"
        self._fairlead("bundle", "create", "--kubernetes", RELEASE, "-o", str(bundle))
        seconds = time_call(lambda: self._fairlead("bundle", "import", str(bundle)))
        size = bundle.stat().st_size / 1e6
        bundle.unlink()
        return Measurement("`fairlead images bundle import`", "s", 0, (seconds,), f"Bundle size: {size:.0f} MB")

    def get_archive(self, node: str) -> Path:
        return self.control_plane_archive if node == self.lab.nodes[0] else self.worker_archive

    def wait_for_seed(self) -> str:
        """Wait until a server acts as the seed, and return its name."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while time.monotonic() < deadline:
            for event in product_cli.run_fairlead_json(self.lab, "events"):
                if event["kind"] == "seed-serves":
                    return str(event["message"]).partition(" ")[0]
            time.sleep(0.5)
        raise RuntimeError("no server became the seed of its zone")

    def clear(self) -> None:
        """Remove the images from all servers and the seed. Layers that the agent's image shares remain."""
        ids = " ".join(image_id for image in self.all for image_id in image.ids)  # a pull uses the build's own tag
        self.run_on_all_nodes(
            lambda node: lab_servers.run_script(node, f"docker rmi -f {ids} >/dev/null 2>&1 || true; sync")
        )
        lab_servers.run_script(self.wait_for_seed(), CLEAR_SEED_SCRIPT)

    def prefetch(self) -> int:
        """Prefetch the images and return the bytes that the first server needed, counting shared layers once."""
        results = product_cli.run_fairlead_json(
            self.lab, "images", "prefetch", "-f", str(self.spec), timeout=TIMEOUT_SECONDS
        )
        return sum(int(result.get("size_bytes", 0)) for result in results if result["node"].endswith(self.lab.nodes[0]))

    def load(self) -> None:
        self.run_on_all_nodes(lambda node: docker.load_archive(node, self.get_archive(node), TIMEOUT_SECONDS))

    def read_sent_bytes(self) -> int:
        """Return the bytes that the controller's registry has sent.

        It writes no files, so all writes are network traffic.
        """
        [process] = _find_processes(self.lab.registry_program)
        lines = (process / "io").read_text(encoding="ascii").splitlines()
        return int(next(line for line in lines if line.startswith("wchar")).split()[1])

    def run_on_all_nodes(self, work: Callable[[str], object]) -> None:
        with ThreadPoolExecutor(len(self.lab.nodes)) as pool:
            list(pool.map(work, self.lab.nodes))

    def _fairlead(self, *args: str) -> None:
        product_cli.run_fairlead(self.lab, *args, timeout=TIMEOUT_SECONDS)


def _write_archive(path: Path, images: list[BuiltImage], base: BuiltImage) -> Path:
    """Write the images to one archive, without the layers of `base`."""
    contents = [content for image in images for content in archive.read_images_in_place(image.archive)]
    archive.write_archive(contents, path, archive.read_layer_digests(base.archive))
    return path


def _find_processes(program: Path) -> list[Path]:
    """Return the /proc directories of the processes that run a program."""
    return [
        proc_directory
        for proc_directory in Path("/proc").glob("[0-9]*")
        if _is_running_program(proc_directory, program)
    ]


def _is_running_program(proc_directory: Path, program: Path) -> bool:
    try:
        return (proc_directory / "exe").readlink() == program.resolve()
    except OSError:
        return False


def measure(keep: bool = False) -> list[Measurement]:
    """Measure image distribution on a separate lab."""
    with lab_servers.run_lab(keep, LAB) as lab, tempfile.TemporaryDirectory() as directory:
        fleet = DistributionLab(lab, Path(directory))
        imported = fleet.import_release()
        fairlead_times, baseline_times, sent_ratios, size = list[float](), list[float](), list[float](), 0
        for _ in range(REPEATS):
            fleet.clear()
            before, start = fleet.read_sent_bytes(), time.perf_counter()
            size = fleet.prefetch()
            fairlead_times.append(time.perf_counter() - start)
            sent_ratios.append((fleet.read_sent_bytes() - before) / size)
            fleet.clear()
            baseline_times.append(time_call(fleet.load))
    return [
        compare_timings(
            f"Distribute images to {len(LAB.nodes)} nodes, relative to parallel `docker load`",
            1.3,
            fairlead_times,
            baseline_times,
        ),
        Measurement(
            "Data that the controller sends to one zone, relative to the image size",
            "",
            2.0,
            tuple(sent_ratios),
            f"Image size: {size / 1e6:.0f} MB",
        ),
        imported,
    ]


def time_call(work: Callable[[], object]) -> float:
    """Return the duration of a call in seconds."""
    start = time.perf_counter()
    work()
    return time.perf_counter() - start
