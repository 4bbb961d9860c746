"""Ensures that only one Helm process changes a cluster at a time, even if its agent was killed.

An agent holds a Lease while Helm runs, and renews it. Another agent takes the Lease over once it has seen no renewal
for `LEASE_SECONDS` on its own clock. A holder that cannot renew stops Helm before that time.

A killed agent cannot stop its Helm container. Each run of Helm therefore has its own ServiceAccount, and a new holder
first revokes the access of the previous one (fencing). No such account exists between runs.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from http import HTTPStatus
from typing import Any

from fairlead_agent.effects import HostFailure
from fairlead_agent.kubernetes.client import Document, KubernetesApi
from fairlead_agent.kubernetes.errors import ApiFailure
from fairlead_wire.kubernetes.leases import LeaseWatch, get_holder
from fairlead_wire.util.cancellation import run_shielded

NAME, NAMESPACE = "fairlead-helm", "kube-system"
LEASE_SECONDS, RENEW_DEADLINE_SECONDS, RENEW_INTERVAL_SECONDS = 30.0, 20.0, 4.0
REVOCATION_SECONDS = 2.0
"""The time for all API servers to notice a deleted binding, and to complete the requests that it has authorized."""
LEASES = f"/apis/coordination.k8s.io/v1/namespaces/{NAMESPACE}/leases"
ACCOUNTS = f"/api/v1/namespaces/{NAMESPACE}/serviceaccounts"
BINDINGS = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings"
_MIN_TOKEN_SECONDS = 3600
_NAME_LABEL = "app.kubernetes.io/name"
_LABELS = {_NAME_LABEL: NAME}


class HelmLock:
    """One agent's access to the Lease. The methods can raise `HostFailure`."""

    def __init__(self, api: KubernetesApi) -> None:
        self._api = api
        self._watch = LeaseWatch()

    async def find_other_holder(self, node: str) -> str:
        """Return the other node that holds the Lease, or "" if this node can take it."""
        return self._get_active_holder(await self._api.get(f"{LEASES}/{NAME}"), node)

    async def is_abandoned(self, node: str) -> bool:
        """Return whether the Lease, and perhaps Helm's access, remain from an interrupted run. This node is idle."""
        lease = await self._api.get(f"{LEASES}/{NAME}")
        return lease is not None and not self._get_active_holder(lease, node)

    async def run_exclusively(self, node: str, seconds: int, work: Callable[[str], Awaitable[None]]) -> None:
        """Call `work` with a token for Helm that is valid for `seconds`. Do nothing if another node holds the Lease.

        `work` is canceled if the Lease is lost. No Helm container may be running on this node.
        """
        previous = await self._api.get(f"{LEASES}/{NAME}")
        if self._get_active_holder(previous, node) or not await self._acquire(previous, node):
            return
        working = asyncio.create_task(self._run_with_token(seconds, work))
        try:
            await self._renew_until_done(node, working)
        finally:
            working.cancel()
            await run_shielded(self._release(node, working))

    def _get_active_holder(self, lease: Document | None, node: str) -> str:
        holder = self._watch.find_active_holder(lease, asyncio.get_running_loop().time(), LEASE_SECONDS)
        return "" if holder == node else holder

    async def _acquire(self, lease: Document | None, node: str) -> bool:
        try:
            if lease is None:
                await self._api.create(LEASES, {"metadata": {"name": NAME}, "spec": {"holderIdentity": node}})
            else:
                await self._write_holder(lease, node)
        except ApiFailure as failure:
            if failure.status not in (HTTPStatus.CONFLICT, HTTPStatus.NOT_FOUND):
                raise
            return False
        return True

    async def _write_holder(self, lease: Document, node: str) -> None:
        """Take or renew the Lease. The annotation changes its resource version, which other agents watch."""
        version = lease["metadata"]["resourceVersion"]
        metadata = {"resourceVersion": version, "annotations": {"fairlead.dev/renews": version}}
        await self._api.patch(f"{LEASES}/{NAME}", {"metadata": metadata, "spec": {"holderIdentity": node}})

    async def _renew_until_done(self, node: str, working: asyncio.Task[None]) -> None:
        loop = asyncio.get_running_loop()
        try:
            async with asyncio.timeout(RENEW_DEADLINE_SECONDS) as deadline:
                while not (await asyncio.wait([working], timeout=RENEW_INTERVAL_SECONDS))[0]:
                    started_at = loop.time()
                    with suppress(ApiFailure):
                        await self._write_holder(await self._read_own_lease(node), node)
                        deadline.reschedule(started_at + RENEW_DEADLINE_SECONDS)
        except TimeoutError:
            raise HostFailure("Helm was stopped, because the API server on this node stopped responding") from None
        working.result()

    async def _read_own_lease(self, node: str) -> Document:
        lease = await self._api.get(f"{LEASES}/{NAME}")
        if lease is None or get_holder(lease) != node:
            raise HostFailure("Helm was stopped, because another node has taken over")
        return lease

    async def _run_with_token(self, seconds: int, work: Callable[[str], Awaitable[None]]) -> None:
        if await self._revoke_access():
            await asyncio.sleep(REVOCATION_SECONDS)
        account = await self._api.create(ACCOUNTS, {"metadata": {"generateName": f"{NAME}-", "labels": _LABELS}})
        name = account["metadata"]["name"]
        await self._api.create(BINDINGS, _build_binding(name))
        request = {"spec": {"expirationSeconds": max(seconds, _MIN_TOKEN_SECONDS)}}
        await work((await self._api.create(f"{ACCOUNTS}/{name}/token", request))["status"]["token"])

    async def _revoke_access(self) -> bool:
        """Delete Helm's binding and ServiceAccounts, and return whether the binding existed."""
        was_bound = await self._api.delete(f"{BINDINGS}/{NAME}")
        async for account in self._api.list_items(ACCOUNTS, labelSelector=f"{_NAME_LABEL}={NAME}"):
            await self._api.delete(f"{ACCOUNTS}/{account['metadata']['name']}")
        return was_bound

    async def _release(self, node: str, working: asyncio.Task[None]) -> None:
        """Wait until Helm has stopped, and release the Lease if this node still holds it. Otherwise, it expires."""
        await asyncio.gather(working, return_exceptions=True)
        with suppress(HostFailure):
            lease = await self._read_own_lease(node)
            await self._revoke_access()
            preconditions = {"resourceVersion": lease["metadata"]["resourceVersion"]}
            await self._api.delete(f"{LEASES}/{NAME}", preconditions=preconditions)


def _build_binding(account: str) -> dict[str, Any]:
    return {
        "metadata": {"name": NAME},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"kind": "ServiceAccount", "namespace": NAMESPACE, "name": account}],
    }
