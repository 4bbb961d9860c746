"""The pod runtime of the labs that the tests create, which FAIRLEAD_LAB_RUNTIME selects."""

import os

RUNTIME = os.environ.get("FAIRLEAD_LAB_RUNTIME") or "docker"
RUNTIME_COMPONENT = {"docker": "cri-dockerd", "containerd": "containerd"}[RUNTIME]
