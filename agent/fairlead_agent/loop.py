"""The agent's reconcile loop: apply inputs to the view, choose instructions, and pass them to the worker.

The loop is woken by inputs and timers, and never polls. Only the loop changes the view. Other code submits a reducer,
which is a function from the old view to the new one. The view therefore needs no lock, and the state machine stays a
pure function. A round applies the queued reducers in order, starts the instructions that the state machine chooses, and
passes the observations to the reporter.

Instructions run as tasks, so a slow pull or a hung Docker call does not block the loop. Each instruction belongs to a
lane, such as one component. The lane is marked as busy before the task starts, and stays busy until the outcome has
been applied. The assignment can change in between, so an outcome may belong to work that is no longer wanted.

Persistent state is written to the journal before the view changes, so a crash never makes the agent forget an
assignment that it has acted on. If the disk is full, an input such as a new assignment is rejected. The outcome of an
instruction has already happened, so it is applied anyway, and the write is retried with the next input.

A Docker event or a file event only triggers an inspection. A missed event therefore delays a repair, but cannot make
the view permanently wrong. The loop needs no session, and keeps enforcing the journaled assignment without one.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable, Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial

from fairlead_agent.config import ETCD_DATA_DIRECTORY
from fairlead_agent.effects import FileChangeSource, Policy
from fairlead_agent.logs import bind_request_id
from fairlead_agent.machine import decide, events
from fairlead_agent.machine.connectivity import REFUSAL_KEY
from fairlead_agent.machine.event_log import detect_events
from fairlead_agent.machine.instructions import Instruction, ListContainers
from fairlead_agent.machine.report import collect_observations
from fairlead_agent.machine.restart_requests import Process, record_restart_request
from fairlead_agent.machine.restore import stopping
from fairlead_agent.machine.restore.actions import NEEDS_IMAGE, get_action_key
from fairlead_agent.machine.results import apply_outcome, is_routine_outcome
from fairlead_agent.machine.view import Moment, PersistentState, View
from fairlead_agent.request_tracking import RequestTracker
from fairlead_agent.runtime.port import RuntimeFailure
from fairlead_agent.session.event_queue import EventQueue, NodeEvent
from fairlead_agent.session.reporter import Reporter
from fairlead_agent.worker import Worker
from fairlead_wire.protocol.actions import ActionKind
from fairlead_wire.protocol.assignment import Assignment
from fairlead_wire.protocol.etcd_members import decode_members
from fairlead_wire.protocol.object_targets import EtcdMembership
from fairlead_wire.util.backoff import generate_delays

_log = logging.getLogger(__name__)
_MIN_REWATCH_SECONDS = 0.5
_MAX_REWATCH_SECONDS = 5.0
# Routine outcomes arrive about a dozen at a time. Delaying them lets one round process them all.
_BATCH_DELAY_SECONDS = 0.05

Reducer = Callable[[View, Moment], View]


@dataclass(frozen=True)
class Clock:
    """The agent's sources of time and randomness: `monotonic` seconds, `wall` Unix time, and `random` in [0, 1)."""

    monotonic: Callable[[], float]
    wall: Callable[[], float]
    random: Callable[[], float]

    def now(self) -> Moment:
        """Return the current time on both clocks."""
        return Moment(self.monotonic(), self.wall())


@dataclass(frozen=True)
class _Input:
    """A queued update of the agent's view of its node.

    `done` resolves once it is applied, and `cause` is its instruction, if any.
    """

    reducer: Reducer
    done: asyncio.Future[None]
    cause: Instruction | None = None


class AgentLoop:
    """Reconciles the node with the desired state that the controller assigned, and owns the agent's view of it.

    `save` must write the persistent state durably before it returns, or raise `OSError`.
    """

    def __init__(
        self,
        *,
        worker: Worker,
        policy: Policy,
        persistent: PersistentState,
        save: Callable[[PersistentState], Awaitable[None]],
        reporter: Reporter,
        event_queue: EventQueue,
        clock: Clock,
        check_invariants: Callable[[View, tuple[Instruction, ...]], None] = lambda view, instructions: None,
    ) -> None:
        self._worker = worker
        self._policy = policy
        self._save = save
        self._clock = clock
        self._reporter = reporter
        self._event_queue = event_queue
        self._check_invariants = check_invariants
        self.view = events.record_agent_start(
            events.build_initial_view(persistent, self._collect_refusals(persistent.assignment)), clock.monotonic()
        )
        self._saved = persistent
        self._disk_failed = False
        self._inputs: deque[_Input] = deque()
        self._request_tracker = RequestTracker()
        self._wake = asyncio.Event()
        self._running: set[asyncio.Task[None]] = set()

    # Inputs and queries for the other parts of the agent

    def get_persistent_state(self) -> PersistentState:
        """Return the state that is stored in the journal."""
        return self.view.persistent

    def list_etcd_members(self) -> tuple[str, ...]:
        """Return the names of the etcd members as last reported, or none if they are unknown."""
        state = self.view.objects.get(EtcdMembership.name)
        return tuple(member.name for member in decode_members(state.payload)) if state is not None else ()

    async def assign(self, assignment: Assignment, request: str = "") -> None:
        """Adopt a new assignment and return once it is journaled. Raises `OSError` if that fails."""
        refusals = self._collect_refusals(assignment)

        def apply_assignment(view: View, now: Moment) -> View:
            self._request_tracker.record_assignment(view.assignment, assignment, request)
            return events.record_assignment(view, assignment, refusals, now)

        await self._submit(apply_assignment)

    async def on_session_start(self, generation: int, is_trusted: bool, revision: int) -> None:
        """Record that a session with the controller has opened, and wait until the loop has processed that."""

        def start_session(view: View, now: Moment) -> View:
            return stopping.clear_former_member(
                events.record_session_start(view, generation, is_trusted, revision), now, view.persistent.generation
            )

        await self._submit(start_session)

    def on_session_end(self) -> None:
        """Record that the session with the controller has closed."""
        self._submit(lambda view, now: events.record_session_end(view))

    def report_condition(self, name: str, message: str) -> None:
        """Record a condition of `fairlead_wire.protocol.conditions`. An unchanged one does not wake the loop."""
        if self.view.conditions.get(name) != message:
            self._submit(partial(events.record_condition, name=name, message=message))

    def report_overload(self, until: float) -> None:
        """Record that the server counts as overloaded until a monotonic time."""
        self._submit(partial(events.record_overload, until=until))

    def request_restart(self, process: Process) -> None:
        """Restart a component's container, unless the process has ended since."""
        self._submit(partial(record_restart_request, process=process))

    def report_former_member(self, evidence: str, witnesses: tuple[str, ...]) -> None:
        """Record that this node's etcd member has left the cluster, which stops the control plane components."""
        self._submit(partial(stopping.record_former_member, evidence=evidence, witnesses=witnesses))

    def report_membership(self) -> None:
        """Record that this node's etcd member is listed again, which releases the control plane components."""
        self._submit(stopping.record_membership)

    def report_removal(self, evidence: str) -> None:
        """Record that this node has left its cluster without a cleanup, which stops its components and pods."""
        self._submit(partial(stopping.record_removal, evidence=evidence))

    def emit_event(self, kind: str, message: str, component: str = "") -> None:
        """Queue an event for the controller's event log, and write it to the agent's log."""
        _log.info("%s: %s", kind, message)
        self._event_queue.add(NodeEvent(kind, message, component, int(self._clock.wall() * 1000)))

    # The loop

    async def run(self) -> None:
        """Run the loop until it is canceled, then cancel all instructions and watchers."""
        watchers = [asyncio.create_task(self._watch_docker()), asyncio.create_task(self._watch_files())]
        try:
            while True:
                await self._apply_inputs()
                self._start_instructions()
                observations = collect_observations(self.view, self._clock.now())
                self._request_tracker.record_observations(self.view, observations)
                self._reporter.update(self.view.assignment.revision, observations, self._clock.wall())
                await self._wait_for_work()
        finally:
            for task in (*watchers, *self._running):
                task.cancel()
            await asyncio.gather(*watchers, *self._running, return_exceptions=True)

    def _submit(
        self, reducer: Reducer, cause: Instruction | None = None, max_delay: float = 0.0
    ) -> asyncio.Future[None]:
        """Queue an update of the agent's view of its node, and return a future that resolves once it is applied.

        The update may wait up to `max_delay` seconds to be batched with others.
        """
        loop = asyncio.get_running_loop()
        item = _Input(reducer, loop.create_future(), cause)
        # Mark the exception as retrieved, because some callers never await the future.
        item.done.add_done_callback(lambda future: future.cancelled() or future.exception())
        self._inputs.append(item)
        if max_delay:
            loop.call_later(max_delay, self._wake_if_pending)
        else:
            self._wake.set()
        return item.done

    def _wake_if_pending(self) -> None:
        """Wake the agent's reconcile loop if any state updates are still queued."""
        if self._inputs:
            self._wake.set()

    async def _apply_inputs(self) -> None:
        """Apply and persist each queued update to the agent's view of its node, and log the resulting events."""
        self._wake.clear()
        while self._inputs:
            item = self._inputs.popleft()
            before = self.view
            after = item.reducer(self.view, self._clock.now())
            error = await self._persist(after.persistent)
            # An instruction's outcome has already happened, so the view must show it even if the disk is full.
            can_reject = item.cause is None and after.persistent is not before.persistent
            if error is not None and can_reject:
                _resolve_future(item.done, error)
                continue
            self.view = after
            _resolve_future(item.done)
            for kind, message, component in detect_events(before, after, isinstance(item.cause, ListContainers)):
                self.emit_event(kind, message, component)

    async def _persist(self, persistent: PersistentState) -> OSError | None:
        """Write changed state to the journal before anything acts on it, and return the error if that fails.

        A full disk is reported once. The write is retried with the next input.
        """
        if persistent is self._saved or persistent == self._saved:
            return None
        try:
            await self._save(persistent)
        except OSError as error:
            if not self._disk_failed:
                self.emit_event(
                    "journal-failed", f"Cannot write the agent's state file: {error}. Free up disk space on the node."
                )
            self._disk_failed = True
            return error
        self._saved = persistent
        self._disk_failed = False
        return None

    def _start_instructions(self) -> None:
        """Choose the next actions that reconcile the node, and start each as an asyncio task."""
        now = self._clock.now()
        instructions = decide.choose_instructions(self.view, now)
        self._check_invariants(self.view, instructions)
        self.view = decide.mark_in_flight(self.view, instructions, now)
        for instruction in instructions:
            with bind_request_id(self._request_tracker.get_request_id(instruction)):
                task = asyncio.create_task(self._run_instruction(instruction), name=instruction.lane)
            self._running.add(task)
            task.add_done_callback(self._running.discard)

    async def _run_instruction(self, instruction: Instruction) -> None:
        """Have the worker perform one action on the node, and queue its outcome for the reconcile loop."""
        outcome = await self._worker.perform(instruction)
        random = self._clock.random()
        max_delay = _BATCH_DELAY_SECONDS if is_routine_outcome(self.view, outcome) else 0.0
        self._submit(lambda view, now: apply_outcome(view, outcome, now, random), instruction, max_delay)

    async def _wait_for_work(self) -> None:
        """Sleep until an input arrives or the next timer expires."""
        if self._wake.is_set():
            return
        try:
            async with asyncio.timeout(decide.compute_sleep_seconds(self.view, self._clock.now())):
                await self._wake.wait()
        except TimeoutError:
            return

    def _collect_refusals(self, assignment: Assignment) -> Mapping[str, str]:
        """Return why the node policy forbids parts of the assignment, by key."""
        refusals = {f"task/{task.component}": self._policy.find_task_refusal(task) for task in assignment.tasks}
        refusals |= {file.key: self._policy.find_file_refusal(file.path) for file in assignment.files}
        refusals |= {spec.key: self._policy.find_file_refusal(spec.path) for spec in assignment.certificates}
        for action in assignment.actions:
            if action.kind is ActionKind.REBOOT:
                continue  # the rebooter checks the policy, because a completed reboot must not be reported as refused
            image_refusal = self._policy.find_image_refusal(action.etcd.image) if action.kind in NEEDS_IMAGE else ""
            refusals[get_action_key(action)] = image_refusal or self._policy.find_file_refusal(ETCD_DATA_DIRECTORY)
        refusals[REFUSAL_KEY] = self._policy.find_check_refusal()
        return {key: refusal for key, refusal in refusals.items() if refusal}

    async def _watch_docker(self) -> None:
        """Trigger a container listing for each Docker event, and reconnect when the event stream ends."""
        backoff = self._create_rewatch_backoff()
        while True:
            try:
                async for event in self._worker.runtime.events():
                    backoff = self._create_rewatch_backoff()
                    self._submit(partial(events.record_docker_event, component=event.component))
            except RuntimeFailure as error:
                _log.debug("cannot watch Docker events: %s", error)
            # A listing shows whether Docker is down and which changes were missed.
            self._submit(events.record_docker_event)
            await asyncio.sleep(0.1 + next(backoff))
            self._submit(events.record_docker_event)

    async def _watch_files(self) -> None:
        """Trigger an inspection whenever a managed file changes, if the host can report changes."""
        source = self._worker.host
        if isinstance(source, FileChangeSource):
            async for _ in source.watch_changes():
                self._submit(events.record_file_event)

    def _create_rewatch_backoff(self) -> Iterator[float]:
        """Return the delays between attempts to reconnect to Docker's event stream."""
        return generate_delays(self._clock.random, _MIN_REWATCH_SECONDS, _MAX_REWATCH_SECONDS)


def _resolve_future(future: asyncio.Future[None], error: Exception | None = None) -> None:
    """Complete a future, with an error if one is given, unless it is already done."""
    if future.done():
        return
    if error is not None:
        future.set_exception(error)
    else:
        future.set_result(None)
