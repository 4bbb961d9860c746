"""Validation rules for `spec.pools`."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping

from fairlead_controller.model.cluster_spec import ClusterSpec
from fairlead_controller.model.labels import is_valid_label
from fairlead_controller.model.pools import ZONE_LABEL
from fairlead_controller.model.spec_fields import DOMAIN_PATTERN
from fairlead_controller.model.spec_sections.nodes import ComponentOptions, Pool
from fairlead_controller.plan.catalog import KUBELET
from fairlead_controller.plan.desired.objects import CONTROL_PLANE_LABEL
from fairlead_controller.plan.desired.pool_settings import merge_kubelet_options
from fairlead_wire.errors import Problem

_KUBELET_PATH = f"spec.components.{KUBELET}"
_KEY_ADVICE = (
    "Use at most 63 letters, digits, hyphens, underscores and dots, with an optional DNS prefix, such as "
    "example.com/team."
)
_VALUE_ADVICE = "Use at most 63 letters, digits, hyphens, underscores and dots. Start and end with a letter or digit."
_FAIRLEAD_KEYS = re.compile(rf"(.+\.)?fairlead\.dev/.+|{re.escape(CONTROL_PLANE_LABEL)}")
_KUBERNETES_LABELS = re.compile(r"(beta\.)?kubernetes\.io/(hostname|os|arch)|node\.kubernetes\.io/windows-build")
_KUBERNETES_TAINTS = re.compile(r"node\.(cloudprovider\.)?kubernetes\.io/.+")
_TAINT_FLAGS = ("register-with-taints", "config-dir")
"""These kubelet flags would override the drop-in file with a pool's taints."""


def find_problems(spec: ClusterSpec, files: Mapping[str, str]) -> Iterator[Problem]:
    """Yield the problems in the selectors, labels, taints and component names of all pools."""
    for name, pool in spec.spec.pools.items():
        problems = (
            *_check_match(name, spec.spec.pools),
            *_check_labels(pool),
            *_check_taints(pool),
            *_check_components(pool, merge_kubelet_options(spec.spec, name)),
        )
        yield from (Problem(f"spec.pools.{name}.{path}", message) for path, message in problems)


def find_option_problems(spec: ClusterSpec, check: Callable[[ClusterSpec], Iterable[Problem]]) -> Iterator[Problem]:
    """Yield the problems that `check` finds in each pool's merged kubelet options and not in the cluster's.

    `check` gets a spec with those options in `spec.components`, so every rule for the cluster also applies to a pool.
    """
    names = [name for name, pool in spec.spec.pools.items() if KUBELET in pool.components]
    inherited = list(check(_with_kubelet_options(spec, ""))) if names else []
    for name in names:
        for problem in check(_with_kubelet_options(spec, name)):
            if problem.where.startswith(_KUBELET_PATH) and problem not in inherited:
                yield Problem(f"spec.pools.{name}.{problem.where.removeprefix('spec.')}", problem.what)


def _with_kubelet_options(spec: ClusterSpec, pool_name: str) -> ClusterSpec:
    """Return a spec without pools and tenants, whose only component options are those of one pool's kubelets."""
    components = {KUBELET: merge_kubelet_options(spec.spec, pool_name)}
    config = spec.spec.model_copy(update={"components": components, "pools": {}, "tenants": {}})
    return spec.model_copy(update={"spec": config})


def _check_match(name: str, pools: Mapping[str, Pool]) -> Iterator[tuple[str, str]]:
    match = pools[name].match
    for key, value in match.items():
        if not is_valid_label(key, value):
            yield f"match.{key}", f"{key}={value} is not a valid node label. Use a label such as `disk: ssd`."
    if (first := min(other for other, pool in pools.items() if pool.match == match)) != name:
        yield "match", f"pool {first} has the same labels, so this pool would have no nodes. Use different labels."


def _check_labels(pool: Pool) -> Iterator[tuple[str, str]]:
    for key, value in pool.labels.items():
        if key == ZONE_LABEL:
            message = "is set from each node's fleet label `zone`. Use `fairlead node label NODE zone=VALUE` instead."
            yield f"labels.{key}", f"{key} {message}"
        elif message := _explain_invalid_key(key, _KUBERNETES_LABELS) or _explain_invalid_value(value):
            yield f"labels.{key}", message


def _check_taints(pool: Pool) -> Iterator[tuple[str, str]]:
    seen: set[tuple[str, str]] = set()
    for index, taint in enumerate(pool.taints):
        if message := _explain_invalid_key(taint.key, _KUBERNETES_TAINTS):
            yield f"taints.{index}.key", message
        if message := _explain_invalid_value(taint.value):
            yield f"taints.{index}.value", message
        if (taint.key, taint.effect) in seen:
            yield f"taints.{index}", f"another taint has the key {taint.key} and the effect {taint.effect}. Remove one."
        seen.add((taint.key, taint.effect))


def _check_components(pool: Pool, merged: ComponentOptions) -> Iterator[tuple[str, str]]:
    """Yield the problems of a pool's `components` that the rules for the cluster's options cannot find."""
    for component in pool.components:
        if component != KUBELET:
            yield f"components.{component}", f"a pool can only configure {KUBELET}. Use spec.components instead."
    flags = {flag.replace("_", "-") for flag in merged.args}
    for flag in _TAINT_FLAGS:
        if pool.taints and flag in flags:
            yield "taints", f"the kubelet flag --{flag} would override these taints. Remove the flag."
    for key in pool.components.get(KUBELET, ComponentOptions()).config:
        # Feature gates from the flag and from the file are merged.
        for flag in (flag for flag in flags if flag.replace("-", "") == key.lower() and key != "featureGates"):
            yield (
                f"components.{KUBELET}.config.{key}",
                f"the kubelet flag --{flag} overrides this setting. Set {flag} in the pool's args instead.",
            )


def _explain_invalid_key(key: str, kubernetes_keys: re.Pattern[str]) -> str:
    """Return why a pool cannot use a label key or taint key, or ""."""
    prefix = key.rpartition("/")[0]
    if not is_valid_label(key) or (prefix and not re.fullmatch(DOMAIN_PATTERN, prefix)):
        return f"{key!r} is not a valid key. {_KEY_ADVICE}"
    if _FAIRLEAD_KEYS.fullmatch(key):
        return f"{key} is managed by Fairlead. Use another key."
    if kubernetes_keys.fullmatch(key):
        return f"{key} is managed by Kubernetes. Use another key."
    return ""


def _explain_invalid_value(value: str) -> str:
    return "" if is_valid_label("key", value) else f"{value!r} is not a valid value. {_VALUE_ADVICE}"
