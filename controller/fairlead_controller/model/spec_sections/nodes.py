"""The spec sections that select and configure nodes: the control plane, workers, pools and components."""

from __future__ import annotations

from ipaddress import IPv4Address
from typing import Annotated, Literal

from pydantic import (
    BeforeValidator,
    Field,
)

from fairlead_controller.model.spec_fields import (
    NOT_BOOLEAN,
    SpecSection,
    coerce_to_str,
)


def _coerce_to_int(value: object) -> object:
    """Convert a quoted number such as "3" to an integer, as pydantic does for the other numeric fields."""
    return int(value) if isinstance(value, str) and value.isdecimal() else value


RuntimeName = Literal["docker", "containerd"]


class ControlPlane(SpecSection):
    """The spec section that selects the control plane nodes.

    `nodes` lists them by name. Otherwise `count` nodes with the `match` labels are chosen, spread across the values of
    the `spread` label.

    `address` is a virtual IP (VIP) on the servers' network. It is always assigned to a control plane node with a ready
    API server.
    """

    count: Annotated[Literal[1, 3, 5] | None, BeforeValidator(_coerce_to_int), NOT_BOOLEAN] = None
    nodes: tuple[str, ...] = ()
    match: dict[str, str] = Field(default_factory=dict)
    spread: str = ""
    schedulable: Literal["auto"] | bool = "auto"
    address: IPv4Address | None = None
    extra_sans: tuple[str, ...] = Field(default=(), alias="extraSANs", exclude_if=lambda value: not value)

    @property
    def size(self) -> int:
        """The number of control plane nodes that the spec requests."""
        return len(self.nodes) or self.count or 1


DEFAULT_MAX_UNAVAILABLE = "10%"
MaxUnavailable = Annotated[str, Field(pattern=r"^(\d{1,4}|\d{1,2}%|100%)$"), BeforeValidator(coerce_to_str)]


class Workers(SpecSection):
    """The spec section that selects the worker nodes.

    `max_unavailable` is the number or percentage of workers that may be out of service at once during a rollout. At
    least one is always allowed.
    """

    match: dict[str, str] = Field(default_factory=dict)
    max_unavailable: MaxUnavailable = DEFAULT_MAX_UNAVAILABLE


class ComponentOptions(SpecSection):
    """User overrides for one component's flags and configuration file.

    `args` replace or add flags. `config` is merged into the configuration file. `files` maps the name of a file in the
    container to its path relative to the spec.
    """

    args: dict[str, str] = Field(default_factory=dict)
    config: dict[str, object] = Field(default_factory=dict)
    files: dict[str, str] = Field(default_factory=dict, exclude_if=lambda value: not value)


class Taint(SpecSection):
    """A taint, with the same fields as in a Kubernetes Node."""

    key: str
    value: str = ""
    effect: Literal["NoSchedule", "PreferNoSchedule", "NoExecute"]

    def __str__(self) -> str:
        """Return the taint in the syntax of `kubectl taint`."""
        return f"{self.key}={self.value}:{self.effect}" if self.value else f"{self.key}:{self.effect}"


class Pool(SpecSection):
    """A node pool: the workers that have the fleet labels in `match`, and their settings.

    `labels` and `taints` are set on the Kubernetes Nodes. `components` is merged over the cluster's.
    """

    match: Annotated[dict[str, str], Field(min_length=1)]
    labels: dict[str, str] = Field(default_factory=dict)
    taints: tuple[Taint, ...] = ()
    max_unavailable: MaxUnavailable = DEFAULT_MAX_UNAVAILABLE
    components: dict[str, ComponentOptions] = Field(default_factory=dict)
    runtime: RuntimeName | None = Field(default=None, exclude_if=lambda value: value is None)

    @property
    def is_dedicated(self) -> bool:
        """Whether a taint keeps pods without a toleration off the pool's nodes."""
        return any(taint.effect != "PreferNoSchedule" for taint in self.taints)
