"""Every RPC as each tenant role, with requests for the member's tenant, for a neighbor and for nothing.

test_tenant_usage.py does the same for the dashboard's routes, and test_tenant_applications.py for their contents.
"""

import re

import grpc
import pytest
from google.protobuf import descriptor_pool, message_factory
from google.protobuf.descriptor import FieldDescriptor

from fairlead_controller.api.access import RULES
from fairlead_testing.controller.api_server import open_user_channel, run_threaded_server
from fairlead_testing.controller.fleet_server import FleetServer
from fairlead_testing.controller.tenant_world import TenantWorld
from fairlead_testing.images.fake_fleet_images import FakeFleetImages, build_fleet_image
from fairlead_wire.protocol.grpc_status import from_rpc_error
from fairlead_wire.security.identity import TENANT_ROLES, Role, build_csr, generate_key

pytestmark = pytest.mark.slow

METHODS = sorted(method for method, rule in RULES.items() if ".api.v1." in method and rule.roles)
SECRETS = re.compile(rb"shop-bank|ledger|vault|banker|3{12}")
"""The neighbor's name, and its volume, image, member and backup."""
FOREIGN_IMAGE = "lab.fairlead.internal/shop-bank/vault:1"
OWN = {
    "names": "shop/web",
    "claim": "shop/data",
    "claims": "shop/data",
    "tenant": "shop",
    "reference": "lab.fairlead.internal/shop/web:1",
}
FOREIGN = {
    "names": "shop-bank/ledger",
    "claim": "shop-bank/ledger",
    "claims": "shop-bank/ledger",
    "tenant": "shop-bank",
    "reference": FOREIGN_IMAGE,
    "backup_id": "3" * 64,
    "clusters": "lab/shop-bank",
    "role": "tenant-admin",
}
VARIANTS = (
    {},
    {"all_volumes": True},
    OWN,
    FOREIGN,
    {**OWN, "backup_id": "3" * 64},
    {**FOREIGN, "target_claim": "shop/copy"},
)


def build_request(method, values):
    """Build a request with those of the values that it has fields for."""
    descriptor = descriptor_pool.Default().FindMethodByName(method[1:].replace("/", ".")).input_type
    name = "people/banker@shop-bank.lab" if "People" in method and values is FOREIGN else "clusters/lab"
    values = {"name": name, "cluster": "clusters/lab", "csr": build_csr(generate_key()), "after_id": 1, **values}
    fields = (
        field for field in descriptor.fields if field.name in values and field.type != FieldDescriptor.TYPE_MESSAGE
    )
    arguments = {field.name: [values[field.name]] if field.is_repeated else values[field.name] for field in fields}
    return message_factory.GetMessageClass(descriptor)(**arguments).SerializeToString()


async def call_method(channel, method, request):
    """Return the reason of an error or "", and the first response or the error's text."""
    call = channel.unary_stream(method, bytes, bytes)(request, timeout=20)
    try:
        return "", await anext(aiter(call), b"")
    except grpc.RpcError as error:
        assert error.code() not in (grpc.StatusCode.INTERNAL, grpc.StatusCode.DEADLINE_EXCEEDED), method  # noqa: PT017
        failure = from_rpc_error(error)
        return failure.reason, f"{failure} {failure.next_step} {failure.problems}".encode()
    finally:
        call.cancel()


@pytest.fixture
def beside(tmp_path, monkeypatch):
    monkeypatch.setenv("FAIRLEAD_CONFIG", str(tmp_path / "config"))
    monkeypatch.delenv("FAIRLEAD_CONTEXT", raising=False)
    with run_threaded_server(tmp_path / "config", lambda: FleetServer(fake_images=FakeFleetImages())) as controller:
        yield controller


@pytest.fixture
def world(beside, monkeypatch, tmp_path, fairlead):
    async def add_image():
        beside.server.fake_images.open("192.0.2.1:7072")
        beside.server.fake_images.add_images(build_fleet_image(FOREIGN_IMAGE))

    world = TenantWorld(beside, monkeypatch, tmp_path, fairlead)
    beside.do(add_image())
    assert fairlead("user", "invite", "banker", "--tenant", "shop-bank").code == 0
    world.admin("restore shop-bank/ledger -y")
    return world


async def read_neighbor(server):
    """Return what the fleet's admin sees of the neighbor."""
    listings = ("VolumeService/ListVolumes", "ImageService/ListFleetImages", "PeopleService/ListPeople")
    async with open_user_channel(server) as admin:
        methods = [f"/fairlead.api.v1.{name}" for name in listings]
        responses = [await call_method(admin, method, build_request(method, {})) for method in methods]
    return sorted(found for _, response in responses for found in SECRETS.findall(response))


@pytest.mark.parametrize("role", TENANT_ROLES)
def test_member_gets_and_changes_nothing_of_a_neighbor(beside, world, role: Role):
    async def call_every_method():
        before = await read_neighbor(beside.server)
        assert set(before) == {b"shop-bank", b"ledger", b"vault", b"banker", b"3" * 12}
        async with open_user_channel(beside.server, role, "eve@shop.lab", clusters=("lab/shop",), invited=True) as eve:
            for method in METHODS:
                is_allowed = role in RULES[method].roles
                for values in VARIANTS if is_allowed else VARIANTS[:1]:
                    request = build_request(method, values)
                    reason, response = await call_method(eve, method, request)
                    assert is_allowed or reason == "ROLE_TOO_LOW", method
                    if values is FOREIGN and reason == "":
                        request = b""  # Only an error may repeat a foreign name from the request.
                    assert set(SECRETS.findall(response)) <= set(SECRETS.findall(request)), (method, values, response)
        assert await read_neighbor(beside.server) == before

    beside.do(call_every_method())
