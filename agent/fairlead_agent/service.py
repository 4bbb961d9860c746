"""Runs the agent until it is stopped. The `wiring` package creates its parts.

The main loop and the background tasks run in one task group. The supervisor restarts a background task that fails,
and the others keep running. A failure of the main loop stops the agent, which Docker then restarts from the journal. A
signal cancels all tasks and leaves the containers running. A background task can read the loop's view at any time, but
changes it only through the loop.
"""

from __future__ import annotations

import asyncio
import os
import signal
import time
from contextlib import AsyncExitStack, closing, suppress
from functools import partial
from pathlib import Path

from fairlead_agent import logs
from fairlead_agent.config import AgentSettings, parse_settings
from fairlead_agent.effects import HostFailure
from fairlead_agent.host.overload import OverloadMonitor, run_with_flexible_timeouts
from fairlead_agent.host.paths import HostPaths, resolve_engine_url
from fairlead_agent.identity.store import IdentityStore
from fairlead_agent.journal import Journal
from fairlead_agent.policy import load_policy
from fairlead_agent.runtime.docker_engine import DockerEngine
from fairlead_agent.runtime.port import RuntimeFailure
from fairlead_agent.runtime.user_engine import DockerUserEngine
from fairlead_agent.supervisor import create_supervisor
from fairlead_agent.timeouts import extend_timeouts_while
from fairlead_agent.upgrade.containers import AgentContainers, find_own_container_id
from fairlead_agent.upgrade.record import UpgradeFiles
from fairlead_agent.upgrade.state_lock import lock_state_directory
from fairlead_agent.upgrade.updater import Updater
from fairlead_agent.wiring.agent import build_agent, list_background_tasks
from fairlead_wire.errors import Refused
from fairlead_wire.util.heap import limit_arenas

DEFAULT_STATE = "/var/lib/fairlead"
DEFAULT_HOST_ROOT = "/host"
DEFAULT_DOCKER = "unix:///var/run/docker.sock"


def run_agent(
    controller: list[str],
    state: str = DEFAULT_STATE,
    host_root: str = DEFAULT_HOST_ROOT,
    docker: str = DEFAULT_DOCKER,
    address: str = "",
    *,
    dry_run: bool = False,
) -> None:
    """Run the agent with the options of `fairlead-agent run`."""
    os.environ.setdefault("GRPC_VERBOSITY", "NONE")  # the agent logs gRPC failures itself
    limit_arenas(1)
    logs.configure_logging()
    # Older agents use only the last option, so that one is the preferred address.
    config = parse_settings(",".join(reversed(controller)), Path(state), host_root, docker, address)
    asyncio.run(check_startup(config) if dry_run else serve(config))


def run_updater(state: str, docker: str) -> None:
    """Replace the agent's container, as the agent has recorded."""
    logs.configure_logging()
    files = UpgradeFiles(Path(state))
    with closing(DockerEngine(docker)) as runtime, closing(DockerUserEngine(docker)) as engine:
        if (record := files.load()) is not None:
            asyncio.run(run_with_flexible_timeouts(Updater(AgentContainers(runtime, engine), files, record).run()))
        else:  # Docker would restart this container forever if it only exited.
            asyncio.run(runtime.remove(find_own_container_id()))


async def check_startup(config: AgentSettings) -> None:
    """Read everything that the agent needs at startup, and change nothing. Raises `Refused`."""
    Journal(config.state).load()
    IdentityStore(config.state).load()
    try:
        load_policy(config.state / "policy.json")
        with closing(DockerEngine(resolve_engine_url(config.docker, HostPaths(config.host_root)))) as runtime:
            await runtime.engine()
    except (HostFailure, RuntimeFailure) as failure:
        raise Refused(f"The agent cannot run on this server: {failure}") from None


async def serve(config: AgentSettings) -> None:
    """Run the agent until SIGTERM or SIGINT.

    Raises `Refused` if the journal or the identity cannot be read, or if another agent uses the state directory.
    """
    agent_task = asyncio.create_task(_run_services(config))
    for signal_number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(signal_number, agent_task.cancel)
    with suppress(asyncio.CancelledError):
        await agent_task


async def _run_services(config: AgentSettings) -> None:
    """Build the agent and run its main loop and supervised background tasks."""
    async with AsyncExitStack() as exit_stack:
        await exit_stack.enter_async_context(lock_state_directory(config.state))
        overload = OverloadMonitor(time.monotonic)
        exit_stack.enter_context(extend_timeouts_while(overload.is_overloaded))
        supervisor = create_supervisor()
        agent = await build_agent(config, exit_stack, supervisor)
        await agent.network.node_firewall.restore_after_boot()
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(supervisor.run("overload monitor", partial(overload.run, agent.loop.report_overload)))
            tasks.create_task(agent.loop.run())
            for name, work in list_background_tasks(agent).items():
                tasks.create_task(supervisor.run(name, work))
