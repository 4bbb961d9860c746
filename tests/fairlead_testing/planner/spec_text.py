"""Parses the shortened specs that tests write."""

import yaml

from fairlead_controller.offline.specs import ClusterConfig


def parse_config(text: str) -> ClusterConfig:
    """Return the `spec` section of a text that may omit the header and the Kubernetes version."""
    return ClusterConfig.model_validate({"kubernetes": "v1.37.2"} | yaml.safe_load(text)["spec"])
