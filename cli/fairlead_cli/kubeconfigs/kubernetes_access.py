"""The cluster and access that a user requests, as command options, as a request and as a kubeconfig context name."""

from __future__ import annotations

from dataclasses import dataclass

from fairlead.api.v1.kubeconfigs_pb2 import KubernetesAccess
from fairlead_wire.kubernetes.kubeconfigs import format_access_label


@dataclass(frozen=True)
class AccessRequest:
    """The options of `fairlead kubeconfig` that select an identity. Without options, the identity is an admin."""

    cluster: str
    read_only: bool = False
    groups: tuple[str, ...] = ()
    tenant: str = ""
    user: str = ""

    def to_message(self) -> KubernetesAccess:
        """Return the access for an API request."""
        return KubernetesAccess(read_only=self.read_only, groups=self.groups, tenant=self.tenant, user=self.user)

    def to_arguments(self) -> list[str]:
        """Return the command arguments that request this access."""
        options = [f"--{name}={value}" for name, value in (("tenant", self.tenant), ("user", self.user)) if value]
        options += [f"--group={group}" for group in self.groups]
        return [self.cluster, *(["--read-only"] if self.read_only else []), *options]

    def format_label(self) -> str:
        """Return the part of a kubeconfig context name that distinguishes this access, such as "lab/shop/alice"."""
        return format_access_label(self.cluster, self.to_message())
