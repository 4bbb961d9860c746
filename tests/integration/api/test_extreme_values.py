"""The largest values that the API accepts cause no database error and no internal error, on either database."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import grpc
import pytest
from google.protobuf import descriptor_pool
from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message_factory import GetMessageClass

from fairlead_controller.store.opening import DatabaseLocation, open_exclusive
from fairlead_testing.controller.agent_swarm import connect_swarm, enroll_swarm
from fairlead_testing.controller.cluster_client import SPEC, AdminClient
from fairlead_testing.controller.process import ControllerProcess
from fairlead_testing.postgres import url_file  # noqa: F401
from fairlead_wire.protocol.grpc_status import from_rpc_error
from fairlead_wire.reasons import Reason
from fairlead_wire.util.storable_text import MAX_KEY_BYTES

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

CLUSTER, NODE = "clusters/lab", "nodes/node-0000"
REQUESTS: dict[str, dict[str, Any]] = {
    "AuditService.ListAudit": {},
    "ClusterService.ApplyCluster": {"source": {"spec_yaml": SPEC}},
    "ClusterService.GetRevision": {"cluster": CLUSTER},
    "ClusterService.ListRevisions": {"cluster": CLUSTER},
    "EventService.ListEvents": {"cluster": CLUSTER, "node": NODE},
    "KubeconfigService.ListKubeconfigs": {"cluster": CLUSTER},
    "NodeService.GetNode": {"name": NODE},
    "NodeService.LabelNode": {"name": NODE},
    "OperationService.GetOperation": {"name": "operations/1"},
    "OperationService.ListOperations": {"cluster": CLUSTER},
    "PeopleService.InvitePerson": {"name": "people/ben", "role": "viewer"},
    "PeopleService.RevokePerson": {"name": "people/ben"},
    "RegistryService.DeleteRegistry": {"name": "registries/docker.io"},
    "RollbackService.UndoRollout": {"cluster": CLUSTER},
    "SnapshotService.ListSnapshots": {"cluster": CLUSTER},
    "TenantService.GetTenantUsage": {"cluster": CLUSTER},
    "TokenService.CreateToken": {"cluster": CLUSTER},
    "TokenService.RevokeToken": {"name": "tokens/1"},
    "WebService.CreateWebSession": {"role": "viewer"},
    "ClusterService.DeleteCluster": {"name": CLUSTER},
}
"""A plausible request for each method. The test changes one field at a time."""
RANDOM_TEXT = hashlib.shake_128().hexdigest(MAX_KEY_BYTES)
"""Random, because PostgreSQL compresses an index key before it applies the limit."""
INTEGERS = {FieldDescriptor.TYPE_INT32: (-(2**31), 2**31 - 1), FieldDescriptor.TYPE_INT64: (-(2**63), 2**63 - 1)}


def list_extreme_values(field: Any, plausible: Any) -> Iterator[Any]:
    """Yield extreme values for a field. Text keeps the prefix of a resource name, such as "nodes/"."""
    values: tuple[Any, ...] = INTEGERS.get(field.type, ())
    if field.type == FieldDescriptor.TYPE_STRING:
        prefix = plausible[: plausible.find("/") + 1]
        values = (f"{prefix}a\0", prefix + RANDOM_TEXT, (prefix + RANDOM_TEXT)[:MAX_KEY_BYTES])
    return ([value] if field.is_repeated else value for value in values)


async def find_failures(channel: grpc.aio.Channel, name: str, plausible: dict[str, Any]) -> list[str]:
    """Call a method with extreme values, and describe the errors that come from the database or from a bug."""
    method, failures = descriptor_pool.Default().FindMethodByName(f"fairlead.api.v1.{name}"), []
    call = channel.unary_unary(f"/{method.containing_service.full_name}/{method.name}")
    for field in method.input_type.fields:
        for value in list_extreme_values(field, plausible.get(field.name, "")):
            try:
                await call(GetMessageClass(method.input_type)(**plausible | {field.name: value}).SerializeToString())
            except grpc.RpcError as rpc_error:
                error = from_rpc_error(rpc_error)
                if error.reason in ("INTERNAL", Reason.DATABASE_FAILED) or "PostgreSQL" in error.message:
                    failures.append(f"{name} {field.name}={value!r:.30}: {error.message[:200]}")
    return failures


@pytest.mark.parametrize("database", ["sqlite", "postgres"])
async def test_extreme_values_cause_no_database_error(
    request: pytest.FixtureRequest, tmp_path: Path, database: str
) -> None:
    path = request.getfixturevalue("url_file") if database == "postgres" else None
    with closing(await asyncio.to_thread(ControllerProcess, tmp_path, url_file=path)) as controller:
        store = open_exclusive(DatabaseLocation(controller.data))
        members = await enroll_swarm(store, 1)
        await store.close()
        controller.start()
        await asyncio.to_thread(controller.wait_for_log, "serving")
        async with connect_swarm(members), controller.channel() as channel:
            await AdminClient(channel).apply_and_wait()
            failures = [line for name in REQUESTS for line in await find_failures(channel, name, REQUESTS[name])]
    assert failures == []
