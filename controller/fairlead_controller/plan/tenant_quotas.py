"""Divides a tenant's quota among its namespaces, because a ResourceQuota covers only one namespace."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_controller.model.tenant_spec import UNLIMITED, Tenant
from fairlead_wire.errors import Problem
from fairlead_wire.kubernetes.quantities import parse_quantity

_UNITS = {"cpu": "m", "memory": "Mi", "storage": "Mi", "pods": "", "scratch": "Mi"}
"""The unit in which each quota is divided."""


def list_namespace_settings(spec: ClusterConfig) -> dict[str, Tenant]:
    """Return each tenant namespace with its tenant's settings, in which the quota is only that namespace's part."""
    return {
        namespace: settings
        for name, tenant in spec.tenants.items()
        for namespace, settings in divide_quota(name, tenant).items()
    }


def divide_quota(name: str, tenant: Tenant) -> dict[str, Tenant]:
    """Return the settings of one tenant's namespaces. The first has the remaining quota, and all LoadBalancers."""
    if not tenant.namespaces:
        return {name: tenant}
    units = _select_units(tenant)
    parts = {key: _divide(tenant, key) for key in units}
    settings = {}
    for index, namespace in enumerate((name, *(f"{name}-{suffix}" for suffix in tenant.namespaces))):
        quota = {key: f"{parts[key][index]}{unit}" if unit else parts[key][index] for key, unit in units.items()}
        load_balancers = 0 if index else tenant.load_balancers
        settings[namespace] = tenant.model_copy(update={**quota, "load_balancers": load_balancers, "namespaces": {}})
    return settings


def check_quota_parts(spec: ClusterConfig) -> Iterator[Problem]:
    """Yield a problem for each quota that a tenant's additional namespaces exceed."""
    for name, tenant in spec.tenants.items():
        units = _select_units(tenant)
        if "scratch" not in units and any(quota.scratch for quota in tenant.namespaces.values()):
            yield Problem(
                f"spec.tenants.{name}.scratch",
                "must be a size, because a namespace has a part of it. Set it, such as 40Gi.",
            )
        for key in units if tenant.namespaces else ():
            if _divide(tenant, key)[0] < 0:
                yield Problem(
                    f"spec.tenants.{name}.namespaces",
                    f"together have more than the tenant's `{key}` of {getattr(tenant, key)}. Lower their `{key}`, or "
                    "raise the tenant's.",
                )


def _select_units(tenant: Tenant) -> dict[str, str]:
    """Return the quotas to divide. The default scratch quota instead follows from each namespace's `pods`."""
    return {key: unit for key, unit in _UNITS.items() if getattr(tenant, key) not in (None, UNLIMITED)}


def _divide(tenant: Tenant, key: str) -> list[int]:
    """Return the remainder of a quota, and then the part of each additional namespace."""

    def count_units(quantity: str | int) -> int:
        return int(parse_quantity(str(quantity)) / parse_quantity(f"1{_UNITS[key]}"))

    total = count_units(getattr(tenant, key))
    requested = (getattr(quota, key) for quota in tenant.namespaces.values())
    parts = [total // (len(tenant.namespaces) + 1) if value is None else count_units(value) for value in requested]
    return [total - sum(parts), *parts]
