"""Pydantic models of the cluster spec that users write.

They validate structure and single fields only. All other rules are in `plan.validation`.
"""

from __future__ import annotations

from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from typing import Annotated, Any, Literal

from pydantic import (
    BeforeValidator,
    Discriminator,
    Field,
    Tag,
    TypeAdapter,
    model_validator,
)
from pydantic_core import PydanticCustomError

from fairlead_controller.model.acme import Acme
from fairlead_controller.model.backups.window import WINDOW_PATTERN, DailyWindow
from fairlead_controller.model.chart_entry import ChartEntry, ReleaseEntry
from fairlead_controller.model.reboot_window import Weekday, WeeklyWindow
from fairlead_controller.model.spec_fields import (
    DOMAIN_PATTERN,
    NAME_PATTERN,
    NOT_BOOLEAN,
    AddressField,
    CidrField,
    Name,
    SpecSection,
    coerce_to_str,
)
from fairlead_controller.model.tenant_spec import Tenant, TenantOperator
from fairlead_wire.protocol.overlays import VXLAN, WIREGUARD, Overlay


def _coerce_to_int(value: object) -> object:
    """Convert a quoted number such as "3" to an integer, as pydantic does for the other numeric fields."""
    return int(value) if isinstance(value, str) and value.isdecimal() else value


DirectoryPath = Annotated[str, Field(pattern=r"^(/[\w-][\w.-]*)+/?$")]
Duration = Annotated[str, Field(pattern=r"^(0|[0-9]{1,5}[smh])$"), BeforeValidator(coerce_to_str)]
RuntimeName = Literal["docker", "containerd"]
Url = Annotated[str, Field(pattern=r"^https?://[A-Za-z0-9.-]+(:[0-9]{1,5})?(/[A-Za-z0-9._~/?=&%+:,@-]*)?$")]


class Metadata(SpecSection):
    """The `metadata` section of a cluster spec, which has the cluster name."""

    name: Annotated[str, Field(pattern=NAME_PATTERN)]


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
_Addresses = Annotated[
    Annotated[IPv4Address, Tag("(string)")] | Annotated[tuple[IPv4Address, IPv6Address], Tag("(list)")],
    _BY_FORM,
    _accept_dual_stack(IPv4Address, list[AddressField]),
]


class Addon(SpecSection):
    """The settings of one add-on. A plain `true` or `false` is shorthand for `enabled`."""

    enabled: bool = True

    @model_validator(mode="before")
    @classmethod
    def _expand_bool_shorthand(cls, value: object) -> object:
        return {"enabled": value} if isinstance(value, bool) else value


MAX_LISTED_NETWORKS = 200
_Networks = Annotated[tuple[CidrField, ...], Field(max_length=MAX_LISTED_NETWORKS)]


class Firewall(Addon):
    """The spec section for the node firewall. Like an add-on, it accepts a plain `true` or `false`.

    Each list has the networks that may connect in addition to nodes, pods and trusted networks. None allows all.
    """

    dns: _Networks = ()
    api_server: _Networks | None = None
    node_ports: _Networks | None = None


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
    trusted_networks: _Networks | None = Field(default=None, exclude_if=lambda value: value is None)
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


class Monitoring(SpecSection):
    """The spec section that lets a Prometheus in the cluster scrape the components."""

    expose_components: bool = False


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

    address: _Addresses | None = None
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


_SECONDS_BY_UNIT = {"s": 1, "m": 60, "h": 3600, "d": 86400}


_Interval = Annotated[str, Field(pattern=r"^[0-9]{1,5}[smhd]$"), BeforeValidator(coerce_to_str)]
_Retention = Annotated[int, Field(ge=1, le=1000), NOT_BOOLEAN]
_PeriodCount = Annotated[int, Field(ge=0, le=1000), NOT_BOOLEAN]
_DEFAULT_VERIFY_PERCENT = 4
_DEFAULT_VOLUME_RETENTION = 14


class _Schedule(Addon):
    """The interval and retention of backups. Like an add-on, it accepts a plain `true` or `false`."""

    interval: _Interval = "6h"
    retention: _Retention = 28

    @property
    def interval_seconds(self) -> int:
        """The time between two scheduled backups."""
        return int(self.interval[:-1]) * _SECONDS_BY_UNIT[self.interval[-1]]


class VolumeBackupSettings(_Schedule):
    """The spec section for scheduled backups of local and shared volumes."""

    interval: _Interval = "24h"
    retention: _Retention = _DEFAULT_VOLUME_RETENTION
    max_freeze_seconds: Annotated[int, Field(ge=1, le=600), NOT_BOOLEAN] = 15
    # These are omitted if unset, so that stored specs and their pins do not change.
    keep_daily: _PeriodCount | None = Field(default=None, exclude_if=lambda value: value is None)
    keep_weekly: _PeriodCount | None = Field(default=None, exclude_if=lambda value: value is None)
    keep_monthly: _PeriodCount | None = Field(default=None, exclude_if=lambda value: value is None)
    window: str | None = Field(default=None, pattern=WINDOW_PATTERN, exclude_if=lambda value: value is None)
    weekly_verify_percent: Annotated[int, Field(ge=1, le=100), NOT_BOOLEAN] = Field(
        default=_DEFAULT_VERIFY_PERCENT, exclude_if=lambda value: value == _DEFAULT_VERIFY_PERCENT
    )

    @property
    def kept_periods(self) -> tuple[int, int, int]:
        """The numbers of daily, weekly and monthly backups to keep.

        A `retention` below the default is the total, as in version 0.3.0. A higher one keeps the periods, because
        raising a number must not delete backups.
        """
        days, weeks, months = (7, 4, 3) if self.retention >= _DEFAULT_VOLUME_RETENTION else (0, 0, 0)
        return (
            days if self.keep_daily is None else self.keep_daily,
            weeks if self.keep_weekly is None else self.keep_weekly,
            months if self.keep_monthly is None else self.keep_monthly,
        )

    @property
    def daily_window(self) -> DailyWindow | None:
        """The window in which scheduled backups start, or None for any time."""
        return DailyWindow.parse(self.window) if self.window else None


class BackupSettings(_Schedule):
    """The spec section for scheduled etcd snapshots. Like an add-on, it accepts a plain `true` or `false`."""

    volumes: VolumeBackupSettings | None = Field(default=None, exclude_if=lambda value: value is None)


class UpgradeOptions(SpecSection):
    """The spec section for minor upgrades of Kubernetes."""

    drain: bool = True
    drain_timeout: Annotated[str, Field(pattern=r"^[1-9][0-9]{0,4}[smh]$"), BeforeValidator(coerce_to_str)] = "10m"
    pause_before_finalize: bool = False

    @property
    def drain_seconds(self) -> int:
        """The time limit for draining one node, or 0 if nodes are not drained."""
        return int(self.drain_timeout[:-1]) * _SECONDS_BY_UNIT[self.drain_timeout[-1]] if self.drain else 0


class RebootWindow(SpecSection):
    """The spec section for the weekly window in which the servers that require a reboot are rebooted."""

    day: Weekday
    window: Annotated[str, Field(pattern=WINDOW_PATTERN)]

    @property
    def weekly_window(self) -> WeeklyWindow:
        """The times at which the window is open."""
        return WeeklyWindow(self.day, DailyWindow.parse(self.window))

    @property
    def summary(self) -> str:
        """The window for messages, such as "Sunday, 02:00-05:00 UTC"."""
        return f"{self.day.capitalize()}, {self.window} UTC"


class AuditSettings(Addon):
    """The spec section for the API server's audit log. Like an add-on, it accepts a plain `true` or `false`.

    `max_age` is in days and `max_size` in MiB, as in the API server's flags.
    """

    max_age: Annotated[int, Field(ge=1, le=3650), NOT_BOOLEAN] = 30
    max_backups: Annotated[int, Field(ge=1, le=1000), NOT_BOOLEAN] = 10
    max_size: Annotated[int, Field(ge=1, le=10_000), NOT_BOOLEAN] = 100


PodSecurityLevel = Literal["privileged", "baseline", "restricted"]


class PodSecurity(SpecSection):
    """The Pod Security Standards of namespaces that have no Pod Security labels. None selects the profile's level."""

    enforce: PodSecurityLevel | None = None
    warn: PodSecurityLevel | None = None
    exempt_namespaces: tuple[Name, ...] = ()


_Word = Annotated[str, Field(pattern=r"^[!-~]{1,255}$"), BeforeValidator(coerce_to_str)]


class Oidc(SpecSection):
    """The OpenID Connect provider whose ID tokens the API server accepts. `certificate_authority` is PEM text."""

    issuer_url: Annotated[str, Field(max_length=2000)]
    client_id: _Word | None = None
    audiences: tuple[_Word, ...] = ()
    username_claim: _Word = "sub"
    username_prefix: _Word = "oidc:"
    groups_claim: _Word = "groups"
    groups_prefix: _Word = "oidc:"
    certificate_authority: Annotated[str, Field(max_length=100_000)] = ""

    @property
    def accepted_audiences(self) -> tuple[str, ...]:
        """The client ID and the other audiences, without duplicates."""
        return tuple(dict.fromkeys((self.client_id, *self.audiences) if self.client_id else self.audiences))


class Security(SpecSection):
    """The `security` section of a spec. None selects the secure default, unless the user's own flags replace it.

    Use `model.security.settings.resolve_security` for the settings that apply to a cluster.
    """

    profile: Literal["default", "cis"] = "default"
    secrets_encryption: bool | None = None
    audit: AuditSettings | None = None
    anonymous_access: Literal["health", "rbac"] | None = None
    max_token_lifetime: Annotated[str, Field(pattern=r"^([1-9][0-9]{0,3}[hd]|unlimited)$")] | None = None
    modern_ciphers: bool | None = None
    non_root_etcd: bool | None = None
    pod_security: PodSecurity | None = None
    oidc: Oidc | None = None


class ManifestEntry(SpecSection):
    """A file or directory of manifests. `namespace` is the default for its objects that specify none."""

    path: Annotated[str, Field(min_length=1)]
    namespace: Annotated[str, Field(pattern=NAME_PATTERN)] | None = None


def _choose_entry_form(value: object) -> str:
    """Return the form of a manifest entry, so that an error is reported for one form only."""
    if isinstance(value, ChartEntry) or (isinstance(value, dict) and value.keys() & {"chart", "repo"}):
        return "(chart)"
    return "(map)" if isinstance(value, dict | ManifestEntry) else "(string)"


_PathOrEntry = Annotated[
    Annotated[str, Field(min_length=1), Tag("(string)")]
    | Annotated[ManifestEntry, Tag("(map)")]
    | Annotated[ChartEntry, Tag("(chart)")],
    Discriminator(_choose_entry_form),
]


class ClusterConfig(SpecSection):
    """The `spec` section of a cluster spec, which has the desired configuration."""

    kubernetes: Annotated[str, Field(pattern=r"^v\d+\.\d+\.\d+$")]
    control_plane: ControlPlane = Field(default_factory=ControlPlane)
    workers: Workers | None = None
    endpoint: str = ""
    network: Network = Field(default_factory=Network)
    dns: Dns = Field(default_factory=Dns)
    # These are omitted if unset, so that stored specs and their pins do not change.
    runtime: RuntimeName = Field(default="docker", exclude_if=lambda value: value == "docker")
    monitoring: Monitoring = Field(default=Monitoring(), exclude_if=lambda value: value == Monitoring())
    proxy: Proxy | None = Field(default=None, exclude_if=lambda value: value is None)
    backups: BackupSettings | None = Field(default=None, exclude_if=lambda value: value is None)
    upgrades: UpgradeOptions | None = Field(default=None, exclude_if=lambda value: value is None)
    reboots: RebootWindow | None = Field(default=None, exclude_if=lambda value: value is None)
    security: Security | None = Field(default=None, exclude_if=lambda value: value is None)
    pools: dict[Name, Pool] = Field(default_factory=dict, exclude_if=lambda value: not value)
    components: dict[str, ComponentOptions] = Field(default_factory=dict)
    addons: Addons = Field(default_factory=Addons)
    tenants: dict[Annotated[str, Field(pattern=NAME_PATTERN)], Tenant] = Field(default_factory=dict)
    tenant_operators: dict[Name, TenantOperator] = Field(default_factory=dict, exclude_if=lambda value: not value)
    manifests: tuple[_PathOrEntry, ...] = ()
    charts: tuple[ReleaseEntry, ...] = Field(default=(), exclude_if=lambda value: not value)

    @property
    def tenant_namespaces(self) -> dict[str, str]:
        """The name of the tenant for each namespace that a tenant owns."""
        return {
            namespace: name
            for name, tenant in self.tenants.items()
            for namespace in (name, *(f"{name}-{suffix}" for suffix in tenant.namespaces))
        }

    @property
    def limits_bandwidth(self) -> bool:
        """Whether any tenant needs the bandwidth CNI plugin."""
        return any(tenant.bandwidth for tenant in self.tenants.values())

    @property
    def upgrade_options(self) -> UpgradeOptions:
        """The `upgrades` section, or its defaults."""
        return self.upgrades or UpgradeOptions()

    @property
    def manifest_entries(self) -> tuple[ManifestEntry | ChartEntry, ...]:
        """All `manifests` as objects with a `path` and a `namespace`.

        Plain paths stay strings in `manifests`, so that stored specs and their pins do not change.
        """
        return tuple(ManifestEntry(path=entry) if isinstance(entry, str) else entry for entry in self.manifests)


class ClusterSpec(SpecSection):
    """A complete cluster spec document, as read from YAML."""

    api_version: Literal["fairlead/v1"]
    kind: Literal["Cluster"]
    metadata: Metadata
    spec: ClusterConfig

    @property
    def name(self) -> str:
        return self.metadata.name
