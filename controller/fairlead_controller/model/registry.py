"""The settings for pulling from registries outside the fleet."""

from __future__ import annotations

from dataclasses import dataclass, field, replace

from fairlead_wire.images.proxy import ProxySettings, build_no_proxy, is_ipv4_address


@dataclass(frozen=True)
class UpstreamRegistry:
    """The mirrors and credentials of an external image registry.

    `host` is "HOST[:PORT]", as in image references. `mirrors` are "HOST[:PORT][/PATH]" and are tried first, in order.
    `updated_at` is a Unix time. If `pods` is set, pods get the credentials too. `ca_bundle` has the PEM
    certificates that nodes trust for the host.
    """

    host: str
    mirrors: tuple[str, ...] = ()
    username: str = ""
    password: str = field(default="", repr=False)
    updated_at: float = 0.0
    pods: bool = False
    ca_bundle: str = ""


@dataclass(frozen=True)
class FleetProxy:
    """The HTTP proxy for image pulls, as a user entered it. `updated_at` is a Unix time."""

    settings: ProxySettings
    updated_at: float = 0.0

    def build_node_settings(self, *fleet_endpoints: str) -> ProxySettings:
        """Return the settings for nodes, in which the fleet's own addresses bypass the proxy.

        `fleet_endpoints` are the controllers' "HOST:PORT". The fleet's registry has the same hosts.
        """
        controllers = (endpoint.rpartition(":")[0].strip("[]") for endpoint in fleet_endpoints)
        hosts = (*(host for host in controllers if not is_ipv4_address(host)), *self.settings.no_proxy)
        return replace(self.settings, no_proxy=build_no_proxy(hosts))
