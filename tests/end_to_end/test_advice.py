"""The commands that `fairlead why` suggests for common application failures show the cause or repair the site.

All sites break at the start, each in its own namespace, so that their delays overlap.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

import pytest

from fairlead_cli.bringup.processes import CommandResult
from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.labs import run_lab
from fairlead_testing.lab.workloads import (
    build_ingress,
    build_object,
    build_pvc,
    build_service,
    build_template,
    eventually,
)

CAUSE = "the-database-refuses-connections"
FAIL = f"echo {CAUSE}; exit 3"
WRONG_PROBE = {"httpGet": {"path": "/absent", "port": 80}, "periodSeconds": 2, "failureThreshold": 2}
ALLOCATE = "printf -v text %50000000s; exec nginx -g 'daemon off;'"


@dataclass(frozen=True)
class Failure:
    """A broken site, whose namespace is `name`. `pod` has options of `build_template`, and `service` replaces fields.

    The first suggested command must print `output`. Without an `output`, the command must repair the site.
    `values` replaces the placeholders in the command.
    """

    name: str
    code: str
    pod: Mapping[str, Any] = field(default_factory=dict)
    service: Mapping[str, Any] = field(default_factory=dict)
    output: str = ""
    values: Mapping[str, str] = field(default_factory=dict)


def build_init_container(script: str) -> dict[str, Any]:
    return {"initContainers": [{"name": "migrate", "image": "nginx", "command": ["bash", "-c", script]}]}


FAILURES = (
    Failure("selector", "selector-matches-nothing", service={"selector": {"app": "other"}}),
    Failure("port-number", "port-closed", service={"ports": [{"port": 80, "targetPort": 8080}]}),
    Failure("port-name", "target-port-missing", service={"ports": [{"port": 80, "targetPort": "http"}]}),
    Failure(
        "secret",
        "container-config-invalid",
        {"container": {"envFrom": [{"secretRef": {"name": "setings"}}]}},
        output="secret/settings",
    ),
    Failure(
        "requests",
        "unschedulable",
        {"container": {"resources": {"requests": {"cpu": "900"}}}},
        values={"CPU": "10m", "SIZE": "16Mi"},
    ),
    Failure("image", "image-pull-failed", {"container": {"image": "nginx:no:tag"}}, values={"IMAGE": "nginx"}),
    Failure("readiness", "probe-failed", {"container": {"readinessProbe": WRONG_PROBE}}, output="/absent"),
    Failure("slow-migration", "pod-starting", build_init_container(f"echo {CAUSE}; sleep 3600"), output=CAUSE),
    Failure(
        "memory",
        "out-of-memory",
        {"script": ALLOCATE, "container": {"resources": {"limits": {"memory": "24Mi"}}}},
        values={"SIZE": "256Mi"},
    ),
    Failure("crash", "crash-loop", {"script": FAIL}, output=CAUSE),
    Failure("migration", "crash-loop", build_init_container(FAIL), output=CAUSE),
    Failure("liveness", "liveness-probe-failed", {"container": {"livenessProbe": WRONG_PROBE}}, output="/absent"),
)
WITH_VOLUME = Failure("volume", "", {"claim": "data"})


def create_site(lab: LabCluster, failure: Failure) -> None:
    spec = {"selector": {"matchLabels": {"app": "web"}}, "template": build_template("web", **failure.pod)}
    service = build_service("web")
    service["spec"] |= failure.service
    objects = [
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": failure.name}},
        {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "settings"}},
        build_pvc("data"),
        build_object("Deployment", "web", "apps/v1", strategy={"type": "Recreate"}, **spec),
        service,
        build_ingress("web", {f"{failure.name}.example.invalid": "web"}),
    ]
    lab.kubectl.in_namespace(failure.name).apply_objects(*objects)


@pytest.fixture(scope="module")
def lab() -> Iterator[LabCluster]:
    with run_lab(Lab("advice", 1), "--addons=all") as cluster:
        for failure in (WITH_VOLUME, *FAILURES):
            create_site(cluster, failure)
        yield cluster


def wait_for_fix(lab: LabCluster, name: str, code: str, has_command: bool = True) -> str:
    """Wait until `why` reports a cause for a site, and return the fix. A working site has the code ""."""

    def find_explanation() -> Any:
        explanation = lab.json("why", f"{name}.example.invalid")[0]
        print(explanation)
        is_complete = "`" in explanation["cure"] or not has_command
        return explanation if explanation["facts"][-1]["component"] == code and is_complete else None

    fix: str = eventually(find_explanation, f"`why` reports {code or 'no problem'} for {name}", 90)["cure"]
    return fix


def wait_until_repaired(lab: LabCluster, name: str) -> None:
    wait_for_fix(lab, name, "", has_command=False)


def run_first_command(lab: LabCluster, advice: str, *options: str, **values: str) -> CommandResult:
    """Run the first command in backticks, with values for its placeholders."""
    command = re.sub(r"\b[A-Z]{3,}\b", lambda match: values.get(match[0], match[0]), advice.split("`")[1])
    print(f"$ {command}")
    return lab.try_command(*shlex.split(command), *options)


@pytest.mark.parametrize("failure", FAILURES, ids=lambda failure: failure.name)
def test_suggested_command_shows_the_cause_or_repairs_the_site(lab: LabCluster, failure: Failure) -> None:
    fix = wait_for_fix(lab, failure.name, failure.code)
    if failure.code == "pod-starting":  # The fix is `describe pod` until the init container has started.
        lab.kubectl.in_namespace(failure.name).read("pods", ".items[0].status.initContainerStatuses[0].state.running")
        fix = wait_for_fix(lab, failure.name, failure.code)
    result = run_first_command(lab, fix, **failure.values)
    assert result.ok, result.errors
    if failure.output:
        assert failure.output in result.output
    else:
        wait_until_repaired(lab, failure.name)
    lab.kubectl("delete", "namespace", failure.name, "--wait=false")


def test_suggested_command_uncordons_the_node_of_a_volume(lab: LabCluster) -> None:
    wait_until_repaired(lab, WITH_VOLUME.name)
    lab.run("node", "cordon", lab.node)
    lab.kubectl.in_namespace(WITH_VOLUME.name)("delete", "pods", "--all")
    result = run_first_command(lab, wait_for_fix(lab, WITH_VOLUME.name, "volume-node-cordoned"))
    assert result.ok, result.errors
    wait_until_repaired(lab, WITH_VOLUME.name)


def test_suggested_commands_replace_a_missing_volume_directory(lab: LabCluster) -> None:
    wait_until_repaired(lab, WITH_VOLUME.name)
    [volume] = lab.get("persistentvolumes")["items"]
    lab.shell(lab.node, f"rm -r {shlex.quote(volume['spec']['local']['path'])}")
    lab.kubectl.in_namespace(WITH_VOLUME.name)("delete", "pods", "--all")
    refusal = run_first_command(lab, wait_for_fix(lab, WITH_VOLUME.name, "volume-directory-missing"), "--yes")
    # The volume has no backup, so the command offers an empty volume.
    result = run_first_command(lab, " ".join((refusal.output + refusal.errors).split()), "--yes")
    assert result.ok, result.errors
    wait_until_repaired(lab, WITH_VOLUME.name)
