"""An interrupted Helm runs again, and a failure of the chart does not."""

from unittest.mock import AsyncMock

import pytest

from fairlead_agent.effects import HostFailure
from fairlead_agent.helm_releases.api import HelmReleaseError
from fairlead_agent.helm_releases.container import HelmResult
from fairlead_agent.helm_releases.helm import ApiAccess, Command, Helm
from fairlead_wire.kubernetes.helm_releases import Chart, HelmRelease, HelmReleaseAction, HelmReleaseRequest

REFUSED = "dial tcp 127.0.0.1:6443: connect: connection refused"
APPLY_FAILED = "failed to create resource: server-side apply failed for object shop/settings /v1, Kind=ConfigMap"
WEBHOOK_FAILED = f'{APPLY_FAILED}: Internal error occurred: failed calling webhook "a.example": failed to call webhook'
PATCH = 'Patch "https://127.0.0.1:6443/api/v1/namespaces/shop/configmaps/settings?fieldManager=helm"'
INTERRUPTIONS = {
    "stopped": f'kubernetes cluster unreachable: Get "https://127.0.0.1:6443/version": {REFUSED}',
    "stopped-later": f"{APPLY_FAILED}: {PATCH}: {REFUSED}",
    "stopping": f"{APPLY_FAILED}: apiserver is shutting down",
    "lost-connection": f"{APPLY_FAILED}: {PATCH}: http2: client connection lost",
    "etcd-election": f"{APPLY_FAILED}: etcdserver: leader changed",
    "deleted-account": f"{APPLY_FAILED}: Unauthorized",
    "deleted-binding": (
        'query: failed to query with labels: secrets is forbidden: User "system:serviceaccount:kube-system:'
        'fairlead-helm-abcde" cannot list resource "secrets" in API group "" in the namespace "shop"'
    ),
}
FAILURES = {
    "timeout": "resource Pod/shop/a not ready. status: InProgress, message: Pod in progress\ncontext deadline exceeded",
    "timeout-in-request": f"{APPLY_FAILED}: {PATCH}: context deadline exceeded",
    "too-large": "create: failed to create: etcdserver: request is too large",
    "webhook": f'{WEBHOOK_FAILED}: Post "https://a.shop.svc:443/": dial tcp 10.96.0.9:443: connect: connection refused',
    "local-webhook": f'{WEBHOOK_FAILED}: Post "https://127.0.0.1:9443/": {REFUSED.replace("6443", "9443")}',
    "denied": f'{APPLY_FAILED}: admission webhook "a.example" denied the request: Unauthorized registry',
    "template": "execution error at (app/templates/secret.yaml:4:8): provide credentials in auth.password",
}


async def run_upgrade(error, warning="upgrade failed"):
    log = f'level=WARN msg="{warning}" name=app\nError: UPGRADE FAILED: {error}\n'
    program = AsyncMock(**{"run.return_value": HelmResult(1, error=log)})
    request = HelmReleaseRequest(HelmRelease("shop", "app"), Chart(), "helm")
    await Helm(program, request, ApiAccess("https://127.0.0.1:6443", b"", {})).execute(
        Command(HelmReleaseAction.UPGRADE)
    )


@pytest.mark.parametrize("error", INTERRUPTIONS.values(), ids=INTERRUPTIONS)
async def test_losing_the_api_server_is_an_interruption(error):
    with pytest.raises(HostFailure):
        await run_upgrade(error)


@pytest.mark.parametrize("error", FAILURES.values(), ids=FAILURES)
async def test_a_failure_of_the_chart_is_reported_even_after_a_warning_about_the_connection(error):
    with pytest.raises(HelmReleaseError) as raised:
        await run_upgrade(error, warning=INTERRUPTIONS["stopped"])
    assert str(raised.value) == error.replace("\n", " ")
