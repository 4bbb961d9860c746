"""Converts Docker failures to errors for the caller, with a code, a message and a next step. No I/O."""

from __future__ import annotations

from fairlead.agent.v1 import docker_pb2 as agent_pb2
from fairlead_agent.runtime.errors import UNTRUSTED_CA, UNTRUSTED_CA_FIX
from fairlead_agent.runtime.port import EngineTimeout, EngineUnavailable, RuntimeFailure
from fairlead_wire.errors import Denied, FairleadError, Invalid, Missing, Overdue, Refused, Unreachable
from fairlead_wire.reasons import Reason

_PULL_HINT = (
    "Pull the image with `fairlead docker pull --node {node} IMAGE`, or run `fairlead docker images --node "
    "{node}` to list images."
)
_LIST_HINT = "Run `fairlead docker ps --all --node {node}` to list containers."
_REGISTRY_HINT = "Check the image name, and that the node can reach the registry and has permission to pull from it."
_LOGIN_HINT = "run `fairlead images registry set HOST --username NAME --password-file FILE`."
_ERRORS_BY_MESSAGE: tuple[tuple[str, type[FairleadError], str], ...] = (
    (UNTRUSTED_CA, Refused, f"If the registry uses a private CA, {UNTRUSTED_CA_FIX}."),
    ("no such container", Missing, _LIST_HINT),
    ("no such image", Missing, _PULL_HINT),
    ("no such exec instance", Missing, "Run the command again."),
    ("pull access denied", Missing, f"Check the image name. If the registry requires credentials, {_LOGIN_HINT}"),
    ("no basic auth credentials", Denied, f"The registry requires credentials. To add them, {_LOGIN_HINT}"),
    ("unauthorized", Denied, f"The registry credentials are missing or invalid. To set them, {_LOGIN_HINT}"),
    ("manifest unknown", Missing, _REGISTRY_HINT),
    ("manifest for ", Missing, _REGISTRY_HINT),
    ("is already in use by container", Refused, "Choose another name, or remove the existing container first."),
    ("is not running", Refused, "Start the container with `fairlead docker start --node {node} CONTAINER`."),
    ("is paused", Refused, "Run `docker unpause CONTAINER` on the node first."),
    (
        "remove a running container",
        Refused,
        "Stop the container first, or force its removal with `fairlead docker rm -f`.",
    ),
    (
        "stop the container before",
        Refused,
        "Stop the container first, or force its removal with `fairlead docker rm -f`.",
    ),
    ("removal of container", Refused, "Wait for the removal to finish."),
    ("port is already allocated", Refused, "Choose another port, or stop the container or process that is using it."),
    ("address already in use", Refused, "Choose another port, or stop the container or process that is using it."),
    ("returned a non-zero code", Invalid, "Check the build output above and fix the failing Dockerfile step."),
    ("copy failed", Invalid, "Fix the COPY instruction in the Dockerfile, or add the file to the build context."),
    ("add failed", Invalid, "Fix the ADD instruction in the Dockerfile, or add the file to the build context."),
    ("executable file not found", Invalid, "Check the command and the image's entrypoint."),
    (
        "could not find the file",
        Missing,
        "Check the path. Run `fairlead docker exec --node {node} CONTAINER ls PATH` to list files in the container.",
    ),
    ("no such file or directory", Invalid, "Check that the paths in the command and in the volume mounts exist."),
    ("dial tcp", Unreachable, _REGISTRY_HINT),
    ("tls handshake timeout", Unreachable, _REGISTRY_HINT),
    ("request canceled while waiting", Unreachable, _REGISTRY_HINT),
    ("no space left on device", Refused, "Free up disk space on the node, for example by removing unused images."),
)
"""A lowercase fragment of Docker's message, the error class, and the next step."""
_REASONS: dict[str, Reason] = {
    UNTRUSTED_CA: Reason.IMAGE_NOT_PULLED,
    "no such container": Reason.CONTAINER_NOT_FOUND,
    "no such image": Reason.IMAGE_NOT_FOUND,
    "pull access denied": Reason.IMAGE_NOT_PULLED,
    "no basic auth credentials": Reason.IMAGE_NOT_PULLED,
    "unauthorized": Reason.IMAGE_NOT_PULLED,
    "manifest unknown": Reason.IMAGE_NOT_PULLED,
    "manifest for ": Reason.IMAGE_NOT_PULLED,
    "is already in use by container": Reason.CONTAINER_NAME_TAKEN,
    "is not running": Reason.CONTAINER_STOPPED,
    "is paused": Reason.CONTAINER_PAUSED,
    "remove a running container": Reason.CONTAINER_RUNNING,
    "stop the container before": Reason.CONTAINER_RUNNING,
    "port is already allocated": Reason.PORT_TAKEN,
    "address already in use": Reason.PORT_TAKEN,
    "dial tcp": Reason.IMAGE_NOT_PULLED,
    "tls handshake timeout": Reason.IMAGE_NOT_PULLED,
    "request canceled while waiting": Reason.IMAGE_NOT_PULLED,
    "no space left on device": Reason.DISK_FULL,
}
"""Machine-readable reason codes by message fragment. Other errors are identified only by their class."""
_ERRORS_BY_STATUS: dict[int, tuple[type[FairleadError], str]] = {
    400: (Invalid, "Fix the request and try again."),
    401: (Denied, f"The registry requires credentials. To add them, {_LOGIN_HINT}"),
    403: (Denied, "Ask the administrator of the node's Docker Engine for access."),
    404: (
        Missing,
        "Run `fairlead docker ps --all --node {node}` to list containers, or `fairlead docker images --node "
        "{node}` to list images.",
    ),
    409: (Refused, "Run `fairlead docker inspect --node {node} CONTAINER` to check the container's state."),
}
_DEFAULT_HINT = "Check the Docker log on node {node}, for example with `journalctl -u docker`."


def to_fairlead_error(error: FairleadError | RuntimeFailure, node: str) -> FairleadError:
    """Convert a Docker failure to a FairleadError with a next step. A FairleadError is returned unchanged."""
    if isinstance(error, FairleadError):
        return error
    if isinstance(error, EngineUnavailable):
        error_class = Overdue if isinstance(error, EngineTimeout) else Unreachable
        return error_class(
            _punctuate_message(error.summary),
            _punctuate_message(error.next_step or "start Docker on the node"),
            reason=Reason.DOCKER_AWAY,
        )
    text = str(error).lower()
    for fragment, kind, step in _ERRORS_BY_MESSAGE:
        if fragment in text:
            return kind(_punctuate_message(str(error)), step.format(node=node), reason=_REASONS.get(fragment, ""))
    if error.status in _ERRORS_BY_STATUS:
        kind, step = _ERRORS_BY_STATUS[error.status]
        return kind(_punctuate_message(str(error)), step.format(node=node))
    return build_internal_error(str(error), _DEFAULT_HINT.format(node=node))


def build_internal_error(message: str, next_step: str) -> FairleadError:
    """Return a FairleadError with the code INTERNAL."""
    error = FairleadError(_punctuate_message(message), next_step)
    error.code = "INTERNAL"
    return error


def to_failure_message(error: FairleadError) -> agent_pb2.DockerFailure:
    """Convert an error, including its problems, to the protobuf message that is sent to the controller."""
    text = " ".join([error.message, *(str(problem) for problem in error.problems)])
    return agent_pb2.DockerFailure(code=error.code, message=text, next_step=error.next_step, reason=error.reason)


def _punctuate_message(text: str) -> str:
    """Capitalize the text and end it with one period."""
    text = text.strip()
    return f"{text[:1].upper()}{text[1:].rstrip('.')}."
