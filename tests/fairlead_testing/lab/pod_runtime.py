"""The pod runtime of the labs that the tests create, which FAIRLEAD_LAB_RUNTIME selects."""

import os

RUNTIME = os.environ.get("FAIRLEAD_LAB_RUNTIME") or "docker"
COMPONENTS_BY_RUNTIME = {"docker": "cri-dockerd", "containerd": "containerd"}
RUNTIME_COMPONENT = COMPONENTS_BY_RUNTIME[RUNTIME]
DOCKER_LABEL = "runtime=docker"
DOCKER_POOLS = {"docker": {"match": {"runtime": "docker"}, "runtime": "docker"}}
"""The `pools` of a containerd cluster in which the node with `DOCKER_LABEL` runs its pods in Docker."""
