"""Checks that a lasting fault causes one message and one resolution, and that a planned operation causes none.

Warnings and advice are printed, but not judged. Their delays are longer than most steps, so they belong to no step.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from math import inf

from fairlead_testing.notification_receivers import Received, Receivers
from fairlead_testing.soak.history import Check, Problem

FAILURE, RESOLVED = "Failure", "Resolved"
LASTING_FAULT_SECONDS = 180
"""A fault of this length has outlasted its delay. A shorter one may cause a message, but does not have to."""
WAIT_SECONDS = 300


@dataclass
class Fault:
    """The period of an injected fault, and whether the step has waited for its message."""

    started: float
    ended: float = inf
    is_awaited: bool = False
    is_harmful: bool = True

    @property
    def requires_message(self) -> bool:
        return self.is_awaited or (self.is_harmful and self.ended - self.started >= LASTING_FAULT_SECONDS)


def check_messages(receiver: str, messages: Sequence[Received], fault: Fault | None) -> list[Problem]:
    """Return a problem unless a receiver got the expected messages during a step. Without a fault, it was planned."""
    allowed: list[list[str]] = []
    if fault is None or not fault.requires_message:
        allowed.append([])
    if fault is not None:
        allowed.append([FAILURE, RESOLVED])
    if [message.label for message in messages] not in allowed:
        titles = [message.title for message in messages]
        return [Problem(Check.NOTIFICATIONS, f"the {receiver} receiver got {titles}, but expected one of {allowed}")]
    if messages and "Next step: " not in messages[0].body:
        return [Problem(Check.NOTIFICATIONS, f"the {receiver} message has no next step: {messages[0].body}")]
    return []


def select_failures(messages: Sequence[Received]) -> list[Received]:
    """Return the failures and the resolutions, except for the resolutions of warnings."""
    warnings = {item.title.replace("] Warning:", f"] {RESOLVED}:", 1) for item in messages if item.label == "Warning"}
    return [item for item in messages if item.label in (FAILURE, RESOLVED) and item.title not in warnings]


class Inbox:
    """The messages of both receivers, divided into steps."""

    def __init__(self, receivers: Receivers) -> None:
        self._messages = {"SMTP": receivers.emails, "webhook": receivers.posts}
        self._since = time.time()
        self._fault: Fault | None = None

    @contextmanager
    def expect_fault(self, is_harmful: bool = True) -> Iterator[None]:
        """Declare that the block injects a fault, which lasts until the end of the block.

        A fault that is not harmful may cause a message, but never has to.
        """
        self._fault = fault = Fault(time.time(), is_harmful=is_harmful)
        yield
        fault.ended = time.time()

    def wait_for_message(self) -> None:
        """Keep the fault until both receivers have its message. A missing message is a problem of the step."""
        assert self._fault is not None
        self._fault.is_awaited = True
        _wait_until(lambda: all(self._list_failures().values()))

    def has_warning(self, code: str) -> bool:
        """Return whether both receivers got a warning with this code during the step."""
        return all(
            any(item.label == "Warning" and code in item.body and item.time > self._since for item in list(messages))
            for messages in self._messages.values()
        )

    def wait_for_resolution(self) -> None:
        """Wait until each failure that was reported in this step is resolved. Most steps do not wait."""

        def is_resolved() -> bool:
            received = [[item.label for item in messages] for messages in self._list_failures().values()]
            failures = max(labels.count(FAILURE) for labels in received)
            return all(labels.count(RESOLVED) >= failures for labels in received)

        _wait_until(is_resolved)

    def finish_step(self) -> tuple[list[Problem], float | None]:
        """Print the step's messages. Return its problems, and the seconds from its fault to the first message."""
        by_receiver = self._list_failures()
        for receiver, messages in self._messages.items():
            for item in (item for item in messages if item.time > self._since):
                print(f"{time.strftime('%X', time.localtime(item.time))} {receiver}: {item.title}\n{item.body}")
        fault = self._fault
        self._since = time.time()
        self._fault = None
        problems = [item for name, messages in by_receiver.items() for item in check_messages(name, messages, fault)]
        times = [item.time for messages in by_receiver.values() for item in messages if item.label == FAILURE]
        return problems, min(times) - fault.started if fault and times else None

    def _list_failures(self) -> dict[str, list[Received]]:
        return {
            receiver: [item for item in select_failures(list(messages)) if item.time > self._since]
            for receiver, messages in self._messages.items()
        }


def _wait_until(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS
    while not condition() and time.monotonic() < deadline:
        time.sleep(0.5)
