"""Predicts why the API server would reject a pod in a tenant's namespace, and how much quota a pod uses.

A dry run cannot do this, because the namespace's policies do not exist yet. The rules mirror Pod Security `baseline`
and `plan.desired.addons.tenant_rules`.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from decimal import Decimal

from fairlead_controller.model.edition import Edition
from fairlead_controller.model.tenant_spec import DEFAULT_MEMORY_LIMIT, UNLIMITED, Tenant
from fairlead_controller.plan.desired.addons.tenant_limits import DEFAULT_SCRATCH_LIMIT, SCRATCH
from fairlead_controller.plan.desired.addons.tenant_rules import ALLOWED_VOLUME_TYPES
from fairlead_controller.plan.desired.addons.tenants import DEFAULT_REQUESTS
from fairlead_controller.plan.desired.objects import CONTROL_PLANE_LABEL
from fairlead_controller.plan.k8s_objects import Document
from fairlead_wire.kubernetes.quantities import parse_quantity

_BASELINE_CAPABILITIES = (
    "AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL MKNOD NET_BIND_SERVICE SETFCAP SETGID SETPCAP SETUID SYS_CHROOT"
)
_BASELINE_SYSCTLS = re.compile(
    r"kernel\.shm_rmid_forced|net\.ipv4\.(ip_local_port_range|ip_unprivileged_port_start|ping_group_range|"
    r"ip_local_reserved_ports|tcp_(syncookies|fin_timeout|[rw]mem|keepalive_(time|intvl|probes)))"
)


def find_violations(pod: Document, tenant: Tenant, edition: Edition) -> Iterator[str]:
    """Yield each reason for which this pod spec would be rejected."""
    yield from (f"it sets {key}" for key in ("hostNetwork", "hostPID", "hostIPC", "nodeName") if pod.get(key))
    if pod.get("priorityClassName", "").startswith("system-"):
        yield "it has a system priority class"
    if pod.get("runtimeClassName", tenant.runtime) != tenant.runtime:
        yield "its runtimeClassName differs from the tenant's `runtime` in the cluster spec"
    if any(toleration.get("key", "") in ("", CONTROL_PLANE_LABEL) for toleration in pod.get("tolerations") or ()):
        yield "it tolerates the control plane taint"
    for volume in pod.get("volumes") or ():
        yield from (
            f"volume {volume['name']} has type {key}" for key in volume if key not in ("name", *ALLOWED_VOLUME_TYPES)
        )
    yield from (f"it {violation}" for violation in _check_security_context(pod))
    for container in _list_containers(pod):
        violations = _check_container(container, edition)
        yield from (f"container {container['name']} {violation}" for violation in violations)


def find_limit_violations(pod: Document, tenant: Tenant) -> Iterator[str]:
    """Yield each reason for which the limits of `Edition.TENANT_MEMBERS` would reject this pod spec."""
    name = pod.get("priorityClassName", "")
    is_allowed = tenant.priority_classes == UNLIMITED or name in (tenant.priority_classes or ())
    if name and not is_allowed and not name.startswith("system-"):
        yield f"its PriorityClass {name} is not in the tenant's `priorityClasses` or the cluster's default"
    for container in list_default_scratch_containers(pod, tenant):
        request = _get_amount(container, "requests", SCRATCH)
        if request and parse_quantity(request) > parse_quantity(DEFAULT_SCRATCH_LIMIT):
            yield (
                f"container {container['name']} requests {request} of {SCRATCH} and sets no limit, but the default "
                f"limit is {DEFAULT_SCRATCH_LIMIT}"
            )


def list_default_scratch_containers(pod: Document, tenant: Tenant) -> list[Document]:
    """Return the containers that would get the default limit for ephemeral storage."""
    containers = () if tenant.scratch == UNLIMITED else _list_containers(pod)
    return [container for container in containers if not _get_amount(container, "limits", SCRATCH)]


def compute_usage(pod: Document, tenant: Tenant, kind: str, resource: str) -> Decimal:
    """Return the pod's "requests" or "limits" of a resource, after the tenant's defaults are applied."""
    limits = {"memory": tenant.default_memory_limit, SCRATCH: DEFAULT_SCRATCH_LIMIT}
    default = (DEFAULT_REQUESTS if kind == "requests" else limits)[resource]

    def read_amount(container: Document) -> Decimal:
        amount = _get_amount(container, kind, resource) or _get_amount(container, "limits", resource) or default
        return max(parse_quantity(amount), parse_quantity(_get_amount(container, "requests", resource) or "0"))

    init_containers = pod.get("initContainers") or ()
    sidecars = [container for container in init_containers if container.get("restartPolicy") == "Always"]
    running = sum(map(read_amount, (*pod["containers"], *sidecars)), Decimal(0))
    return max((running, *map(read_amount, init_containers)))


def _check_container(container: Document, edition: Edition) -> Iterator[str]:
    """Yield each reason for which a tenant's policies would reject a container."""
    yield from _check_security_context(container)
    if any(port.get("hostPort") for port in container.get("ports") or ()):
        yield "has a hostPort"
    request = _get_amount(container, "requests", "memory")
    limit = _get_amount(container, "limits", "memory")
    default = DEFAULT_MEMORY_LIMIT
    if limit and not parse_quantity(limit):
        yield "has a memory limit of 0"
    elif edition < Edition.VERSION_0_6 and request and not limit and parse_quantity(request) > parse_quantity(default):
        yield f"requests {request} of memory and sets no limit, but the default limit is {default}"


def _check_security_context(owner: Document) -> Iterator[str]:
    """Yield each violation of Pod Security `baseline` in the security context of a pod or container."""
    context = owner.get("securityContext") or {}
    if context.get("privileged"):
        yield "is privileged"
    added = (context.get("capabilities") or {}).get("add") or ()
    yield from (f"adds the capability {name}" for name in added if name not in _BASELINE_CAPABILITIES.split())
    sysctls = (sysctl["name"] for sysctl in context.get("sysctls") or ())
    yield from (f"sets the sysctl {name}" for name in sysctls if not _BASELINE_SYSCTLS.fullmatch(name))
    for profile in ("seccompProfile", "appArmorProfile"):
        if (context.get(profile) or {}).get("type") == "Unconfined":
            yield f"has an unconfined {profile}"


def _list_containers(pod: Document) -> list[Document]:
    """Return the containers and init containers of a pod spec."""
    return [*pod["containers"], *(pod.get("initContainers") or ())]


def _get_amount(container: Document, kind: str, resource: str) -> str:
    """Return a container's "requests" or "limits" quantity of a resource, or "" if it is not set."""
    return str(container.get("resources", {}).get(kind, {}).get(resource, ""))
