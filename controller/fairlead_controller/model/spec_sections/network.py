"""The spec sections for the cluster's network, its firewall, DNS and kube-proxy."""

from __future__ import annotations

from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from typing import Annotated, Any, Literal

from pydantic import (
    BeforeValidator,
    Discriminator,
    Field,
    Tag,
    TypeAdapter,
)
from pydantic_core import PydanticCustomError

from fairlead_controller.model.spec_fields import (
    DOMAIN_PATTERN,
    NOT_BOOLEAN,
    Addon,
    AddressField,
    CidrField,
    Networks,
    SpecSection,
)
from fairlead_wire.protocol.overlays import VXLAN, WIREGUARD, Overlay

Cidr = IPv4Network | IPv6Network
Address = IPv4Address | IPv6Address


def _accept_dual_stack(ipv4_type: Any, list_type: Any) -> BeforeValidator:
    """Return a validator that converts a list to a single IPv4 value, or to a pair with IPv4 first."""
    adapter = TypeAdapter(list_type)

    def sort_by_family(value: object) -> object:
        if not isinstance(value, list | tuple):
            return value
        # Validate first, so that an error has the index that the user wrote.
        items = sorted(adapter.validate_python(value), key=lambda item: item.version)
        if [item.version for item in items] not in ([4], [4, 6]):
            raise PydanticCustomError("ip_families", "List one IPv4 value and at most one IPv6 value")
        return items[0] if len(items) == 1 else tuple(items)

    return BeforeValidator(sort_by_family, json_schema_input_type=ipv4_type | list_type)


_BY_FORM = Discriminator(lambda value: "(list)" if isinstance(value, tuple) else "(string)")
_Cidrs = Annotated[
    Annotated[IPv4Network, Tag("(string)")] | Annotated[tuple[IPv4Network, IPv6Network], Tag("(list)")],
    _BY_FORM,
    _accept_dual_stack(IPv4Network, list[CidrField]),
]
Addresses = Annotated[
    Annotated[IPv4Address, Tag("(string)")] | Annotated[tuple[IPv4Address, IPv6Address], Tag("(list)")],
    _BY_FORM,
    _accept_dual_stack(IPv4Address, list[AddressField]),
]


class Firewall(Addon):
    """The spec section for the node firewall. Like an add-on, it accepts a plain `true` or `false`.

    Each list has the networks that may connect in addition to nodes, pods and trusted networks. None allows all.
    """

    dns: Networks = ()
    api_server: Networks | None = None
    node_ports: Networks | None = None


class Network(SpecSection):
    """The spec section for the pod CIDRs, service CIDRs, cluster domain, network plugin and firewall.

    A dual-stack cluster has a pair of CIDRs in both fields. IPv4 is always the primary family.
    """

    pods: _Cidrs = IPv4Network("10.244.0.0/16")
    node_prefix: Annotated[int, Field(ge=16, le=28), NOT_BOOLEAN] = 24
    services: _Cidrs = IPv4Network("10.96.0.0/12")
    domain: Annotated[str, Field(pattern=DOMAIN_PATTERN)] = "cluster.local"
    plugin: Literal["flannel", "none"] = "flannel"
    # These are omitted if unset, so that stored specs and their pins do not change.
    kube_proxy: bool = Field(default=True, exclude_if=bool)
    encryption: Literal["none", "wireguard"] = Field(default="none", exclude_if=lambda value: value == "none")
    trusted_networks: Networks | None = Field(default=None, exclude_if=lambda value: value is None)
    firewall: Firewall = Field(default=Firewall(), exclude_if=lambda value: value == Firewall())

    @property
    def overlay(self) -> Overlay:
        """The backend of flannel. It has no meaning with a custom CNI."""
        return WIREGUARD if self.encryption == "wireguard" else VXLAN

    @property
    def ipv4_pods(self) -> IPv4Network:
        return self.pods[0] if isinstance(self.pods, tuple) else self.pods

    @property
    def ipv6_pods(self) -> IPv6Network | None:
        return self.pods[1] if isinstance(self.pods, tuple) else None

    @property
    def pod_cidrs(self) -> tuple[Cidr, ...]:
        return self.pods if isinstance(self.pods, tuple) else (self.pods,)

    @property
    def ipv4_services(self) -> IPv4Network:
        return self.services[0] if isinstance(self.services, tuple) else self.services

    @property
    def service_cidrs(self) -> tuple[Cidr, ...]:
        return self.services if isinstance(self.services, tuple) else (self.services,)

    @property
    def is_dual_stack(self) -> bool:
        return isinstance(self.pods, tuple)

    @property
    def has_custom_cni(self) -> bool:
        """Whether the user provides the pod network."""
        return self.plugin == "none"


class Dns(SpecSection):
    """The spec section for cluster DNS.

    `zones` maps a zone name to the path of its zone file, as written in the spec. `forward` lists upstream servers or
    resolv.conf paths.
    """

    zones: dict[Annotated[str, Field(pattern=DOMAIN_PATTERN)], str] = Field(default_factory=dict)
    forward: tuple[str, ...] = ("/etc/resolv.conf",)


class Proxy(SpecSection):
    """The spec section for the HTTP proxy through which the API server calls webhooks and OIDC providers."""

    url: str
    no_proxy: tuple[str, ...] = ()
