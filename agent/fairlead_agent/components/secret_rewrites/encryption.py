"""Writes every Secret again, and checks that etcd stores it with the active encryption key.

The API server stores an unchanged Secret again if it was read with another key than the active one. etcd compares the
stored values with the key's prefix itself, so their size does not affect the agent's memory usage. A page that already
has the prefix is skipped, which lets an interrupted action resume quickly.
"""

from __future__ import annotations

from base64 import b64decode, b64encode
from collections.abc import AsyncIterator

from fairlead_agent.components.secret_rewrites.calls import SECRETS, RetryingCalls
from fairlead_agent.effects import HostFailure
from fairlead_wire.kubernetes.encryption import ENCRYPTED_PREFIX, IDENTITY_KEY_ID, get_value_prefix

PAGE_SIZE = 100
"""etcd loads the values of a page for a comparison, and each can have a megabyte."""


async def rewrite_secrets(calls: RetryingCalls, key_prefix: str, key_id: str) -> None:
    """Store all Secrets with the key `key_id`. `key_prefix` is the API server's etcd prefix. Raises `HostFailure`."""
    root = f"{key_prefix}secrets/".encode()
    is_empty = True
    # Secrets that are created later have the active key, so one that exists now must be found in etcd or be deleted.
    had_secrets = await _has_secrets(calls)
    async for keys in _list_pages(calls, root):
        is_empty = False
        if await _is_stored_with(calls, keys[0], keys[-1], key_id):
            continue
        for key in keys:
            namespace, _, name = key.removeprefix(root).decode().partition("/")
            await calls.patch_secret(namespace, name, {})
            if not await _is_stored_with(calls, key, key, key_id):
                raise HostFailure(
                    f"etcd does not store Secret {namespace}/{name} with key {key_id} after it was written again. "
                    "Check that all API servers are up to date with `fairlead status`"
                )
    if is_empty and had_secrets and await _has_secrets(calls):
        raise HostFailure(
            f"the cluster has Secrets, but its etcd has no keys below {root.decode()}. Remove the flag "
            "etcd-servers-overrides of kube-apiserver from the spec"
        )


async def _has_secrets(calls: RetryingCalls) -> bool:
    return bool((await calls.api.read(f"{SECRETS}?limit=1")).get("items"))


async def _list_pages(calls: RetryingCalls, root: bytes) -> AsyncIterator[list[bytes]]:
    """Yield the keys below `root` in ascending order. Each page is current, so a compaction cannot end the listing."""
    start = root
    has_more = True
    while has_more:
        request = {"key": _encode(start), "range_end": _encode(_get_prefix_end(root)), "limit": PAGE_SIZE}
        page = await calls.call_etcd("range", {**request, "keys_only": True})
        if not (keys := [b64decode(entry["key"]) for entry in page.get("kvs", ())]):
            return
        yield keys
        start = keys[-1] + b"\0"
        has_more = bool(page.get("more"))


async def _is_stored_with(calls: RetryingCalls, first: bytes, last: bytes, key_id: str) -> bool:
    """Return whether all values from the key `first` to the key `last` are stored with an encryption key."""
    if key_id != IDENTITY_KEY_ID:
        prefix = get_value_prefix(key_id)
        return await _compare_values(calls, first, last, {"GREATER": prefix, "LESS": _get_prefix_end(prefix)})
    # Protobuf sorts before the prefix of encrypted values. JSON and CBOR sort after it.
    if await _compare_values(calls, first, last, {"LESS": ENCRYPTED_PREFIX}):
        return True
    return await _compare_values(calls, first, last, {"GREATER": _get_prefix_end(ENCRYPTED_PREFIX)})


async def _compare_values(calls: RetryingCalls, first: bytes, last: bytes, bounds: dict[str, bytes]) -> bool:
    """Return whether all values in a range of keys satisfy the bounds. etcd's own comparison fails for no values."""
    keys = {"key": _encode(first), "range_end": _encode(last + b"\0")}
    compare = [{**keys, "target": "VALUE", "result": name, "value": _encode(value)} for name, value in bounds.items()]
    count = {"request_range": {**keys, "count_only": True}}
    response = await calls.call_etcd("txn", {"compare": compare, "failure": [count]})
    return bool(response.get("succeeded")) or not int(response["responses"][0]["response_range"].get("count", 0))


def _get_prefix_end(prefix: bytes) -> bytes:
    return prefix[:-1] + bytes([prefix[-1] + 1])


def _encode(value: bytes) -> str:
    return b64encode(value).decode()
