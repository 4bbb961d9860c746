"""Measures the dashboard of a real controller with 1,000 fake agents in four clusters, one of which changes every
second.
"""

from __future__ import annotations

import asyncio
import os
import ssl
import tempfile
import time
from contextlib import closing
from dataclasses import replace
from itertools import count
from pathlib import Path
from unittest.mock import patch

from benchmarks.many_agents import prepare_fleet
from benchmarks.support.measurement import Measurement
from fairlead_cli.local_state import contexts
from fairlead_controller.process.capacity import raise_process_limits
from fairlead_testing.controller.agent_swarm import connect_swarm
from fairlead_testing.controller.browser import measure_page_size, open_dashboard, run_web_command
from fairlead_testing.controller.fake_agent import report_all_healthy
from fairlead_testing.controller.process import ControllerProcess
from fairlead_testing.planner.world import ZONE
from fairlead_testing.ports import reserve_port
from fairlead_wire.protocol.task import TaskState

VIEWERS, REPEATS, EVENTS = 50, 3, 15
WAIT_FOR_TEXT_SCRIPT = """text => { window.shown = new Promise(done => document.addEventListener("changed", () =>
    document.getElementById("events").textContent.includes(text) && requestAnimationFrame(() => done(Date.now())))) }"""


def measure():
    """Start a controller and measure its dashboard."""
    raise_process_limits()
    with (
        tempfile.TemporaryDirectory() as directory,
        patch.dict(os.environ, FAIRLEAD_CONFIG=directory),
        closing(ControllerProcess(Path(directory), ("--web-port", str(reserve_port())))) as controller,
    ):
        contexts.save(contexts.load(Path(directory) / "admin.json"))
        return asyncio.run(measure_controller(controller))


async def measure_controller(controller):
    """Measure the page size, the event latency and the CPU cost of viewers."""
    run = await prepare_fleet(controller, "4x250")
    controller.start()
    await asyncio.to_thread(controller.wait_for_log, "serving")
    async with connect_swarm(run.members), asyncio.TaskGroup() as group:
        await run.apply_zone("", 0, ZONE)
        updates = group.create_task(generate_updates(run.members))
        idle_cpu = [await run.measure_cpu_percent() for _ in range(REPEATS)]
        async with run_web_command("admin", "--remote") as link, open_dashboard(link, ignore_https_errors=True) as page:
            size = await measure_page_size(page)
            [cookie] = await page.context.cookies()
            viewers = [group.create_task(simulate_viewer(int(controller.args[1]), cookie)) for _ in range(VIEWERS - 1)]
            delays = [await time_event(page, run.members[300], number) for number in range(EVENTS)]
            viewed_cpu = [await run.measure_cpu_percent() for _ in range(REPEATS)]
            for task in (updates, *viewers):
                task.cancel()
    extra_cpu = tuple(with_viewers - without for with_viewers, without in zip(viewed_cpu, idle_cpu, strict=True))
    return [
        Measurement(
            "Size of the first page load with 1,000 nodes",
            "KB",
            60,
            (size / 1000,),
            "Compressed HTML, CSS and JavaScript",
        ),
        Measurement(
            "Delay until an agent's event appears in the browser", "ms", 500, tuple(delays), f"With {VIEWERS} viewers"
        ),
        Measurement(
            f"Additional controller CPU use for {VIEWERS} viewers",
            "% of a core",
            15,
            extra_cpu,
            f"CPU use without viewers: {min(idle_cpu):.0f} %",
        ),
    ]


async def generate_updates(members):
    """Toggle one component's health every second and keep changing the nodes' resource usage."""
    member = members[7]
    healthy = next(iter(report_all_healthy(member.assigned)))
    for second in count():
        await member.current.observe(healthy if second % 2 else replace(healthy, state=TaskState.UNHEALTHY))
        for other in members[second % 10 :: 10]:
            other.usage = replace(other.usage, cpu_permille=second % 1000)
        await asyncio.sleep(1)


async def simulate_viewer(port, cookie):
    """Read a page's live update stream without a browser."""
    tls = ssl.create_default_context()
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=tls)
    with closing(writer):
        head = f"host: 127.0.0.1:{port}\r\ncookie: {cookie['name']}={cookie['value']}"
        writer.write(f"GET /live/0/ HTTP/1.1\r\n{head}\r\n\r\n".encode())
        while await reader.read(2**20):
            pass
    raise AssertionError("the dashboard closed a viewer's stream")


async def time_event(page, member, number):
    """Return the milliseconds from an agent's event until it appears on the page."""
    await asyncio.sleep(0.7)  # vary the offset from the once-per-second updates
    await page.evaluate(WAIT_FOR_TEXT_SCRIPT, text := f"Event number {number}.")
    start = time.time()
    await member.current.send_event("measured", "", text)
    return await asyncio.wait_for(page.evaluate("window.shown"), 60) - start * 1000
