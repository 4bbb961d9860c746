"""Decides the updater's next step from the upgrade's record and Docker's state. No I/O.

Containers are identified by name and image, never by ID, because a systemd unit recreates the agent's container at
each boot. The installer uses the same steps to change an option, and to replace the controller.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import Enum, auto

from fairlead_agent.runtime.port import ContainerStatus, RestartPolicy
from fairlead_agent.upgrade.record import Phase, UpgradeRecord

TRIAL_TIMEOUT_SECONDS = 180.0
SLOW_TRIAL_TIMEOUT_SECONDS = 480.0
"""For an overloaded server. The rollback must finish before the controller reports the agent as lost, after 600 s."""


@dataclass(frozen=True)
class AgentContainer:
    """The state of a container that the updater replaces or creates."""

    image_id: str
    status: ContainerStatus
    restart_policy: str = RestartPolicy.ALWAYS
    restarts: int = 0
    exit_code: int = 0
    replacement_id: str = ""

    @property
    def is_stopped(self) -> bool:
        """Whether the container is not running and Docker is not about to restart it."""
        return self.status in (ContainerStatus.CREATED, ContainerStatus.EXITED, ContainerStatus.DEAD)


@dataclass(frozen=True)
class NodeState:
    """The updater's view of the node.

    `agent` and `previous` are the containers with the record's two names. `tags` maps local tags to image IDs.
    `phase_seconds` is how long this updater process has been in the current phase, and `trial_seconds` is the limit
    for the trial.
    """

    agent: AgentContainer | None
    previous: AgentContainer | None = None
    tags: Mapping[str, str] = field(default_factory=dict)
    has_passed: bool = False
    phase_seconds: float = 0.0
    needs_restore: bool = False
    trial_seconds: float = TRIAL_TIMEOUT_SECONDS


class Action(Enum):
    """The kind of a step. The comments name the step's `target` and `value`."""

    WAIT = auto()
    ENTER_PHASE = auto()  # the phase, and the reason for a rollback
    SET_RESTART_POLICY = auto()  # a container and the policy
    STOP = auto()  # a container
    RENAME = auto()  # a container and its new name
    CREATE = auto()  # a container and its image ID
    START = auto()  # a container
    REMOVE = auto()  # a container
    TAG = auto()  # an image ID and the tag
    RESTORE_STATE = auto()
    FINISH = auto()


@dataclass(frozen=True)
class Step:
    """One action of the updater."""

    action: Action
    target: str = ""
    value: str = ""


def is_new(record: UpgradeRecord, container: AgentContainer) -> bool:
    """Return whether a container is the replacement."""
    if record.new_image_id == record.old_image_id:
        return container.replacement_id == record.id
    return container.image_id == record.new_image_id


def _is_old(record: UpgradeRecord, container: AgentContainer) -> bool:
    return container.image_id == record.old_image_id and not is_new(record, container)


def choose_step(record: UpgradeRecord, node: NodeState) -> Step:
    """Return the updater's next step."""
    match record.phase:
        case Phase.SWITCH:
            return _choose_switch_step(record, node)
        case Phase.TRIAL:
            return _choose_trial_step(record, node)
        case Phase.COMMIT:
            return (
                _set_tags(record.final_tags, node)
                or _keep_only(record, node, record.new_image_id, is_new)
                or Step(Action.ENTER_PHASE, Phase.SUCCEEDED)
            )
        case Phase.ROLLBACK:
            return (
                _set_tags(record.rollback_tags, node)
                or _restore_state(record, node)
                or _keep_only(record, node, record.old_image_id, _is_old)
                or Step(Action.ENTER_PHASE, Phase.ROLLED_BACK)
            )
        case Phase.SUCCEEDED | Phase.ROLLED_BACK:
            return Step(Action.FINISH)


def _choose_switch_step(record: UpgradeRecord, node: NodeState) -> Step:
    """Return the next step that sets the old agent aside and starts the new one."""
    agent = node.agent
    if agent is None:
        return Step(Action.CREATE, record.name, record.new_image_id)
    if is_new(record, agent):
        is_created = agent.status is ContainerStatus.CREATED
        return Step(Action.START, record.name) if is_created else Step(Action.ENTER_PHASE, Phase.TRIAL)
    if agent.image_id != record.old_image_id:
        return Step(Action.ENTER_PHASE, Phase.ROLLBACK, f"The {record.program}'s container has an unexpected image.")
    return _set_aside(record, agent, node.previous)


def _set_aside(record: UpgradeRecord, agent: AgentContainer, previous: AgentContainer | None) -> Step:
    """Return the next step that stops and renames the old agent."""
    if previous is not None:
        return Step(Action.REMOVE, record.previous_name)
    # At boot, Docker starts even a stopped container if its restart policy is "always".
    if agent.restart_policy != RestartPolicy.NO:
        return Step(Action.SET_RESTART_POLICY, record.name, RestartPolicy.NO)
    return (
        Step(Action.RENAME, record.name, record.previous_name) if agent.is_stopped else Step(Action.STOP, record.name)
    )


def _choose_trial_step(record: UpgradeRecord, node: NodeState) -> Step:
    """Return whether to keep the new agent, roll back, or wait."""
    agent = node.agent
    if agent is None or not is_new(record, agent):
        reason = "was removed during its trial, for example by a systemd unit at a reboot."
    elif agent.restarts or agent.status is ContainerStatus.RESTARTING:
        # Docker resets the exit code when it restarts a container.
        reason = f"exited{f' with code {agent.exit_code}' if agent.exit_code else ''} during its trial."
    elif node.has_passed and agent.status is ContainerStatus.RUNNING:
        return Step(Action.ENTER_PHASE, Phase.COMMIT)
    elif node.phase_seconds > node.trial_seconds:
        failure = "had no stable connection to the controller" if record.program == "agent" else "did not respond"
        reason = f"{failure} within {node.trial_seconds:.0f} s."
    else:
        return Step(Action.WAIT)
    return Step(Action.ENTER_PHASE, Phase.ROLLBACK, f"The new {record.program} {reason}")


def _set_tags(tags: Mapping[str, str], node: NodeState) -> Step | None:
    for tag, image_id in tags.items():
        if node.tags.get(tag) != image_id:
            return Step(Action.TAG, image_id, tag)
    return None


def _restore_state(record: UpgradeRecord, node: NodeState) -> Step | None:
    """Return the next step that restores the program's files. A systemd unit can have started the old image on them."""
    if not node.needs_restore:
        return None
    if node.agent is None:
        return Step(Action.RESTORE_STATE)
    return Step(Action.REMOVE, record.name)


def _keep_only(
    record: UpgradeRecord, node: NodeState, image_id: str, is_wanted: Callable[[UpgradeRecord, AgentContainer], bool]
) -> Step | None:
    """Return the next step toward a single, running agent with this image, or None if that is the case."""
    agent = node.agent
    if agent is None:
        if node.previous is not None and is_wanted(record, node.previous):
            return Step(Action.RENAME, record.previous_name, record.name)
        return Step(Action.CREATE, record.name, image_id)
    if not is_wanted(record, agent):
        return Step(Action.REMOVE, record.name)
    if agent.restart_policy != record.restart_policy:
        return Step(Action.SET_RESTART_POLICY, record.name, record.restart_policy)
    if agent.is_stopped:
        return Step(Action.START, record.name)
    return None if node.previous is None else Step(Action.REMOVE, record.previous_name)
