"""Chooses the next job of a queue, and delays the jobs that have failed."""

from __future__ import annotations

from collections.abc import Sequence
from math import inf

from fairlead_controller.backups.policy.jobs import Job
from fairlead_controller.model.backups.snapshot import BackupFailure

FIRST_DELAY_SECONDS = 5.0
MAX_DELAY_SECONDS = 300.0


class QueueRetries:
    """The failed jobs of one queue, with exponential backoff. Times are Unix times.

    A new job does not wait for the backoff, and failed jobs take turns. A job that always fails thus blocks no other.
    """

    def __init__(self) -> None:
        self._messages: dict[Job, str] = {}  # the least recently attempted job is first
        self._since, self._delay, self._retry_at = 0.0, 0.0, 0.0

    @property
    def retry_at(self) -> float:
        """The time of the next retry, or infinity if no job has failed."""
        return self._retry_at if self._messages else inf

    @property
    def failure(self) -> BackupFailure | None:
        """The latest failure that users need to know about."""
        for job, message in reversed(self._messages.items()):
            if message and job.step:
                return BackupFailure(job.step, message, self._since)
        return None

    @property
    def failed_jobs(self) -> tuple[Job, ...]:
        """The jobs whose latest attempt failed."""
        return tuple(self._messages)

    def has_failed(self, job: Job) -> bool:
        """Return whether the job's latest attempt failed."""
        return job in self._messages

    def choose(self, jobs: Sequence[Job], now: float) -> Job | None:
        """Return the job to start now, if any. Failures of jobs that are no longer needed are discarded."""
        needed = set(jobs)
        self._messages = {job: message for job, message in self._messages.items() if job in needed}
        if new_job := next((job for job in jobs if job not in self._messages), None):
            return new_job
        self._retry_at = min(self._retry_at, now + MAX_DELAY_SECONDS)  # the clock may have been set back
        return next(iter(self._messages)) if now >= self.retry_at else None

    def record_success(self, job: Job) -> None:
        """Discard the job's failure, and allow the other failed jobs to run again now."""
        self._messages.pop(job, None)
        self.reset_delay()

    def record_failure(self, job: Job, message: str, now: float) -> None:
        """Delay the next retry. A failure with an empty message is not reported."""
        if self.failure is None:
            self._since = now
        self._delay = min(self._delay * 2, MAX_DELAY_SECONDS) if self._messages and self._delay else FIRST_DELAY_SECONDS
        self._retry_at = now + self._delay
        self._messages.pop(job, None)
        self._messages[job] = message

    def reset_delay(self) -> None:
        """Allow an immediate retry."""
        self._delay, self._retry_at = 0.0, 0.0
