"""The settings of a cluster that runs pods on both runtimes."""

DOCKER_LABEL = "runtime=docker"
DOCKER_POOLS = {"docker": {"match": {"runtime": "docker"}, "runtime": "docker"}}
"""The `pools` of a containerd cluster in which the node with `DOCKER_LABEL` runs its pods in Docker."""
