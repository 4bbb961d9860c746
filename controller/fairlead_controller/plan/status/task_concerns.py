"""Checks the background tasks of the controller and of the agents, which a supervisor restarts when they fail."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.model.concern import Concern
from fairlead_controller.plan.status.facts import FleetFacts, NodeFacts
from fairlead_wire.util.failing_task import FailingTask

BACKGROUND_TASK = "background-task"
"""The subject of these warnings."""


def check_controller_tasks(facts: FleetFacts) -> Iterator[Concern]:
    """Warn about a background task of the controller that keeps failing."""
    for task in facts.failing_tasks:
        yield _build_concern(task, (), "the controller", "Run `docker logs fairlead-controller` on its server")


def check_agent_tasks(facts: NodeFacts) -> Iterator[Concern]:
    """Warn about a background task of an agent that keeps failing."""
    name = facts.node.name
    for task in facts.usage.failing_tasks if facts.usage else ():
        yield _build_concern(task, (name,), f"the agent on {name}", f"Run `docker logs fairlead-agent` on {name}")


def _build_concern(task: FailingTask, nodes: tuple[str, ...], program: str, command: str) -> Concern:
    return Concern(
        nodes,
        BACKGROUND_TASK,
        f"Background task {task.name} of {program} keeps failing.",
        f"Its latest error was {task.error_type}. Fairlead keeps restarting the task.",
        f"{command} to see the error.",
        task.since,
        identity=task.name,
    )
