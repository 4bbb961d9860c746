"""The names and rules that the NetworkPolicies of tenants share with those of `fairlead deploy`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

TENANT_POLICY = "tenant"
"""The name of the NetworkPolicy that isolates a tenant's namespace."""
POLICY_PREFIX = "fairlead-network-"
"""The start of the name of each NetworkPolicy that `fairlead deploy` creates."""
SEPARATED_LABEL = "fairlead.dev/separated"
"""A tenant's pod with this label connects to the namespace's other pods only if another policy allows that."""
INTERNAL_LABEL = "fairlead.dev/internal"
"""A tenant's pod with this label connects only to its namespace and to cluster DNS."""
PEER_FIELDS = {"ingress": "from", "egress": "to"}


def is_confined(policy: Mapping[str, Any]) -> bool:
    """Return whether a NetworkPolicy allows traffic only within its own namespace."""
    return all(
        rule.get(field) and all(peer.keys() == {"podSelector"} for peer in rule[field])
        for direction, field in PEER_FIELDS.items()
        for rule in policy["spec"].get(direction) or ()
    )
