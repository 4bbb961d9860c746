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
from fairlead_cli.lab.spec import prepare_spec
from fairlead_cli.shipped_files import RECIPES, ROOT
from fairlead_wire.images.build_tags import has_build_tag

from .conftest import UP_TIMEOUT_SECONDS, RunningLab, lab_command

REBUILT = ("api-proxy", "cri-dockerd", "kubelet")
"""Each name is a recipe and a component."""
FIX_FILE = "/security-fix"
IMPORT_TIMEOUT_SECONDS, APPLY_TIMEOUT_SECONDS = 600.0, 600.0


@pytest.fixture(scope="module")
def fleet() -> Iterator[RunningLab]:
    """A single-node lab with a running pod."""
    running_lab = RunningLab(Lab("rebuilt", 1))
    result = lab_command("up", "--name", "rebuilt", "--servers", "1", "--addons", "none")
    assert result.returncode == 0, result.stdout + result.stderr
    start_pod(running_lab, "serves")
    yield running_lab
    lab_command("down", "--name", "rebuilt")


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


def start_pod(lab: RunningLab, name: str) -> None:
    lab.kubectl("run", name, "--image=nginx")
    lab.kubectl("wait", "--for=condition=Ready", f"pod/{name}", "--timeout=120s", timeout=130)


def show_cluster(lab: RunningLab) -> Any:
    return product_cli.run_fairlead_json(lab.lab, "cluster", "show", lab.lab.name)


def create_and_import_bundle(lab: RunningLab, checkout: Path) -> None:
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
    product_cli.run_fairlead(lab.lab, "bundle", "import", str(bundle), timeout=IMPORT_TIMEOUT_SECONDS)
    bundle.unlink()


def list_containers(lab: RunningLab, prefix: str) -> dict[str, tuple[str, str]]:
    """Return the ID and start time of each running container whose name has this prefix, by the rest of its name."""
    return {
        container["Name"].removeprefix(f"/{prefix}"): (container["Id"], container["State"]["StartedAt"])
        for container in lab.containers()
        if container["Name"].startswith(f"/{prefix}") and container["State"]["Running"]
    }


def list_pod_containers(lab: RunningLab) -> dict[str, tuple[str, str]]:
    """Return the pod's application container and its pause container."""
    return {name: identity for name, identity in list_containers(lab, "k8s_").items() if "_serves_" in name}


def list_concern_subjects(lab: RunningLab) -> set[str]:
    return {concern["subject"] for concern in product_cli.run_fairlead_json(lab.lab, "status")["concerns"]}


def test_changed_recipes_replace_their_containers_and_no_pod(fleet: RunningLab, checkout: Path) -> None:
    spec, pod = str(prepare_spec(fleet.lab)), list_pod_containers(fleet)
    assert len(pod) == 2

    # The lab preloads plain tags. This apply switches every component and the pause image to the fleet's builds.
    create_and_import_bundle(fleet, checkout)
    product_cli.run_fairlead(fleet.lab, "apply", "-f", spec, timeout=APPLY_TIMEOUT_SECONDS)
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
    product_cli.run_fairlead(fleet.lab, "apply", "-f", spec, "--pin", plan["pin"], timeout=APPLY_TIMEOUT_SECONDS)

    after = list_containers(fleet, "fairlead-")
    assert {name for name in before if after[name][0] != before[name][0]} == set(REBUILT)
    containers = [fleet.component(name) for name in REBUILT]
    assert {container["Config"]["Image"] for container in containers} == {
        change["new_image"] for change in plan["image_changes"]
    }
    for container in containers:
        fleet.on_server(f"docker run --rm --network none --entrypoint test {container['Image']} -e {FIX_FILE}")
    start_pod(fleet, "started-later")
    assert list_pod_containers(fleet) == pod
    assert fleet.fairlead("plan", "-f", spec).code == 0
    assert "new-images" not in list_concern_subjects(fleet)
