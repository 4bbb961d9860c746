"""The kubelet options and the Kubernetes taints of a node, which depend on its pool."""

from __future__ import annotations

from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_controller.model.pools import get_pool_taints
from fairlead_controller.model.spec_sections.nodes import ComponentOptions
from fairlead_controller.plan.catalog import KUBELET
from fairlead_controller.plan.desired.rendering import deep_merge, merge_flag_lists

_GATES_FLAG = "feature-gates"


def merge_kubelet_options(config: ClusterConfig, pool_name: str) -> ComponentOptions:
    """Return the user's kubelet options for a pool: the cluster's, with the pool's merged over them.

    Feature gates are merged by name, in the flag as in the configuration file.
    """
    base = config.components.get(KUBELET, ComponentOptions())
    pool = config.pools.get(pool_name)
    if pool is None or (overrides := pool.components.get(KUBELET)) is None:
        return base
    args = {**base.args, **overrides.args}
    if _GATES_FLAG in base.args and _GATES_FLAG in overrides.args:
        args[_GATES_FLAG] = merge_flag_lists(base.args[_GATES_FLAG], overrides.args[_GATES_FLAG])
    files = {**base.files, **overrides.files}
    return ComponentOptions(args=args, config=deep_merge(base.config, overrides.config), files=files)


def build_pool_taints(config: ClusterConfig, pool_name: str) -> list[dict[str, str]]:
    """Return a pool's taints as they appear in a Node."""
    return [taint.model_dump(exclude_defaults=True) for taint in get_pool_taints(config, pool_name)]
