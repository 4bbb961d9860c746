"""Prints the logs of all containers of a project's services."""

from __future__ import annotations

import queue
import threading
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from http.client import HTTPException

from fairlead_cli.deploy.session import Namespace
from fairlead_cli.deploy.translation.objects import SERVICE_LABEL, get_label, get_name
from fairlead_cli.render.console import print_err
from fairlead_wire.errors import FairleadError
from fairlead_wire.kubernetes.object_fields import get_list, get_map

POLL_SECONDS = 2.0
MAX_QUEUED_LINES = 1000


@dataclass(frozen=True)
class LogLine:
    """One line of a container's output. `time` is in RFC 3339 format, with nanoseconds."""

    time: str
    service: str
    pod: str
    message: str


@dataclass(frozen=True)
class _Run:
    """One run of a service's container. A restart begins another run."""

    service: str
    pod: str
    restarts: int
    is_running: bool = field(compare=False)


def _list_runs(namespace: Namespace, services: Sequence[str]) -> Iterator[_Run]:
    for pod in namespace.list_objects("Pod"):
        service = get_label(pod, SERVICE_LABEL)
        for status in get_list(pod, "status", "containerStatuses"):
            has_started = "waiting" not in get_map(status, "state") or get_map(status, "lastState")
            if status["name"] == service and has_started and (not services or service in services):
                yield _Run(service, get_name(pod), status.get("restartCount", 0), "running" in get_map(status, "state"))


def _read_run(namespace: Namespace, run: _Run, **query: object) -> Iterator[LogLine]:
    """Yield the lines of one run. An unreachable node causes only a warning, so that the other replicas are shown."""
    path = namespace.format_path("Pod", f"{run.pod}/log", container=run.service, timestamps="true", **query)
    try:
        lines = namespace.api.read_lines(path, None) if "follow" in query else namespace.api.read_lines(path)
        for line in lines:
            timestamp, _, message = line.partition(" ")
            yield LogLine(timestamp, run.service, run.pod, message)
    except (FairleadError, OSError, HTTPException) as error:
        print_err(f"Warning: Cannot read the log of {run.pod}: {getattr(error, 'cause', error)}.")


def read_logs(namespace: Namespace, services: Sequence[str], tail: int) -> list[LogLine]:
    """Return the last lines of each container of these services, or of all, in the order of time."""
    lines = (line for run in _list_runs(namespace, services) for line in _read_run(namespace, run, tailLines=tail))
    return sorted(lines, key=lambda line: line.time)


def follow_logs(namespace: Namespace, services: Sequence[str], tail: int) -> Iterator[LogLine]:
    """Yield the last and all further lines, also those of new pods and restarted containers."""
    lines: queue.Queue[LogLine] = queue.Queue(MAX_QUEUED_LINES)
    threads: dict[_Run, threading.Thread] = {}
    last_times: dict[_Run, str] = {}
    limits: dict[_Run, dict[str, object]] = {}
    limit: dict[str, object] = {"tailLines": tail}

    def follow(run: _Run, query: dict[str, object]) -> None:
        since = last_times.get(run, "")
        for line in _read_run(namespace, run, follow="true", **({"sinceTime": since} if since else query)):
            if line.time > since:  # The API server rounds `sinceTime` down to seconds.
                last_times[run] = line.time
                lines.put(line)

    while True:
        runs = list(_list_runs(namespace, services))
        for run in runs:
            # The stream of a running container ends if its API server or kubelet restarts.
            if run not in threads or (run.is_running and not threads[run].is_alive()):
                threads[run] = threading.Thread(
                    target=follow, args=(run, limits.setdefault(run, limit)), daemon=True, name="follow-log"
                )
                threads[run].start()
        for run in threads.keys() - set(runs):
            del threads[run], limits[run]
            last_times.pop(run, None)
        limit = {}  # A later run is shown from its first line.
        deadline = time.monotonic() + POLL_SECONDS
        while (remaining := deadline - time.monotonic()) > 0:
            try:
                yield lines.get(timeout=remaining)
            except queue.Empty:
                break
