"""Settings for all tests: Hypothesis profiles, logging, migrations, parallel workers and garbage collection."""

from __future__ import annotations

import fcntl
import gc
import logging
import os
import socket
from collections.abc import Generator, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
import structlog
from hypothesis import HealthCheck, settings

from fairlead_controller.plan import catalog
from fairlead_controller.store import migrate
from fairlead_testing.migration_cache import upgrade_schema_from_cache

pytest.register_assert_rewrite("fairlead_testing.soak")  # its checks must show the values that differ

# Only "thorough" searches for new examples, so that an unrelated change does not fail by chance.
settings.register_profile(
    "quick", max_examples=60, derandomize=True, deadline=None, suppress_health_check=[HealthCheck.too_slow]
)
settings.register_profile("thorough", max_examples=2_000, deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile(os.environ.get("HYPOTHESIS_PROFILE", "quick"))

# gRPC's threads also log between tests, when pytest captures nothing. gRPC reads the variable once, at its first use.
# Subprocesses must not inherit it, because the programs have to set it themselves.
with pytest.MonkeyPatch.context() as _patch:
    _patch.setenv("GRPC_VERBOSITY", os.environ.get("GRPC_VERBOSITY", "NONE"))
    import grpc

    grpc.insecure_channel("unix:never-connected").close()

# pytest shows the records of `logging` with a failed test. By default, structlog prints to stdout, which belongs to the
# CLI, and takes seconds to render a traceback.
structlog.configure(
    processors=[structlog.dev.ConsoleRenderer(colors=False, exception_formatter=structlog.dev.plain_traceback)],
    logger_factory=structlog.stdlib.LoggerFactory(),
)
logging.getLogger("fairlead_controller").setLevel(logging.INFO)

# With thousands of tests in memory, the default thresholds spend much of a run searching for reference cycles.
gc.set_threshold(50_000, 20, 20)


@pytest.fixture(scope="session", autouse=True)
def _cache_migrations() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(migrate, "upgrade_schema", upgrade_schema_from_cache)
        yield


@pytest.fixture(autouse=True)
def _omit_end_of_life() -> Iterator[None]:
    """Keep the concerns independent of the date, because controllers in the test's process use the real clock."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(catalog, "END_OF_LIFE", {})
        yield


@pytest.fixture(autouse=True)
def _restore_socket_module() -> Iterator[None]:
    """Undo the change of `socket` by the sender of notifications, which has its own process outside the tests."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(socket, "create_connection", socket.create_connection)
        yield


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_auto_num_workers() -> int:
    """Start one more worker than there are CPUs for `-n auto`, because integration tests spend time waiting."""
    return (os.cpu_count() or 1) + 1


@contextmanager
def _lock(path: Path) -> Iterator[None]:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        with suppress(OSError):  # NFS cannot lock a read-only file
            fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector) -> Generator[None, object, object]:
    """Let one worker at a time import a test module, so that the others reuse its bytecode and rewritten assertions."""
    if not isinstance(collector, pytest.Module):
        return (yield)
    with _lock(collector.path):
        return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems() -> Generator[None, object, object]:
    """Let one worker at a time run this hook, in which Hypothesis extracts and caches the constants of all modules."""
    with _lock(Path(__file__)):
        return (yield)


def pytest_collection_finish() -> None:
    """Exclude the imported modules and collected tests from garbage collection."""
    gc.freeze()
