"""Validates the kubelet's reserved resources and eviction thresholds. It does not start with an invalid quantity."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from difflib import get_close_matches

from fairlead_controller.model.spec_sections.nodes import ComponentOptions
from fairlead_controller.plan.desired.components.component_spec import split_names
from fairlead_controller.plan.desired.rendering import split_flag_list
from fairlead_wire.kubernetes.quantities import PERCENTAGE_PATTERN, QUANTITY_PATTERN


@dataclass(frozen=True)
class _QuantityMap:
    """The syntax of a kubelet setting that maps resource names to quantities.

    `flag` is the equivalent flag, and `separator` is the character between name and quantity in it.
    """

    flag: str
    separator: str
    keys: frozenset[str]
    pattern: re.Pattern[str]
    example: str


def _describe_reservation_map(flag: str) -> _QuantityMap:
    """Return the syntax of a setting that reserves resources, such as `kubeReserved`."""
    return _QuantityMap(
        flag, "=", split_names("cpu memory ephemeral-storage pid"), re.compile(QUANTITY_PATTERN), "500Mi"
    )


def _describe_eviction_map(flag: str, separator: str) -> _QuantityMap:
    """Return the syntax of a setting that maps eviction signals to thresholds, such as `evictionHard`."""
    signals = split_names(
        """memory.available allocatableMemory.available pid.available nodefs.available nodefs.inodesFree
        imagefs.available imagefs.inodesFree containerfs.available containerfs.inodesFree"""
    )
    return _QuantityMap(flag, separator, signals, re.compile(f"{QUANTITY_PATTERN}|{PERCENTAGE_PATTERN}"), "500Mi or 5%")


_QUANTITY_MAPS: Mapping[str, _QuantityMap] = {
    "systemReserved": _describe_reservation_map("system-reserved"),
    "kubeReserved": _describe_reservation_map("kube-reserved"),
    "evictionHard": _describe_eviction_map("eviction-hard", "<"),
    "evictionSoft": _describe_eviction_map("eviction-soft", "<"),
    "evictionMinimumReclaim": _describe_eviction_map("eviction-minimum-reclaim", "="),
}
_LOG_SIZE = "containerLogMaxSize"


def validate_quantities(options: ComponentOptions) -> Iterator[tuple[str, str]]:
    """Yield the spec path and message of each invalid resource name or quantity. Types are validated elsewhere."""
    for field, syntax in _QUANTITY_MAPS.items():
        configured = options.config.get(field)
        if isinstance(configured, Mapping):
            for key, value in configured.items():
                yield from ((f"config.{field}.{key}", message) for message in _validate_entry(syntax, str(key), value))
        for entry in split_flag_list(options.args.get(syntax.flag, "")):
            key, _, value = entry.partition(syntax.separator)
            yield from ((f"args.{syntax.flag}", message) for message in _validate_entry(syntax, key, value))
    size = options.config.get(_LOG_SIZE)
    if isinstance(size, str) and not re.fullmatch(QUANTITY_PATTERN, size):
        yield f"config.{_LOG_SIZE}", _format_quantity_error(size, "50Mi")


def _validate_entry(syntax: _QuantityMap, key: str, value: object) -> Iterator[str]:
    """Yield a message if a resource name is unknown or its quantity is invalid."""
    if key not in syntax.keys:
        suggestions = get_close_matches(key, syntax.keys, n=1)
        remedy = f"did you mean {suggestions[0]}?" if suggestions else f"use one of: {', '.join(sorted(syntax.keys))}"
        yield f"unknown resource or eviction signal {key!r} ({remedy})"
    elif isinstance(value, str) and not syntax.pattern.fullmatch(value):
        yield _format_quantity_error(value, syntax.example)


def _format_quantity_error(value: str, example: str) -> str:
    return f"{value!r} is not a valid quantity (use a value such as {example})"
