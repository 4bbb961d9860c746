"""The complete assignment of a one-server cluster, as reviewable text.

After an intended change, run `UPDATE_GOLDEN=1 .venv/bin/pytest tests/unit/plan/test_golden.py` and review the diff.
"""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

import pytest
import yaml

from fairlead_controller.model.edition import Edition
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.protocol.assignment import Assignment

GOLDEN = Path(__file__).parent / "golden"
EDITION = Edition.ACCESS_AND_ROTATION
"""test_monitoring.py and test_host_defaults.py check what later editions change."""
UPDATE = bool(os.environ.get("UPDATE_GOLDEN"))


def render_one_server() -> Mapping[str, str]:
    world = World((build_node(asks_questions=True),), replace(build_cluster(), edition=EDITION))
    world.run()
    return render_assignment(world.assignments["id-lab-1"])


def render_first_edition() -> Mapping[str, str]:
    """Render a cluster that the first release accepted. Its tasks stay unchanged until the next apply."""
    world = World((build_node(keeps_members=False),), replace(build_cluster(), edition=Edition.FIRST))
    world.run()
    return render_assignment(world.assignments["id-lab-1"])


def render_modern_worker() -> Mapping[str, str]:
    """Render a worker with cgroup v2, systemd, a newer Docker Engine and iptables, in a two-node cluster."""
    facts: dict[str, Any] = {
        "docker_api": "1.50",
        "docker_root": "/data/docker",
        "cgroup_version": 2,
        "cgroup_driver": "systemd",
        "resolv_conf": "/run/systemd/resolve/resolv.conf",
        "resolvers": ("192.0.2.53", "192.0.2.54"),
        "search_domains": ("example.com",),
        "addresses": ("172.30.0.12",),
        "conntrack_writable": True,
        "nftables": False,
        "asks_questions": True,
    }
    world = World(
        (build_node(1, asks_questions=True), build_node(2, **facts)),
        replace(build_cluster(workers={}, dns={"forward": ["/etc/resolv.conf", "9.9.9.9"]}), edition=EDITION),
    )
    world.run()
    return render_assignment(world.assignments["id-lab-2"])


RELEASED = "first_edition"
"""The case that the first release installed on users' servers. Its golden files are never regenerated."""
CASES = {"one_server": render_one_server, RELEASED: render_first_edition, "modern_worker": render_modern_worker}


@pytest.mark.parametrize("case", CASES)
def test_assignment_matches_golden_files(case: str) -> None:
    directory, actual = GOLDEN / case, CASES[case]()
    if UPDATE and case != RELEASED:
        rewrite_golden_files(directory, actual)
    expected = {
        path.relative_to(directory).as_posix(): path.read_text() for path in directory.rglob("*") if path.is_file()
    }
    assert sorted(actual) == sorted(expected), "the set of tasks, files and objects changed (see the head of this file)"
    for name, text in actual.items():
        assert text.splitlines() == expected[name].splitlines(), f"{case}/{name} changed (see the head of this file)"


def rewrite_golden_files(directory: Path, actual: Mapping[str, str]) -> None:
    for path in sorted(directory.rglob("*"), reverse=True):
        path.unlink() if path.is_file() else path.rmdir()
    for name, text in actual.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)


def render_assignment(assignment: Assignment) -> dict[str, str]:
    """Return the text of each golden file: complete tasks, file contents, and only the names of secrets."""
    texts = {f"tasks/{task.component}.yaml": dump_yaml(drop_empty_values(asdict(task))) for task in assignment.tasks}
    for file in assignment.files:
        if not file.secret:
            texts[f"files{file.path}"] = file.content.decode()
    texts["files.yaml"] = dump_yaml({file.path: f"{file.mode:04o}" for file in assignment.files})
    texts["certificates.yaml"] = dump_yaml(
        {spec.path: describe_certificate(asdict(spec)) for spec in assignment.certificates}
    )
    if assignment.questions:
        checks = {spec.name: drop_empty_values(asdict(spec)) for spec in assignment.questions}
        texts["questions.yaml"] = dump_yaml(checks)
    if assignment.objects:
        texts["objects.yaml"] = dump_yaml(
            {spec.name: {"path": spec.path, "manifest": json.loads(spec.manifest)} for spec in assignment.objects}
        )
    return texts


def drop_empty_values(value: Any) -> Any:
    """Remove empty values recursively, to keep the output readable."""
    if isinstance(value, Mapping):
        inner = {name: drop_empty_values(item) for name, item in value.items()}
        return {name: item for name, item in inner.items() if item not in ("", [], {}, 0, False, None)}
    if isinstance(value, list | tuple):
        return [drop_empty_values(item) for item in value]
    return getattr(value, "value", value)


def describe_certificate(certificate: dict[str, Any]) -> Any:
    return drop_empty_values({name: value for name, value in certificate.items() if name != "path"})


def dump_yaml(value: Any) -> str:
    return yaml.safe_dump(value, sort_keys=False, width=1000)
