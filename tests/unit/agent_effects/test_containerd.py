"""containerd gets Docker's and the fleet's settings, and the agent removes only containerd's pods."""

import asyncio
import json
import tomllib
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from fairlead.agent.v1 import images_pb2
from fairlead_agent.effects import HostFailure
from fairlead_agent.host.commands import run_checked
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.images.sources import ImageSourcesCache
from fairlead_agent.pod_runtime import containerd
from fairlead_agent.pod_runtime.source_sync import PullSourceSync
from fairlead_agent.policy import NodePolicy
from fairlead_testing.virtual_time import run_virtual
from fairlead_wire.images.proxy import ENVIRONMENT_FILE
from fairlead_wire.protocol import pod_runtimes as names
from fairlead_wire.protocol.assignment import Assignment
from fairlead_wire.protocol.cni import NETWORK_NAME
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
    host = SimpleNamespace(info=info, write=write, path=paths.resolve, sources=ImageSourcesCache())
    guard = NodePolicy().find_removal_refusal
    host.hooks = containerd.HostContainerd(
        paths, docker, guard, proc=tmp_path / "proc", get_sources=lambda: host.sources.get_if_loaded()
    )
    return host


def announce(host, password="first", *, pods=True):
    accesses = [
        images_pb2.RegistryAccess(registry="up.test", mirrors=["reg.test:5000/up"]),
        images_pb2.RegistryAccess(registry="reg.test:5000", username="robot", password=password, pods=pods),
    ]
    host.sources.update_sources(images_pb2.ImageSources(registries=["fleet.test:7072"], accesses=accesses))


def read_sources(host):
    return host.path(names.CONTAINERD_PULL_SOURCES).read_text()


def read_preferred_hosts(host):
    files = host.path(names.CONTAINERD_PREFERRED_HOSTS).glob("*/hosts.toml")
    return {file.parent.name: tomllib.loads(file.read_text()) for file in files}


async def test_only_credentials_for_pods_reach_the_disk(host):
    announce(host)
    await host.hooks.prepare(TASK)
    login = {"server": "https://reg.test:5000", "username": "robot", "password": "first"}
    assert json.loads(read_sources(host))["mirrors"] == {"up.test": [{"prefix": "reg.test:5000/up", "login": login}]}
    assert host.path(names.CONTAINERD_PULL_SOURCES).stat().st_mode & 0o777 == 0o600

    announce(host, pods=False)
    await host.hooks.prepare(TASK)
    assert json.loads(read_sources(host))["mirrors"] == {"up.test": [{"prefix": "reg.test:5000/up"}]}


async def test_image_service_learns_all_images_of_the_fleet(host):
    digests = {"digest": f"sha256:{OWN_ID}", "image_id": f"sha256:{OTHER_ID}"}
    served = [images_pb2.FleetImage(reference="a.test/bundled:1", is_public=True, **digests)]
    unavailable = [images_pb2.FleetImage(reference="a.test/lost:1", **digests), {"reference": "a.test/arm:1"}]
    host.sources.update_sources(images_pb2.ImageSources(images=served, unavailable_images=unavailable))
    await host.hooks.prepare(TASK)
    assert json.loads(read_sources(host))["fleet_images"] == {
        "a.test/bundled:1": digests | {"is_public": True, "is_deleted": False},
        "a.test/lost:1": digests | {"is_public": False, "is_deleted": False},
        "a.test/arm:1": {"digest": "", "image_id": "", "is_public": False, "is_deleted": False},
    }


async def test_sync_writes_the_sources_with_the_certificates_of_a_new_holder(host):
    seed = "192.0.2.2:7073"

    async def install_certificates():
        for registry in host.sources.current.pod_registries:
            host.write(f"/etc/docker/certs.d/{registry}/ca.crt")

    spares = images_pb2.SpareImages(holders=[seed, "../etc:1"])
    host.sources.update_sources(images_pb2.ImageSources(registries=["fleet.test:7072"], spares=spares))
    host.sources.update_sources(images_pb2.ImageSources(registries=["fleet.test:7072"]))  # the controller has restarted
    await PullSourceSync(True, install_certificates, host.hooks.prepare)(Assignment(tasks=(TASK,)))
    assert json.loads(read_sources(host))["fleet_registries"] == ["fleet.test:7072", seed]
    assert read_preferred_hosts(host)[seed]["ca"] == [f"/etc/docker/certs.d/{seed}/ca.crt"]


async def test_sync_is_refused_if_the_policy_forbids_the_fleets_images(host):
    with pytest.raises(HostFailure, match="fleet_images"):
        await PullSourceSync(False, AsyncMock(), host.hooks.prepare)(Assignment(tasks=(TASK,)))


async def test_marker_of_current_sources_is_a_file_that_older_agents_delete(host):
    await host.hooks.prepare(TASK)
    assert host.path(names.CONTAINERD_SOURCES_MARKER) in host.path(names.CONTAINERD_HOSTS).glob("*/hosts.toml")


@pytest.mark.parametrize("is_allowed", [True, False])
async def test_restarted_agent_keeps_the_sources_unless_the_policy_forbids_them(host, is_allowed):
    announce(host)
    await host.hooks.prepare(TASK)
    host.sources = ImageSourcesCache(is_allowed)
    await host.hooks.prepare(TASK)
    assert ("first" in read_sources(host)) == is_allowed
    assert read_preferred_hosts(host).keys() == ({"fleet.test:7072", "reg.test:5000"} if is_allowed else set())


async def test_dockers_mirror_gets_its_stored_credentials_and_keeps_its_scheme(host):
    host.info["RegistryConfig"] = {"Mirrors": ["https://open.test/", "http://reg.test:5000/"]}
    announce(host)
    await host.hooks.prepare(TASK)
    [mirror] = json.loads(read_sources(host))["mirrors"]["docker.io"]
    assert (mirror["prefix"], mirror["login"]["password"]) == ("reg.test:5000", "first")
    assert [*read_preferred_hosts(host)["reg.test:5000"]["host"]] == ["http://reg.test:5000"]


async def test_registrys_certificates_precede_the_users_default_but_not_the_users_own_directory(host):
    for registry in ("fleet.test:7072", "own.test:5000"):
        for name in ("ca.crt", "client.cert", "client.key"):
            host.write(f"/etc/docker/certs.d/{registry}/{name}")
    for directory in ("_default", "own.test_5000_", "up.test"):
        host.write(f"{names.CONTAINERD_USER_HOSTS}/{directory}/hosts.toml")
    host.write("/etc/docker/certs.d/other.test/hosts.toml")
    announce(host)
    await host.hooks.prepare(TASK)
    [(registry, settings)] = read_preferred_hosts(host).items()
    directory = f"/etc/docker/certs.d/{registry}"
    assert registry == "fleet.test:7072"
    assert settings["ca"] == [f"{directory}/ca.crt"]
    assert settings["client"] == [[f"{directory}/client.cert", f"{directory}/client.key"]]
    assert json.loads(read_sources(host))["mirrors"] == {}


def test_registry_changes_do_not_wait_for_the_periodic_update(host, monkeypatch):
    async def run_inline(function, *arguments):
        return function(*arguments)

    async def scenario():
        state = SimpleNamespace(assignment=SimpleNamespace(find_task=lambda name: TASK))
        keeper = asyncio.create_task(host.hooks.keep_settings(lambda: state))
        for password in ("first", "rotated"):
            announce(host, password)
            await asyncio.sleep(5)
            assert password in read_sources(host)
        host.write("/etc/docker/certs.d/reg.test:5000/fairlead-ca.crt")
        await asyncio.sleep(5)
        assert read_preferred_hosts(host)["reg.test:5000"]["ca"]
        host.sources.update_sources(images_pb2.ImageSources())  # as after the node's removal
        await asyncio.sleep(5)
        assert "rotated" not in read_sources(host)
        assert host.hooks.docker.send.await_count == 4
        keeper.cancel()

    monkeypatch.setattr(asyncio, "to_thread", run_inline)
    run_virtual(scenario())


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
    assert {path.name for path in host.path(names.CONTAINERD_HOSTS).iterdir()} == {"fairlead.invalid", "z.test"}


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


@pytest.mark.parametrize(
    ("network", "namespace", "is_kept"),
    [
        (NETWORK_NAME, "/var/run/netns/cni-0a-1b", False),
        ("other", "/var/run/netns/cni-0a-1b", True),
        (NETWORK_NAME, "/var/run/netns/vpn", True),
    ],
)
async def test_network_namespace_of_own_sandbox_without_a_container_is_released(host, network, namespace, is_kept):
    result = {"interfaces": [{"name": "veth1"}, {"name": "eth0", "sandbox": namespace}]}
    cached = {"networkName": network, "cniArgs": [["K8S_POD_NAMESPACE", "default"]], "result": result}
    host.write(f"{names.CNI_RESULTS[names.CONTAINERD]}/{OWN_ID}-eth0", json.dumps(cached))
    host.write(f"{names.CNI_RESULTS[names.CONTAINERD]}/unreadable-eth0/file")
    host.write(namespace)
    await host.hooks.remove_pods(Footprint(container_labels=names.POD_CONTAINER_LABELS[names.CONTAINERD]))
    assert host.path(namespace).exists() == is_kept


def test_policy_that_allows_one_runtime_allows_the_other():
    assert not NodePolicy(privileged=("cri-dockerd",)).find_task_refusal(TASK)
    assert NodePolicy(privileged=("kubelet",)).find_task_refusal(TASK)


def test_toml_keeps_text_as_text():
    table = {"a.b": {"c": {}, 'd"]': "\n\x7f\\😀", "e": [{"f": True}, 1.5]}, "g": 1}
    assert tomllib.loads(render_toml(table)) == table
