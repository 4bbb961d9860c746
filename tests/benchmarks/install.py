"""Compares `fairlead install --bundle` with loading the same images over SSH, alternately on the same three servers."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor
from statistics import median

from benchmarks.support.measurement import Measurement
from fairlead_cli.builder.recipe_loading import load_recipes
from fairlead_cli.bundle.docker_archive import write_images
from fairlead_cli.bundle.reader import open_bundle
from fairlead_cli.lab.names import Lab
from fairlead_cli.system.shipped_files import ROOT
from fairlead_testing.lab.workloads import LOW_EVICTION_THRESHOLDS
from fairlead_testing.lab.workstation import Workstation, open_workstation, run_on_server

LAB = Lab("bench-ssh", 4)
SERVERS = LAB.nodes[:3]  # the fourth is the jump host
REPEATS, BUDGET_FACTOR, BUDGET_EXTRA_SECONDS, REPEATED_BUDGET_SECONDS = 3, 1.5, 45, 10
OPTIONS = f"{' '.join(SERVERS)} --sudo-password-file password -y"
INSTALL = f"fairlead install {OPTIONS} --bundle fairlead.tar --skip-check etcd-disk"
# The installer's spec.
SPEC = """
apiVersion: fairlead/v1
kind: Cluster
metadata: {name: main}
spec:
  kubernetes: RELEASE
  runtime: containerd
  controlPlane: {count: 3, schedulable: true}
  workers: {match: {}}
  addons: {ingress: {hostPorts: true}}
"""


def measure(repeats: int = REPEATS) -> list[Measurement]:
    """Time new and repeated installations. The first run only shows which images each server needs."""
    baseline, new, repeated = [], [], []
    with open_workstation(LAB) as user:
        spec = user.home / "cluster.yaml"
        spec.write_text(SPEC.replace("RELEASE", load_recipes(ROOT).release) + LOW_EVICTION_THRESHOLDS)
        spec.chmod(0o644)
        user.run(INSTALL)
        write_archives(user)
        for number in range(repeats):
            user.run(f"fairlead uninstall {OPTIONS} --destroy-data")
            user.run("rm -f venv/bin/kubectl")
            remove_images()
            baseline.append(time_baseline(user))
            remove_images()
            new.append(time_install(user, has_changes=True))
            repeated.append(time_install(user, has_changes=False))
            print(f"   {number + 1} of {repeats}: {new[-1]:.1f} s, baseline {baseline[-1]:.1f} s", flush=True)
    budget = BUDGET_FACTOR * median(baseline) + BUDGET_EXTRA_SECONDS
    rule = (
        f"The budget is {BUDGET_FACTOR} times the baseline of {median(baseline):.0f} s, plus {BUDGET_EXTRA_SECONDS} s"
    )
    return [
        Measurement("Install three servers from a bundle", "s", budget, tuple(new), rule),
        Measurement("Copy and `docker load` the same images in parallel", "s", 0, tuple(baseline), "Baseline"),
        Measurement("Repeat `fairlead install`", "s", REPEATED_BUDGET_SECONDS, tuple(repeated), "Changes nothing"),
    ]


def write_archives(user: Workstation) -> None:
    """Write SERVER.tar with the images that the installation has put on each server."""
    bundle = open_bundle(user.home / "fairlead.tar")
    for server in SERVERS:
        ids = set(run_on_server(server, "docker images --quiet --no-trunc").split())
        entries = [entry for entry in bundle.document.images if ids & {entry.id, entry.manifest}]
        assert entries, f"{server} has none of the bundle's images"
        path = user.home / f"{server}.tar"
        write_images(bundle, entries, path)
        path.chmod(0o644)


def remove_images() -> None:
    for server in SERVERS:
        run_on_server(server, 'docker image prune --all --force; test -z "$(docker images --quiet)"; sync')


def time_baseline(user: Workstation) -> float:
    """Return the seconds to load all archives. sudo reads only the first line of its input."""
    commands = [f"cat password {server}.tar | ssh {server} sudo -k -S docker load --quiet" for server in SERVERS]
    start = time.perf_counter()
    with ThreadPoolExecutor(len(commands)) as pool:
        list(pool.map(user.run, commands))
    return time.perf_counter() - start


def time_install(user: Workstation, *, has_changes: bool) -> float:
    start = time.perf_counter()
    changes = user.json(INSTALL)["changes"]
    assert bool(changes) == has_changes, changes
    return time.perf_counter() - start
