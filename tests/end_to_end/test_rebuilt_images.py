"""A changed recipe reaches a running cluster through `bundle create`, `bundle import`, `plan` and `apply`."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from fairlead_cli.lab import product_cli
from fairlead_cli.lab.names import Lab
from fairlead_cli.system.shipped_files import RECIPES, ROOT
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.labs import UP_TIMEOUT_SECONDS, run_lab
from fairlead_wire.images.build_tags import has_build_tag

REBUILT = ("api-proxy", "cri-dockerd", "kubelet")
"""Each name is a recipe and a component."""
FIX_FILE = "/security-fix"


@pytest.fixture(scope="module")
def fleet() -> Iterator[LabCluster]:
    """A single-node lab with a running pod."""
    with run_lab(Lab("rebuilt", 1), "--addons=none") as cluster:
        start_pod(cluster, "serves")
        yield cluster


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    """A copy of the repository, whose CLI reads the recipes of the copy. It shares the build cache."""
    ignored = shutil.ignore_patterns(".git", ".venv", ".*_cache", ".hypothesis", "__pycache__")
    for entry in ROOT.iterdir():
        if entry.is_file():
            shutil.copy2(entry, tmp_path)
        elif entry.name in ("agent", "cli", "controller", "deploy", "proto"):
            shutil.copytree(entry, tmp_path / entry.name, ignore=ignored)
    return tmp_path


def start_pod(lab: LabCluster, name: str) -> None:
    lab.kubectl("run", name, "--image=nginx")
    lab.kubectl("wait", "--for=condition=Ready", f"pod/{name}", "--timeout=120s")


def show_cluster(lab: LabCluster) -> Any:
    return lab.run_json("cluster", "show", lab.name)


def create_and_import_bundle(lab: LabCluster, checkout: Path) -> None:
    """Create a bundle from the recipes in `checkout`, and import it into the lab's fleet."""
    bundle, version = checkout / "bundle.tar", show_cluster(lab)["kubernetes_version"]
    created = subprocess.run(
        [product_cli.find_executable("fairlead"), "bundle", "create", "--kubernetes", version, "-o", bundle],
        env={**os.environ, "PYTHONPATH": str(checkout / "cli")},
        capture_output=True,
        text=True,
        timeout=UP_TIMEOUT_SECONDS,
        check=False,
    )
    assert created.returncode == 0, created.stderr
    lab.run("bundle", "import", str(bundle))
    bundle.unlink()


def list_containers(lab: LabCluster, prefix: str) -> dict[str, tuple[str, str]]:
    """Return the ID and start time of each running container whose name has this prefix, by the rest of its name."""
    return {
        container["Name"].removeprefix(f"/{prefix}"): (container["Id"], container["State"]["StartedAt"])
        for container in lab.containers()
        if container["Name"].startswith(f"/{prefix}") and container["State"]["Running"]
    }


def list_pod_containers(lab: LabCluster) -> dict[str, tuple[str, str]]:
    """Return the pod's application container and its pause container."""
    return {name: identity for name, identity in list_containers(lab, "k8s_").items() if "_serves_" in name}


def list_concern_subjects(lab: LabCluster) -> set[str]:
    return {concern["subject"] for concern in lab.run_json("status")["concerns"]}


def test_changed_recipes_replace_their_containers_and_no_pod(fleet: LabCluster, checkout: Path) -> None:
    spec, pod = str(fleet.spec_file), list_pod_containers(fleet)
    assert len(pod) == 2

    # The lab preloads plain tags. This apply switches every component and the pause image to the fleet's builds.
    create_and_import_bundle(fleet, checkout)
    fleet.run("apply", "-f", spec)
    assert all(has_build_tag(component["image"]) for component in show_cluster(fleet)["components"])
    assert list_pod_containers(fleet) == pod
    before = list_containers(fleet, "fairlead-")

    for name in REBUILT:
        with (checkout / RECIPES / name / "Dockerfile").open("a", encoding="utf-8") as dockerfile:
            dockerfile.write(f"RUN touch {FIX_FILE}\n")
    create_and_import_bundle(fleet, checkout)
    assert "new-images" in list_concern_subjects(fleet)
    assert list_containers(fleet, "fairlead-") == before, "an import alone changes nothing"

    planned = fleet.fairlead("plan", "-f", spec, "-o", "json")
    assert planned.code == 2, planned.errors
    plan = json.loads(planned.output)
    assert [change["kind"] for change in plan["image_changes"]] == ["rebuilt"] * len(REBUILT)
    fleet.run("apply", "-f", spec, "--pin", plan["pin"])

    after = list_containers(fleet, "fairlead-")
    assert {name for name in before if after[name][0] != before[name][0]} == set(REBUILT)
    containers = [fleet.component(name) for name in REBUILT]
    assert {container["Config"]["Image"] for container in containers} == {
        change["new_image"] for change in plan["image_changes"]
    }
    for container in containers:
        fleet.shell(fleet.node, f"docker run --rm --network none --entrypoint test {container['Image']} -e {FIX_FILE}")
    start_pod(fleet, "started-later")
    assert list_pod_containers(fleet) == pod
    assert fleet.fairlead("plan", "-f", spec).code == 0
    assert "new-images" not in list_concern_subjects(fleet)
