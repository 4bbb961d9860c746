"""Only one store leads, a former leader cannot write, and a busy leader keeps its lease."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any

import pytest

from fairlead_controller.model.event import Event
from fairlead_controller.store.errors import StorageFault, UnknownOutcome
from fairlead_controller.store.key_sources import KeyKind, KeySource, ensure_key_file
from fairlead_controller.store.opening import DatabaseLocation, open_exclusive
from fairlead_controller.store.postgres import leased_connection, locks, writer
from fairlead_controller.store.postgres.lease import FAILOVER_SECONDS
from fairlead_testing.controller.standbys.candidates import Candidates, read_messages, write_message
from fairlead_testing.controller.tcp_proxy import TcpProxy
from fairlead_testing.postgres import PostgresServer
from fairlead_wire.errors import Refused

pytestmark = pytest.mark.external


@pytest.fixture(autouse=True)
async def tables(url_file: Path, candidates: Candidates) -> None:
    await candidates.create_tables(url_file)


async def test_standby_takes_over_when_the_leader_closes(
    candidates: Candidates, url_file: Path, tmp_path: Path
) -> None:
    first = candidates.start(url_file)
    leader = await first.wait_until_leader()
    second, third = candidates.start(url_file), candidates.start(url_file)
    await second.wait_for_reason("Another controller is the leader")
    with pytest.raises(Refused, match="Stop all controllers"):
        open_exclusive(DatabaseLocation(tmp_path / "command", url_file))
    third.stop.set()
    assert await third.task is None
    await write_message(leader, "first")
    assert not second.task.done()
    await leader.close()
    assert await read_messages(await second.wait_until_leader()) == ["first"]
    assert (leader.has_lease(), first.losses.empty()) == (False, True)


async def test_standby_checks_its_key_before_it_waits(candidates: Candidates, url_file: Path, tmp_path: Path) -> None:
    await candidates.start(url_file).wait_until_leader()
    ensure_key_file(tmp_path / "other.key", os.urandom)
    with pytest.raises(Refused, match="does not match"):
        await candidates.start(url_file, KeySource(KeyKind.FILE, str(tmp_path / "other.key"))).wait_until_leader()


@pytest.mark.parametrize("moment", ["idle", "transaction", "batch"])
@pytest.mark.data_guard
async def test_frozen_leader_cannot_write_after_a_takeover(
    candidates: Candidates, url_file: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, moment: str
) -> None:
    monkeypatch.setattr(locks, "FAILOVER_SECONDS", 1.0)
    command = [sys.executable, "-m", "fairlead_testing.controller.frozen_leader", f"{tmp_path}/frozen", f"{url_file}"]
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
    with subprocess.Popen([*command, moment], stdout=subprocess.PIPE, env=environment) as frozen:  # noqa: ASYNC220
        try:
            assert os.WIFSTOPPED((await asyncio.to_thread(os.waitpid, frozen.pid, os.WUNTRACED))[1])
            successor = await candidates.start(url_file).wait_until_leader()
            await write_message(successor, "successor")
            frozen.send_signal(signal.SIGCONT)
            assert (await asyncio.to_thread(frozen.communicate, timeout=30))[0] == b"refused\n"
        finally:
            frozen.kill()
    assert await read_messages(successor) == ["acknowledged", "successor"]


async def test_partitioned_leader_loses_its_lease_before_a_standby_takes_over(
    candidates: Candidates, url_file: Path, postgres_server: PostgresServer, tmp_path: Path
) -> None:
    endpoint, loop = f"127.0.0.1:{postgres_server.port}", asyncio.get_running_loop()
    proxy = TcpProxy(endpoint)
    relayed = tmp_path / "relayed.url"
    url = await asyncio.to_thread(url_file.read_text)
    relayed.write_text(url.replace(endpoint, await proxy.open()))
    first = candidates.start(relayed)
    leader = await first.wait_until_leader()
    await write_message(leader, "acknowledged")
    standby = candidates.start(url_file)
    await standby.wait_for_reason("Another controller")

    def write_and_partition(repositories: Any) -> None:
        repositories.events.append(Event("k", "late"), 1)
        asyncio.run_coroutine_threadsafe(proxy.partition(), loop).result()

    late_write = asyncio.create_task(leader.write(write_and_partition))
    successor = await standby.wait_until_leader()
    assert not leader.has_lease()
    assert "did not confirm" in first.losses.get_nowait()
    with pytest.raises(StorageFault):
        await late_write
    await proxy.close()
    with pytest.raises(StorageFault, match="Nothing was changed") as refusal:
        await write_message(leader, "later")
    assert not isinstance(refusal.value, UnknownOutcome)
    assert await read_messages(successor) == ["acknowledged"]


async def test_long_transaction_and_queued_writes_keep_the_lease(candidates: Candidates, url_file: Path) -> None:
    leader = await candidates.start(url_file).wait_until_leader()
    standby, released = candidates.start(url_file), threading.Event()

    def write_slowly(repositories: Any) -> None:
        repositories.events.append(Event("k", "slow"), 1)
        released.wait(60)

    writes = asyncio.gather(leader.write(write_slowly), *(write_message(leader, "queued") for _ in range(50)))
    finished, _ = await asyncio.wait([standby.task], timeout=FAILOVER_SECONDS + 2)
    released.set()
    await writes
    assert (finished, leader.has_lease()) == (set(), True)
    assert await read_messages(leader) == ["slow", *["queued"] * 50]


async def test_hung_transaction_loses_the_lease(
    candidates: Candidates, url_file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(writer, "MAX_TRANSACTION_SECONDS", 0.0)
    monkeypatch.setattr(leased_connection, "LEASE_SECONDS", 4.0)
    first = candidates.start(url_file)
    leader = await first.wait_until_leader()
    with pytest.raises(StorageFault, match="Nothing was changed"):
        await leader.write(lambda r: (r.events.append(Event("k", "late"), 1), first.losses.get(timeout=30)))
    assert await read_messages(await candidates.start(url_file).wait_until_leader()) == []


async def test_slow_statement_fails_and_the_leader_continues(candidates: Candidates, url_file: Path) -> None:
    leader = await candidates.start(url_file).wait_until_leader()

    def run_slow_statement(repositories: Any) -> None:
        repositories.events._session.connection().exec_driver_sql("SELECT pg_sleep(60)")

    for _ in range(2):
        with pytest.raises(StorageFault, match="took too long"):
            await leader.write(run_slow_statement)
    await write_message(leader, "next")
    assert (leader.has_lease(), await read_messages(leader)) == (True, ["next"])
