"""The spec sections of the add-ons and of monitoring."""

from __future__ import annotations

from typing import Annotated, Literal

from pydantic import (
    Field,
)

from fairlead_controller.model.acme import Acme
from fairlead_controller.model.spec_fields import (
    DOMAIN_PATTERN,
    Addon,
    CidrField,
    DirectoryPath,
    Duration,
    Name,
    SpecSection,
    Url,
)
from fairlead_controller.model.spec_sections.network import Address, Addresses


class Monitoring(SpecSection):
    """The spec section that lets a Prometheus in the cluster scrape the components."""

    expose_components: bool = False


class LocalStorage(Addon):
    """Settings of the add-on that provisions volumes on a node's local disk."""

    path: DirectoryPath = "/opt/local-path-provisioner"
    default_class: Literal["local-path", "local-path-retain", "none"] = "local-path"


class SharedStorage(Addon):
    """Settings of the add-on that provisions volumes on a shared file system.

    Every server must have that file system mounted at `path`.
    """

    path: DirectoryPath = "/mnt/shared"


class LoadBalancer(Addon):
    """Settings of the add-on that assigns IP addresses to LoadBalancer Services.

    Each entry of `addresses` is a single address, "FIRST-LAST" or a CIDR.
    """

    addresses: tuple[str, ...] = ()


class IngressTimeouts(SpecSection):
    """The read, write and idle timeouts of the ingress controller."""

    read: Duration = "30m"
    write: Duration = "0"
    idle: Duration = "3m"


_Hostname = Annotated[str, Field(pattern=DOMAIN_PATTERN, max_length=253)]


class Ingress(Addon):
    """Settings of the ingress add-on.

    Each allow list and forward auth URL becomes a Traefik middleware that an Ingress can name.
    """

    address: Addresses | None = None
    host_ports: bool = Field(default=False, exclude_if=lambda value: not value)
    timeouts: IngressTimeouts = Field(default_factory=IngressTimeouts)
    allow_lists: dict[Name, Annotated[tuple[CidrField, ...], Field(min_length=1)]] = Field(default_factory=dict)
    forward_auth: dict[Name, Url] = Field(default_factory=dict)
    allow_external_names: bool = False
    acme: Acme | None = Field(default=None, exclude_if=lambda value: value is None)
    # These are omitted if unset, so that stored specs do not change.
    trusted_proxies: tuple[CidrField, ...] = Field(default=(), max_length=200, exclude_if=lambda value: not value)
    proxy_protocol: tuple[CidrField, ...] = Field(default=(), max_length=200, exclude_if=lambda value: not value)
    redirects: dict[_Hostname, _Hostname] = Field(
        default_factory=dict, max_length=200, exclude_if=lambda value: not value
    )
    redirect_to_https: bool = Field(default=False, exclude_if=lambda value: not value)
    access_log: bool = Field(default=False, exclude_if=lambda value: not value)

    @property
    def fixed_addresses(self) -> tuple[Address, ...]:
        """The entries of `address`, IPv4 first."""
        if self.address is None:
            return ()
        return self.address if isinstance(self.address, tuple) else (self.address,)


class Addons(SpecSection):
    """The `addons` section of a spec. None selects the default that applied when the cluster was created."""

    local_storage: LocalStorage | None = None
    shared_storage: SharedStorage | None = None
    metrics_server: Addon | None = None
    network_policies: Addon | None = None
    load_balancer: LoadBalancer | None = None
    ingress: Ingress | None = None
    runtime_classes: Addon | None = None
    reserves: Addon | None = None
