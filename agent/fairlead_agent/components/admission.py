"""Detects an admission webhook or policy that rejects every pod, by creating pods with `dryRun=All`.

A rejection of the test pod alone proves little. It is not reported if it is limited to some namespaces (a quota, Pod
Security, a namespace selector), or if it depends on what the pod contains (a required label, an allowed registry).
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from fairlead_agent.components.admission_rules import (
    Object,
    applies_to_new_namespaces,
    copy_pod,
    make_test_pod,
    mentions_pod_field,
    policy_depends_on_pod,
    selects_some_pods,
)
from fairlead_agent.http_client import HttpClient, extract_error_message
from fairlead_agent.kubernetes.client import KubernetesApi
from fairlead_agent.kubernetes.errors import ApiFailure

NAMESPACES = ("default", "kube-public")
"""The namespaces for test pods, which every cluster has.

The second is used when the first rejects the pod for a reason that is specific to it.
"""
_ADMISSION_API = "/apis/admissionregistration.k8s.io/v1"
_WEBHOOK_RESOURCES = ("mutatingwebhookconfiguration", "validatingwebhookconfiguration")
_USER_PODS = "/api/v1/pods?limit=200&fieldSelector=metadata.namespace!%3Dkube-system"
_MAX_COPIES = 5
_MAX_REASON_LENGTH = 500

# Messages of k8s.io/apiserver/pkg/admission/plugin/webhook and .../plugin/policy.
_WEBHOOK_FAILED = re.compile(r'failed calling webhook "([^"]+)"')
_WEBHOOK_DENIED = re.compile(r'admission webhook "([^"]+)" denied the request(.*)', re.DOTALL)
_POLICY_DENIED = re.compile(r"(?:AdmissionPolicy|policy) '([^']+)'(?: with binding '([^']+)')? denied request: (.*)")
_POLICY_BROKEN = re.compile("compilation error|failed to configure (binding|policy)")


@dataclass(frozen=True)
class _Rejecter:
    """The webhook or policy that rejected a test pod. `resource` is "TYPE/NAME" as kubectl accepts it."""

    resource: str
    rejects_every_pod: bool


class AdmissionCheck:
    """Finds an admission webhook or policy that rejects every pod in the cluster."""

    def __init__(self, client: HttpClient) -> None:
        self._api = KubernetesApi(client)

    async def find_blocker(self) -> str:
        """Return "RESOURCE/NAME: REASON" of an admission webhook or policy that rejects every pod, or "".

        Raises `ApiFailure` if the check is inconclusive.
        """
        for namespace in NAMESPACES:
            reason = await self._try_pod(namespace, make_test_pod())
            if not reason:
                return ""
            rejecter = await self._identify_rejecter(namespace, reason)
            if rejecter is not None and rejecter.rejects_every_pod:
                return f"{rejecter.resource}: {' '.join(reason.split())[:_MAX_REASON_LENGTH]}"
        return ""

    async def _try_pod(self, namespace: str, pod: Object) -> str:
        """Return why the API server rejects the pod, or "" if it admits the pod."""
        try:
            await self._api.create(f"/api/v1/namespaces/{namespace}/pods?dryRun=All", pod)
        except ApiFailure as failure:
            reason = extract_error_message(failure.body)
            is_verdict = any(pattern.search(reason) for pattern in (_WEBHOOK_FAILED, _WEBHOOK_DENIED, _POLICY_DENIED))
            if failure.is_temporary and not is_verdict:
                raise
            return reason or f"HTTP {failure.status}"
        return ""

    async def _identify_rejecter(self, namespace: str, reason: str) -> _Rejecter | None:
        """Return the webhook or policy that is named in a rejection message.

        Return None for built-in admission plugins, which all work per namespace.
        """
        if denied := _WEBHOOK_DENIED.search(reason):
            return await self._judge_denial(namespace, denied[1], denied[2])
        if denied := _POLICY_DENIED.search(reason):
            kind = "validating" if "ValidatingAdmissionPolicy" in reason else "mutating"
            return await self._judge_policy(kind, denied[1], denied[2], denied[3])
        if failed := _WEBHOOK_FAILED.search(reason):
            resource, webhook = await self._find_webhook(failed[1])
            return _Rejecter(resource, applies_to_new_namespaces(webhook))
        return None

    async def _judge_denial(self, namespace: str, name: str, message: str) -> _Rejecter | None:
        """Return the webhook that denied a test pod if it appears to deny every pod, or None otherwise.

        The rules of a webhook are opaque. Its message and its verdicts on existing pods are the only evidence.
        """
        if mentions_pod_field(message):
            return None
        resource, webhook = await self._find_webhook(name)
        if selects_some_pods(webhook) or not applies_to_new_namespaces(webhook):
            return None
        for pod in await self._sample_user_pods():
            # A copy that is rejected for another reason, such as a quota, may well pass the webhook.
            if name not in await self._try_pod(namespace, copy_pod(pod)):
                return None
        return _Rejecter(resource, True)

    async def _judge_policy(self, kind: str, name: str, binding_name: str | None, message: str) -> _Rejecter:
        """Read an admission policy and its binding, and determine whether they reject every pod."""
        policy = (await self._api.read(f"{_ADMISSION_API}/{kind}admissionpolicies/{name}"))["spec"]
        scopes = [policy.get("matchConstraints", {})]
        resource = f"{kind}admissionpolicy/{name}"
        if binding_name:
            binding = await self._api.read(f"{_ADMISSION_API}/{kind}admissionpolicybindings/{binding_name}")
            scopes.append(binding["spec"].get("matchResources", {}))
            resource = f"{kind}admissionpolicybinding/{binding_name}"
        is_selective = any(map(selects_some_pods, (policy, *scopes))) or policy_depends_on_pod(policy, message)
        is_broken = _POLICY_BROKEN.match(message) is not None
        return _Rejecter(resource, all(map(applies_to_new_namespaces, scopes)) and (is_broken or not is_selective))

    async def _find_webhook(self, name: str) -> tuple[str, Object]:
        """Return the "RESOURCE/NAME" of the configuration that defines an admission webhook, and the webhook.

        Names are unique only within one configuration.
        """
        matches = [
            (f"{resource}/{configuration['metadata']['name']}", webhook)
            for resource in _WEBHOOK_RESOURCES
            for configuration in (await self._api.read(f"{_ADMISSION_API}/{resource}s"))["items"]
            for webhook in configuration.get("webhooks", ())
            if webhook["name"] == name
        ]
        if not matches:
            raise ApiFailure(409, f"admission webhook {name} was deleted during the check")
        return max(matches, key=lambda match: _matches_pods(match[1]))

    async def _sample_user_pods(self) -> list[Object]:
        """Return one pod each of the newest workloads, which are the most likely to meet the current rules."""
        page = await self._api.read(_USER_PODS)
        pods = sorted(page["items"], key=lambda pod: pod["metadata"]["creationTimestamp"])
        by_workload: dict[str, Object] = {}
        for pod in reversed(pods):
            by_workload.setdefault(pod["metadata"].get("generateName") or pod["metadata"]["name"], pod)
        return list(by_workload.values())[:_MAX_COPIES]


def _matches_pods(webhook: Object) -> bool:
    """Return whether any rule of a webhook applies to pods."""
    return any({"pods", "*", "*/*"} & set(rule.get("resources", ())) for rule in webhook.get("rules", ()))
