"""The default audit policy of the API server. A request is logged at the level of the first rule that matches it.

Only RBAC changes are logged with their body. Other objects, such as pods and custom resources, can contain passwords.
"""

from __future__ import annotations

from typing import Any

from fairlead_controller.plan.desired import certificates

_READ_VERBS = ["get", "list", "watch"]
_SYSTEM_USERS = [
    "system:apiserver",
    "system:kube-controller-manager",
    "system:kube-proxy",
    "system:kube-scheduler",
    certificates.COREDNS_USER,
    certificates.FLANNEL_USER,
    certificates.POLICIES_USER,
]
_SYSTEM_GROUPS = ["system:nodes", "system:serviceaccounts:kube-system"]
_LEASES = [{"group": "coordination.k8s.io", "resources": ["leases"]}]
_EVENTS = [{"group": group, "resources": ["events"]} for group in ("", "events.k8s.io")]
_CREDENTIALS = [
    {"group": "", "resources": ["secrets", "configmaps", "serviceaccounts/token"]},
    {"group": "authentication.k8s.io", "resources": ["tokenreviews"]},
]


def _omit_for_components(**conditions: Any) -> list[dict[str, Any]]:
    """Return the rules that omit matching requests of the cluster's own components. One rule cannot match both."""
    return [
        {"level": "None", "users": _SYSTEM_USERS, **conditions},
        {"level": "None", "userGroups": _SYSTEM_GROUPS, **conditions},
    ]


AUDIT_POLICY: dict[str, Any] = {
    "apiVersion": "audit.k8s.io/v1",
    "kind": "Policy",
    "omitStages": ["RequestReceived"],
    "omitManagedFields": True,
    "rules": [
        {"level": "Metadata", "resources": _CREDENTIALS},
        {"level": "None", "nonResourceURLs": ["/healthz*", "/livez*", "/readyz*"]},
        {
            "level": "None",
            "userGroups": ["system:authenticated"],
            "nonResourceURLs": ["/api*", "/openapi*", "/version*"],
        },
        *_omit_for_components(verbs=_READ_VERBS),
        *_omit_for_components(verbs=["create", "update", "patch"], resources=[*_LEASES, *_EVENTS]),
        {"level": "None", "userGroups": ["system:serviceaccounts"], "verbs": ["get", "update"], "resources": _LEASES},
        {
            "level": "Request",
            "verbs": ["create", "update", "patch"],
            "resources": [{"group": "rbac.authorization.k8s.io"}],
        },
        {"level": "Metadata"},
    ],
}
