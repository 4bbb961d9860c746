"""Pydantic models of the cluster spec that users write. Most sections are in `spec_sections`.

They validate structure and single fields only. All other rules are in `plan.validation`.
"""

from __future__ import annotations

from typing import Annotated, Literal

from pydantic import (
    Discriminator,
    Field,
    Tag,
)

from fairlead_controller.model.chart_entry import ChartEntry, ReleaseEntry
from fairlead_controller.model.spec_fields import (
    NAME_PATTERN,
    Name,
    SpecSection,
)
from fairlead_controller.model.spec_sections.addons import (
    Addons,
    Monitoring,
)
from fairlead_controller.model.spec_sections.backups import BackupSettings
from fairlead_controller.model.spec_sections.maintenance import RebootWindow, UpgradeOptions
from fairlead_controller.model.spec_sections.network import Dns, Network, Proxy
from fairlead_controller.model.spec_sections.nodes import (
    ComponentOptions,
    ControlPlane,
    Pool,
    RuntimeName,
    Workers,
)
from fairlead_controller.model.spec_sections.security import (
    Security,
)
from fairlead_controller.model.tenant_spec import Tenant, TenantOperator


class Metadata(SpecSection):
    """The `metadata` section of a cluster spec, which has the cluster name."""

    name: Annotated[str, Field(pattern=NAME_PATTERN)]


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
    def disables_volume_copies(self) -> bool:
        """Whether the spec has `volumeCopies: false`."""
        section = self.backups and self.backups.volume_copies
        return section is not None and not section.enabled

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
