"""The actions that write Secrets again, against a fake API server and etcd. The contract tests use real ones."""

from __future__ import annotations

import json
from base64 import b64decode, b64encode, urlsafe_b64encode
from dataclasses import dataclass, field
from typing import Any
from unittest.mock import AsyncMock

import pytest

from fairlead_agent.components.secret_rewrites.calls import RetryingCalls
from fairlead_agent.components.secret_rewrites.encryption import PAGE_SIZE
from fairlead_agent.components.secret_rewrites.rewriter import ClusterSecretRewriter
from fairlead_agent.components.secret_rewrites.tokens import read_signing_key_id
from fairlead_agent.effects import HostFailure
from fairlead_wire.kubernetes.encryption import get_value_prefix
from fairlead_wire.protocol.actions import Action, ActionKind
from fairlead_wire.protocol.assignment import Assignment

ROOT = b"/registry/secrets/default/"
OLD, NEW, PLAIN = get_value_prefix("old") + b"x", get_value_prefix("new") + b"x", b"k8s\0x"


def build_token(key_id: str) -> str:
    return b64encode(urlsafe_b64encode(json.dumps({"kid": key_id}).encode()).rstrip(b"=") + b".claims.sig").decode()


@dataclass
class FakeCluster:
    """An API server and its etcd. A patch stores `written`, and a token is replaced with `new_token`."""

    values: dict[str, bytes] = field(default_factory=dict)
    tokens: dict[str, str] = field(default_factory=dict)
    written: bytes = NEW
    new_token: str = build_token("new")
    errors: list[int] = field(default_factory=list)
    patched: list[str] = field(default_factory=list)
    root: bytes = ROOT
    max_patches: int = 1000

    async def perform(self, kind: ActionKind = ActionKind.REWRITE_SECRETS, key_id: str = "new") -> None:
        action = Action(kind, "1", key_id=key_id)

        async def sleep(seconds: float) -> None:
            self.tokens = {name: token or self.new_token for name, token in self.tokens.items()}

        def get_assignment() -> Assignment:
            return Assignment(actions=(action,) if len(self.patched) < self.max_patches else ())

        await ClusterSecretRewriter(self, self, get_assignment, lambda _: "/registry/", sleep).perform(action)

    async def request(
        self, method: str, target: str, body: Any, content_type: str, accept: str = ""
    ) -> tuple[int, str]:
        if method == "PATCH":
            return self._patch(target.rpartition("/")[2], json.loads(body)), '{"message": "invalid value hunter2"}'
        if method == "GET":
            items = [
                {"metadata": {"namespace": "default", "name": name}, "data": {"token": token}}
                for name, token in (self.tokens or dict.fromkeys(self.values, "")).items()
            ]
            return 200, json.dumps({"metadata": {}, "items": items})
        request = json.loads(body)
        return 200, json.dumps(self._compare(request["compare"]) if "compare" in request else self._list(request))

    def _patch(self, name: str, patch: dict[str, Any]) -> int:
        if status := self.errors.pop(0) if self.errors else 0:
            if status == 404:
                del self.values[name]
            return status
        self.patched.append(name)
        if patch:
            self.tokens[name] = ""
        self.values[name] = self.written
        return 200

    def _select(self, request: dict[str, Any]) -> list[tuple[bytes, bytes]]:
        entries = sorted((self.root + name.encode(), value) for name, value in self.values.items())
        return [entry for entry in entries if b64decode(request["key"]) <= entry[0] < b64decode(request["range_end"])]

    def _list(self, request: dict[str, Any]) -> dict[str, Any]:
        entries = self._select(request)
        kvs = [{"key": b64encode(key).decode()} for key, _ in entries[: request["limit"]]]
        return {"kvs": kvs, "more": len(entries) > len(kvs)}

    def _compare(self, comparisons: list[dict[str, Any]]) -> dict[str, Any]:
        values = [value for _, value in self._select(comparisons[0])]
        is_true = all(
            value > b64decode(item["value"]) if item["result"] == "GREATER" else value < b64decode(item["value"])
            for item in comparisons
            for value in values
        )
        return {"succeeded": bool(values) and is_true, "responses": [{"response_range": {"count": len(values)}}]}


async def test_all_pages_are_rewritten_and_a_finished_page_is_skipped() -> None:
    values = {f"s{index:03}": NEW if index < PAGE_SIZE else OLD for index in range(2 * PAGE_SIZE + 1)}
    cluster = FakeCluster(values)
    await cluster.perform()
    assert set(cluster.values.values()) == {NEW}
    assert len(cluster.patched) == PAGE_SIZE + 1


@pytest.mark.parametrize("written", [PLAIN, b"{}"])
async def test_decryption_accepts_each_storage_format(written: bytes) -> None:
    cluster = FakeCluster({"a": OLD, "b": PLAIN, "c": b"{}"}, written=written)
    await cluster.perform(key_id="identity")
    assert cluster.values["a"] == written


@pytest.mark.parametrize(("written", "key_id"), [(OLD, "new"), (PLAIN, "new"), (NEW, "ne"), (NEW, "identity")])
async def test_secret_that_is_stored_with_another_key_fails(written: bytes, key_id: str) -> None:
    with pytest.raises(HostFailure, match="default/a"):
        await FakeCluster({"a": OLD}, written=written).perform(key_id=key_id)


async def test_transient_errors_are_retried_and_a_deleted_secret_is_skipped() -> None:
    cluster = FakeCluster({"a": OLD, "b": OLD}, errors=[404, 409, 503, 403])
    await cluster.perform()
    assert cluster.values == {"b": NEW}


async def test_rejection_names_the_secret_without_quoting_the_response() -> None:
    with pytest.raises(HostFailure, match="default/a") as caught:
        await FakeCluster({"a": OLD}, errors=[422]).perform()
    assert "hunter2" not in str(caught.value)


async def test_secrets_outside_this_etcd_are_not_reported_as_rewritten() -> None:
    with pytest.raises(HostFailure):
        await FakeCluster({"a": OLD}, root=b"/elsewhere/").perform()


async def test_withdrawn_action_stops() -> None:
    cluster = FakeCluster({"a": OLD, "b": OLD}, max_patches=1)
    with pytest.raises(HostFailure):
        await cluster.perform()
    assert cluster.patched == ["a"]


async def test_only_tokens_of_other_keys_are_renewed() -> None:
    cluster = FakeCluster(tokens={"a": build_token("old"), "b": build_token("new"), "c": "bm8gdG9rZW4="})
    await cluster.perform(ActionKind.RENEW_TOKEN_SECRETS)
    assert cluster.patched == ["a", "c"]
    assert set(map(read_signing_key_id, cluster.tokens.values())) == {"new"}


@pytest.mark.parametrize("new_token", ["", build_token("old")])
async def test_renewal_fails_without_a_token_of_the_new_key(new_token: str) -> None:
    with pytest.raises(HostFailure, match="default/a"):
        await FakeCluster(tokens={"a": build_token("old")}, new_token=new_token).perform(ActionKind.RENEW_TOKEN_SECRETS)


async def test_failing_webhook_is_named_without_advice_to_delete_the_secret():
    client = AsyncMock()
    client.request.return_value = 500, json.dumps({"message": 'failed calling webhook "policy.example.com": hunter2'})
    with pytest.raises(HostFailure) as failure:
        await RetryingCalls(client, client, AsyncMock(), lambda: True).patch_secret("shop", "db", {})
    assert [term in str(failure.value) for term in ("policy.example.com", "delete", "hunter2")] == [True, False, False]
