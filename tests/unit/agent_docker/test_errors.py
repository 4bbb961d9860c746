"""The translation of Docker failures into errors for users."""

from __future__ import annotations

import pytest

from fairlead.api.v1 import docker_pb2 as pb
from fairlead_agent.docker_calls.errors import to_fairlead_error
from fairlead_agent.runtime.errors import build_api_failure, build_timeout_failure, build_unreachable_failure
from fairlead_testing.docker_cli.fake_engine import ScriptedEngine, call_docker_handler
from fairlead_wire.protocol.assignment import DOCKER_UNREACHABLE_MESSAGE


@pytest.mark.parametrize(
    ("status", "sentence", "code", "step"),
    [
        (404, "No such container: x", "NOT_FOUND", "fairlead docker ps --all --node lab-1"),
        (404, "No such image: x:latest", "NOT_FOUND", "fairlead docker pull --node lab-1"),
        (404, "network x not found", "NOT_FOUND", "fairlead docker ps"),
        (404, "pull access denied for x, repository does not exist", "NOT_FOUND", "fairlead images registry set"),
        (500, 'Head "https://r/v2/": no basic auth credentials', "PERMISSION_DENIED", "fairlead images registry set"),
        (500, "unauthorized: authentication required", "PERMISSION_DENIED", "fairlead images registry set"),
        (401, "who are you", "PERMISSION_DENIED", "fairlead images registry set"),
        (409, "Container 57 is not running", "FAILED_PRECONDITION", "fairlead docker start"),
        (409, 'Conflict. The container name "/x" is already in use by container 57', "FAILED_PRECONDITION", "name"),
        (409, "You cannot remove a running container 57", "FAILED_PRECONDITION", "rm -f"),
        (409, "something else", "FAILED_PRECONDITION", "fairlead docker inspect"),
        (400, "invalid mode: z", "INVALID_ARGUMENT", "request"),
        (500, "driver failed: Bind for 0.0.0.0:80 failed: port is already allocated", "FAILED_PRECONDITION", "port"),
        (500, 'Get "https://r/v2/": dial tcp: lookup r: no such host', "UNAVAILABLE", "registry"),
        (500, "write /x: no space left on device", "FAILED_PRECONDITION", "disk space"),
        (500, "it exploded", "INTERNAL", "journalctl -u docker"),
        (None, "The command '/bin/sh -c false' returned a non-zero code: 1", "INVALID_ARGUMENT", "Dockerfile"),
    ],
)
def test_docker_errors_map_to_codes_and_next_steps(status: int | None, sentence: str, code: str, step: str) -> None:
    error = to_fairlead_error(build_api_failure(status, sentence), "lab-1")
    assert error.code == code
    assert step in error.next_step
    assert error.message.endswith(".")
    assert sentence[1:] in error.message


def test_unreachable_docker_maps_to_unavailable() -> None:
    error = to_fairlead_error(build_unreachable_failure("Connection refused"), "lab-1")
    assert (error.code, error.message) == ("UNAVAILABLE", f"{DOCKER_UNREACHABLE_MESSAGE} (Connection refused).")
    assert "`systemctl start docker`" in error.next_step


def test_docker_timeout_maps_to_deadline_exceeded() -> None:
    error = to_fairlead_error(build_timeout_failure("timed out"), "lab-1")
    assert (error.code, error.reason) == ("DEADLINE_EXCEEDED", "DOCKER_AWAY")
    assert "(timed out)" in error.message
    assert "may still" in error.message
    assert "start" not in error.next_step.lower(), "Docker is already running"


@pytest.mark.parametrize("name", ["", "../images", "a/b", "a b", "-x", "x\n"])
async def test_invalid_container_name_does_not_reach_docker(name: str) -> None:
    engine = ScriptedEngine()
    result = await call_docker_handler(engine, "StopContainer", pb.StopContainerRequest(container=name))
    assert result.failure is not None
    assert result.failure.code == "INVALID_ARGUMENT"
    assert engine.requests == []


@pytest.mark.parametrize("name", ["", "../x", "a//b", "x y", "x:1@", "x/", "x:", "[::1]", "[::1]:1/", "[a/b]/x"])
async def test_invalid_image_name_does_not_reach_docker(name: str) -> None:
    engine = ScriptedEngine()
    result = await call_docker_handler(engine, "GetImageHistory", pb.GetImageHistoryRequest(image=name))
    assert result.failure is not None
    assert result.failure.code == "INVALID_ARGUMENT"
    assert engine.requests == []


async def test_internal_error_hides_its_details() -> None:
    engine = ScriptedEngine({"GET /containers/x/json": ValueError("private detail")})
    result = await call_docker_handler(engine, "StopContainer", pb.StopContainerRequest(container="x"))
    assert result.failure is not None
    assert result.failure.code == "INTERNAL"
    assert "ValueError" in result.failure.message
    assert "private detail" not in result.failure.message + result.failure.next_step
