"""Decides which Kubernetes user name and groups a caller gets in a client certificate. No I/O."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from fairlead.api.v1.kubeconfigs_pb2 import KubernetesAccess
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.user import validate_user_name
from fairlead_controller.pki.signing import MAX_NAME_LENGTH
from fairlead_controller.plan.desired import certificates
from fairlead_wire.errors import Denied, Invalid, Missing, Problem, Refused
from fairlead_wire.reasons import Reason
from fairlead_wire.security.identity import Principal, Role

MAX_GROUPS = 16
RESERVED_GROUP_PREFIXES = ("system:", "fairlead:")


@dataclass(frozen=True)
class KubernetesIdentity:
    """The holder (`user`) of a client certificate, and the user name (`subject`) and groups that Kubernetes sees."""

    user: str
    subject: str
    groups: tuple[str, ...] = ()

    @property
    def is_admin(self) -> bool:
        """Whether the identity has full access to the cluster."""
        return certificates.CLUSTER_ADMINS in self.groups


def choose_identity(access: KubernetesAccess, cluster: Cluster, caller: Principal) -> KubernetesIdentity:
    """Return the identity that grants the requested access. The caller's role must apply to the cluster.

    Raises `Invalid`, `Denied`, `Missing` for an unknown tenant or tenant admin, or `Refused` if the cluster does not
    have the RBAC objects for read-only access.
    """
    _validate_access(access)
    if caller.tenant:
        return _choose_member_identity(access, cluster, caller, caller.tenant.name)
    _authorize_access(access, cluster, caller)
    user = access.user or caller.name
    if access.tenant:
        _require_tenant_admin(cluster, access.tenant, user)
        return KubernetesIdentity(user, certificates.get_tenant_user_name(access.tenant, user))
    if not (access.read_only or access.groups):
        subject, group = certificates.get_admin_subject(user)
        return KubernetesIdentity(user, subject, (group,))
    if user != caller.name:
        validate_user_name(user)
    if access.read_only and cluster.edition < Edition.ACCESS_AND_ROTATION:
        raise Refused(
            f"Cluster {cluster.name} does not have the RBAC role for read-only access, because an older Fairlead "
            "version applied its spec.",
            "As an admin, run `fairlead apply -f cluster.yaml` with the current spec, then try again.",
            reason=Reason.APPLY_REQUIRED,
        )
    groups = (certificates.READERS,) if access.read_only else tuple(sorted(set(access.groups)))
    return KubernetesIdentity(user, certificates.get_limited_user_name(user), groups)


def _choose_member_identity(
    access: KubernetesAccess, cluster: Cluster, caller: Principal, tenant: str
) -> KubernetesIdentity:
    """Return the identity of a tenant's member. No admin binds roles to its name, so only its group grants access."""
    if access.groups or access.tenant not in ("", tenant) or access.user not in ("", caller.name):
        raise Denied(
            f"Permission denied: {caller.name} can get only their own access to tenant {tenant}.",
            "Run `fairlead kubeconfig --merge`.",
            reason=Reason.ROLE_TOO_LOW,
        )
    if cluster.edition < Edition.TENANT_MEMBERS:
        raise Refused(
            f"Cluster {cluster.name} has no roles for members, because an older Fairlead version applied its spec.",
            "Ask a fleet admin to run `fairlead apply -f cluster.yaml` with the current spec, then try again.",
            reason=Reason.APPLY_REQUIRED,
        )
    group = certificates.get_tenant_group_name(tenant, access.read_only or caller.role is Role.TENANT_READ_ONLY)
    return KubernetesIdentity(caller.name, f"fairlead:member:{caller.name}"[:MAX_NAME_LENGTH], (group,))


def _validate_access(access: KubernetesAccess) -> None:
    limits = sum(map(bool, (access.read_only, access.groups, access.tenant)))
    if limits > 1:
        raise Invalid("Cannot combine --read-only, --group and --tenant.", "Specify only one of these options.")
    if access.user and not limits:
        raise Invalid(
            "Cannot issue an admin kubeconfig in the name of another user.",
            "Use --user together with --tenant, --read-only or --group.",
        )
    if problems := [*_validate_groups(access.groups)]:
        raise Invalid("Cannot issue a kubeconfig for these groups.", "Fix the --group options and try again.", problems)


def _validate_groups(groups: Sequence[str]) -> Iterator[Problem]:
    if len(groups) > MAX_GROUPS:
        yield Problem("groups", f"must have at most {MAX_GROUPS} entries")
    for group in groups[:MAX_GROUPS]:
        if not 0 < len(group.encode()) <= MAX_NAME_LENGTH:
            yield Problem("groups", f"a name must have 1 to {MAX_NAME_LENGTH} bytes")
        elif not group.isprintable() or group != group.strip():
            yield Problem("groups", f"{group!r} has an unprintable character, or starts or ends with a space")
        elif group.lower().startswith(RESERVED_GROUP_PREFIXES):
            yield Problem("groups", f"{group!r} has the reserved prefix {group.partition(':')[0]}:")


def _authorize_access(access: KubernetesAccess, cluster: Cluster, caller: Principal) -> None:
    """Raise `Denied` unless the caller's role allows the access.

    Read-only access includes pod logs. Operators can already read those through Docker, but viewers cannot.
    """
    if caller.role is Role.ADMIN:
        return
    tenants = [name for name, tenant in cluster.spec.spec.tenants.items() if caller.name in tenant.admins]
    can_read = caller.role is Role.OPERATOR
    is_own = access.user in ("", caller.name)
    if is_own and (access.tenant in tenants or (access.read_only and can_read)):
        return
    options = [*(f"--tenant {name}" for name in tenants), *(["--read-only"] if can_read else [])]
    commands = " or ".join(f"`fairlead kubeconfig {cluster.name} {option} --merge`" for option in options)
    raise Denied(
        f"Permission denied: {caller.name} has the {caller.role} role, which cannot get {_describe_access(access)} "
        f"in cluster {cluster.name}{'' if is_own else ' for another user'}.",
        f"Run {commands}." if commands else "Ask an admin for the operator role, or to add you to a tenant's admins.",
        reason=Reason.ROLE_TOO_LOW,
    )


def _describe_access(access: KubernetesAccess) -> str:
    if access.tenant:
        return "access to this tenant"
    if access.groups:
        return "access as a Kubernetes group"
    return "read-only access" if access.read_only else "admin access"


def _require_tenant_admin(cluster: Cluster, tenant: str, user: str) -> None:
    tenants = cluster.spec.spec.tenants
    if tenant not in tenants:
        message = f"Tenant {tenant} not found in cluster {cluster.name} (tenants: {', '.join(tenants) or 'none'})."
        raise Missing(message, "Add the tenant to spec.tenants and apply the spec.")
    if user not in tenants[tenant].admins:
        raise Missing(
            f"{user} is not an admin of tenant {tenant}.",
            f"Select a tenant admin with --user, or add the user to spec.tenants.{tenant}.admins and apply the spec.",
        )
