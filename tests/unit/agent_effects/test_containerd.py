"""containerd gets Docker's settings, and the agent removes only containerd's pods."""

import json
import tomllib
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from fairlead_agent.host.commands import run_checked
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.pod_runtime import containerd
from fairlead_agent.policy import NodePolicy
from fairlead_wire.images.proxy import ENVIRONMENT_FILE
from fairlead_wire.protocol import pod_runtimes as names
from fairlead_wire.protocol.task import Footprint, TaskSpec
from fairlead_wire.util.toml import render_toml

TASK = TaskSpec("containerd", "fairlead/containerd:2", privileged=True)
OWN_ID, OTHER_ID = "a" * 64, "b" * 64


@pytest.fixture
def host(tmp_path):
    paths, info = HostPaths(str(tmp_path)), {}

    def write(path, text=""):
        paths.resolve(path).parent.mkdir(parents=True, exist_ok=True)
        paths.resolve(path).write_text(text)

    write(f"{names.CONTAINERD_HOME}/bin/runc")
    docker = SimpleNamespace(send=AsyncMock(return_value=info))
    hooks = containerd.HostContainerd(paths, docker, NodePolicy().find_removal_refusal, proc=tmp_path / "proc")
    return SimpleNamespace(hooks=hooks, info=info, write=write, path=paths.resolve)


async def test_mirrors_keep_their_order_and_ca_until_they_are_removed(host):
    host.write("/etc/docker/certs.d/z.test/fairlead-ca.crt")
    host.info["RegistryConfig"] = {
        "Mirrors": ["https://z.test/", "https://a.test/"],
        "IndexConfigs": {"a.test": {"Secure": False}},
    }
    await host.hooks.prepare(TASK)
    first, second = tomllib.loads(host.path(f"{names.CONTAINERD_HOSTS}/docker.io/hosts.toml").read_text())[
        "host"
    ].values()
    assert (first["ca"], first.get("skip_verify")) == (["/etc/docker/certs.d/z.test/fairlead-ca.crt"], None)
    assert second["skip_verify"]

    host.info.clear()
    await host.hooks.prepare(TASK)
    assert [*host.path(names.CONTAINERD_HOSTS).iterdir()] == []


@pytest.mark.parametrize(
    ("loaded", "installed", "expected"),
    [
        ("https_proxy=http://own", "", "HTTPS_PROXY=http://own\n"),
        ("FAIRLEAD_PROXY=1\0HTTPS_PROXY=http://old", "HTTPS_PROXY=http://u:p@new\n", "HTTPS_PROXY=http://u:p@new\n"),
        ("FAIRLEAD_PROXY=1\0HTTPS_PROXY=http://old", "", ""),
    ],
)
async def test_proxy_follows_the_fleet_without_a_docker_restart(host, loaded, installed, expected):
    for path, text in {
        "/run/docker.pid": "7",
        "/proc/7/environ": loaded,
        ENVIRONMENT_FILE: installed,
        names.CONTAINERD_ENVIRONMENT: "old",
    }.items():
        host.write(path, text)
    await host.hooks.prepare(TASK)
    file = host.path(names.CONTAINERD_ENVIRONMENT)
    assert (file.read_text(), file.stat().st_mode & 0o777) == (expected, 0o600)


async def test_docker_runtimes_become_handlers_with_their_arguments(host):
    host.info["Runtimes"] = {"runc": {}, "kata": {}, "own": {"path": "echo", "runtimeArgs": ["$x; y"]}}
    host.write("/etc/docker/daemon.json", json.dumps({"runtimes": {"kata": {"runtimeType": "io.containerd.kata.v2"}}}))
    await host.hooks.prepare(TASK)
    config = tomllib.loads(host.path(names.CONTAINERD_HANDLERS).read_text())
    kata, own = config["plugins"][names.CRI_RUNTIME_PLUGIN]["containerd"]["runtimes"].values()
    assert kata == {"runtime_type": "io.containerd.kata.v2"}
    assert await run_checked(["sh", str(host.path(own["options"]["BinaryName"])), "create"]) == "$x; y create\n"


@pytest.mark.parametrize(("runtime", "survivors"), [("containerd", {12}), ("cri-dockerd", {10, 11, 12})])
async def test_only_processes_of_own_containers_are_killed(host, monkeypatch, runtime, survivors):
    cgroups = {10: f"cri-containerd-{OWN_ID}.scope", 11: f"{OWN_ID}/nested", 12: f"docker-{OTHER_ID}.scope"}
    host.write(f"{containerd.BUNDLES}/{OWN_ID}/config.json", "{}")
    for pid, cgroup in cgroups.items():
        host.write(f"/proc/{pid}/cgroup", f"0::/kubepods/{cgroup}\n")
        host.write(f"/proc/{pid}/status", "Name:\tapp\nState:\tS\n")

    def kill(pid, signal):
        del cgroups[pid]
        host.write(f"/proc/{pid}/status", "Name:\tapp\nState:\tZ\n")

    monkeypatch.setattr(containerd, "os", SimpleNamespace(kill=kill))
    await host.hooks.remove_pods(Footprint(container_labels=names.POD_CONTAINER_LABELS[runtime]))
    assert cgroups.keys() == survivors


def test_policy_that_allows_one_runtime_allows_the_other():
    assert not NodePolicy(privileged=("cri-dockerd",)).find_task_refusal(TASK)
    assert NodePolicy(privileged=("kubelet",)).find_task_refusal(TASK)


def test_toml_keeps_text_as_text():
    table = {"a.b": {"c": {}, 'd"]': "\n\x7f\\😀", "e": [{"f": True}, 1.5]}, "g": 1}
    assert tomllib.loads(render_toml(table)) == table
