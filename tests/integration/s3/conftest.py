"""Fixtures for tests against a real S3 server."""

from __future__ import annotations

import secrets
from collections.abc import Iterator

import pytest

from fairlead_testing.s3_server import S3Server, run_s3_server


@pytest.fixture(scope="session")
def s3() -> Iterator[S3Server]:
    """An S3 server that the tests share."""
    with run_s3_server() as server:
        yield server


@pytest.fixture
def prefix() -> str:
    """A prefix that no other test uses."""
    return f"tests/{secrets.token_hex(4)}"
