"""A fleet runs for three years without a restart, and its admin appears once a month.

The scenario runs in a child process with a shifted clock, so that TLS handshakes see the same time as the product.
The controller, the agent and the CLI are real. The host, Docker and Kubernetes are fakes.
"""

from __future__ import annotations

import asyncio
import gc
import json
import os
import subprocess
import sys
import time
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest
from cryptography import x509

from fairlead.client.lifetime import lifetime
from fairlead_agent.components.etcd_snapshots import EtcdSnapshots
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.identity import renewer
from fairlead_agent.session.relay_targets import AllowedTargets
from fairlead_cli.install import workstation
from fairlead_cli.install.access import FleetAccess
from fairlead_cli.kubeconfigs import emergency_kubeconfig
from fairlead_controller.backups import manager
from fairlead_controller.process import serve
from fairlead_testing.agent import connected_agent
from fairlead_testing.controller.cluster_client import SPEC
from fairlead_testing.controller.restartable_controller import CAPABILITIES, run_restartable_controller, wait_until
from fairlead_testing.controller.snapshot_agent import build_snapshot_file
from fairlead_testing.shifted_clock import build_library, shift_clock

MONTHS = 38
MONTH_SECONDS = 29 * 86_400  # A longer jump would skip the renewal of the agent's certificate.
PAYLOAD_BYTES = 30_000
SETTINGS = """\
  manifests: [settings.json]
  backups: {retention: 2}
  # With the default thresholds, the controller would store no snapshot if this machine's disk is 85% full.
  components: {kubelet: {config: {evictionHard: {nodefs.available: 100Mi, imagefs.available: 100Mi}}}}
"""


@pytest.mark.slow
@pytest.mark.timeout(400)
def test_access_never_ends_and_disk_use_levels_off(tmp_path, monkeypatch):
    monkeypatch.setenv("FAIRLEAD_CONFIG", str(tmp_path))
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
    monkeypatch.setenv("PYTHONPATH", os.pathsep.join(filter(None, sys.path)))
    with shift_clock(build_library(tmp_path), 0):
        subprocess.run([sys.executable, __file__], cwd=tmp_path, check=True, timeout=390)
    assert any((tmp_path / "data/snapshots").iterdir())
    sizes = json.loads((tmp_path / "sizes.json").read_text())
    # Operations and audit entries are limited by number, and do not reach those limits in three years.
    assert max(sizes[24:]) < 1.1 * max(sizes[:24]), sizes


class Timer:
    """Replaces the sleep of a periodic task, so that the scenario decides when the task runs."""

    def __init__(self):
        self._is_idle = asyncio.Event()
        self._is_due = asyncio.Event()

    async def sleep(self, _seconds):
        self._is_idle.set()
        await self._is_due.wait()
        self._is_due.clear()

    async def run_once(self):
        await self._is_idle.wait()
        self._is_idle.clear()
        self._is_due.set()
        await self._is_idle.wait()


class EveryImage(set):
    def __contains__(self, reference):
        return True


async def add_server(controller):
    """Add a node whose etcd writes snapshots that do not compress, and return a mock that records its sessions."""
    root = controller.directory / "host"
    (root / "var/lib/etcd").mkdir(parents=True)

    def run_etcd_tool(_component, argv):
        if "save" in argv:
            Path(f"{root}{argv[-1]}").write_bytes(build_snapshot_file(os.urandom(5 * PAYLOAD_BYTES)))
        return 0, json.dumps({"hash": 1, "revision": 1, "totalKey": 1, "totalSize": 1, "version": "3.7.0"})

    agent = await controller.add_agent("web-1", tuple({*CAPABILITIES} - {"copies", "snapshot-verification"}))
    await agent.stop()
    agent.host.host_facts = replace(agent.host.host_facts, keeps_addons=True)
    agent.runtime.images = EveryImage()
    agent.runtime.inside = run_etcd_tool
    agent.snapshots = EtcdSnapshots(agent.runtime, HostPaths(str(root)), time.time)
    agent.targets = AllowedTargets({}, agent.snapshots)
    agent.start()
    sessions = agent.connection._on_welcome = Mock(wraps=agent.connection._on_welcome)
    await wait_until(lambda: sessions.called)
    return sessions


async def run_command(controller, command):
    result = await controller.cli(*command.split())
    assert result.code == 0, result
    return result


def write_change():
    data = {"value": os.urandom(PAYLOAD_BYTES // 2).hex()}
    metadata = {"name": "settings", "namespace": "default"}
    Path("settings.json").write_text(
        json.dumps({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data})
    )
    Path("cluster.yaml").write_text(SPEC + SETTINGS)


def check_certificate(pem, ca):
    assert lifetime(pem).begins <= time.time() < lifetime(pem).ends
    x509.load_pem_x509_certificate(pem.encode()).verify_directly_issued_by(x509.load_pem_x509_certificate(ca.encode()))


def measure_bytes(directory):
    """Return the size of a directory without SQLite's write-ahead log, whose size depends on the last checkpoint."""
    total = 0
    for path in directory.rglob("*"):
        with suppress(FileNotFoundError):
            total += 0 if path.name.endswith("-wal") else path.stat().st_size
    return total


def advance_clock(seconds):
    os.environ["CLOCK_SHIFT"] = str(int(os.environ["CLOCK_SHIFT"]) + seconds)


async def pass_month(sessions):
    """Advance the clock, and wait until the agent has connected with its next certificate."""
    sessions.reset_mock()
    advance_clock(MONTH_SECONDS)
    await wait_until(lambda: sessions.called)
    advance_clock(600)  # ends the backoff of the snapshot jobs that the reconnection interrupted


async def check_listing(controller):
    """Assert that nothing is about to expire. Only the Python client uses, and renews, this context."""
    async with controller.connect("monitor") as client:
        listing = await client.certificates.list_certificates(cluster="clusters/lab")
    assert {item.state for item in listing.credentials} <= {"valid", "superseded"}, listing
    assert {item.renewed_by for item in listing.credentials} == {"controller", "agent", "client", "none"}
    assert all(item.state != "expired" for item in listing.certificates), listing


async def run_three_years(directory):
    """Return the size of the controller's data after each month."""
    maintenance, backups = Timer(), Timer()
    serve.run_maintenance_forever = partial(serve.run_maintenance_forever, sleep=maintenance.sleep)
    serve.back_up_changes = partial(serve.back_up_changes, sleep=backups.sleep)
    connected_agent._check_invariants = lambda *_: None  # slow, and covered by the agent's tests
    renewer._CHECK_INTERVAL_SECONDS = 0.05
    manager.MIN_CHECK_SECONDS = manager.MAX_CHECK_SECONDS = 5.0
    apply = "apply -f cluster.yaml --skip-check memory --skip-check processors"
    sizes = []
    async with run_restartable_controller(directory) as controller:
        await controller.add_user("monitor", "admin")
        sessions = await add_server(controller)
        write_change()
        await run_command(controller, apply)
        access = FleetAccess("", cluster="lab", context=controller.load_context())
        await asyncio.to_thread(workstation.write_kubeconfigs, [Mock(host=Mock(target=""))], access, print)
        for month in range(MONTHS):
            await pass_month(sessions)
            await maintenance.run_once()
            emergency = emergency_kubeconfig.read_file(workstation.get_emergency_path(access))
            check_certificate(emergency.certificate, emergency.ca_bundle)
            write_change()
            await run_command(controller, apply)
            plugin = json.loads((await run_command(controller, "credential lab")).out)["status"]
            check_certificate(plugin["clientCertificateData"], emergency.ca_bundle)
            if month % 3 == 0:
                await check_listing(controller)
            await backups.run_once()
            sizes.append(measure_bytes(controller.config.data_dir))
        await controller.stop()
        controller.get_context_path().touch()  # invalidates the plugin's cache
        fallback = json.loads((await run_command(controller, "credential lab")).out)["status"]
        assert fallback["clientKeyData"] == emergency_kubeconfig.read_file(emergency.path).key
    return sizes


if __name__ == "__main__":
    gc.freeze()  # Full collections would scan all imported modules.
    Path("sizes.json").write_text(json.dumps(asyncio.run(run_three_years(Path.cwd()))))
