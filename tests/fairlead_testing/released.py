"""Loads the compatibility fixtures of released versions from tests/released."""

from __future__ import annotations

import base64
import json
import shutil
import sqlite3
import tempfile
from contextlib import closing
from dataclasses import asdict, dataclass
from functools import cache
from pathlib import Path
from typing import Any, TypeVar
from unittest.mock import patch

import grpc_tools
import pytest
import yaml
from google.protobuf import descriptor_pb2, json_format, message_factory
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import Message
from grpc_tools import protoc

from fairlead_controller.model.tenant_usage import DailyUsage
from fairlead_controller.store import migrate
from fairlead_controller.store.encryption import ValueCipher
from fairlead_controller.store.key_sources import KeyKind, KeySource
from fairlead_controller.store.port import Repositories
from fairlead_controller.store.sqlite.engine import DATABASE_FILE, create_write_engine
from fairlead_testing.controller.memory_store import MemoryStore, create_deterministic_random

M = TypeVar("M", bound=Message)
FIXTURES = Path(__file__).parents[1] / "released"
NODES = ("control-plane", "worker")


@dataclass(frozen=True)
class FairleadRelease:
    """The fixtures of one released version."""

    directory: Path

    def __str__(self) -> str:
        return self.directory.name

    def read_text(self, name: str) -> str:
        return (self.directory / name).read_text(encoding="utf-8")

    def read_yaml(self, name: str) -> Any:
        return yaml.safe_load(self.read_text(name))

    @property
    def version(self) -> tuple[int, ...]:
        """The version number. The two builds of 0.1.0 are named after their commits."""
        return tuple(map(int, str(self).split("."))) if "." in str(self) else (0, 1, 0)

    @property
    def lab(self) -> FairleadRelease:
        """The fixtures in `lab/`. They are from another fleet, which has its own database and encryption key."""
        return FairleadRelease(self.directory / "lab")

    def copy_files(self, name: str, target: Path) -> Path:
        """Copy a directory of fixtures to `target`, decode its .base64 files, and return `target`."""
        shutil.copytree(self.directory / name, target)
        for path in list(target.rglob("*.base64")):
            path.with_suffix("").write_bytes(base64.b64decode(path.read_bytes()))
            path.unlink()
        return target

    def write_database(self, data: Path, extra_sql: str = "") -> KeySource:
        """Write the controller's database and encryption key into `data`, apply `extra_sql`, and return the key."""
        with closing(sqlite3.connect(data / DATABASE_FILE)) as database:
            database.execute("PRAGMA synchronous = OFF")
            database.executescript(self.read_text("controller/fairlead.sql") + extra_sql)
        return self.write_key(data)

    def write_key(self, data: Path) -> KeySource:
        """Write the controller's encryption key into `data`, and return the key."""
        key = data / "seal.key"
        shutil.copy(self.directory / "controller/seal.key", key)
        key.chmod(0o600)
        return KeySource(KeyKind.FILE, str(key))

    def read_rows(self, query: str) -> list[Any]:
        """Run a query on the controller's database, without a migration."""
        with closing(sqlite3.connect(":memory:")) as database:
            database.executescript(self.read_text("controller/fairlead.sql"))
            return database.execute(query).fetchall()

    def open_store(self, extra_sql: str = "") -> MemoryStore:
        """Return an in-memory copy of the controller's database, migrated to the current schema."""
        with tempfile.TemporaryDirectory() as directory:
            data = Path(directory)
            self.write_database(data, extra_sql)
            engine = create_write_engine(data / DATABASE_FILE, "OFF")
            with engine.begin() as connection:
                migrate.upgrade_schema(connection)
            engine.dispose()
            key = base64.b64decode(self.read_text("controller/seal.key"))
            with closing(sqlite3.connect(data / DATABASE_FILE)) as database:
                return MemoryStore(ValueCipher(key, create_deterministic_random()), database)

    def read_session(self, node: str, sender: str, message_type: type[M]) -> list[M]:
        """Return the recorded messages of `sender` ("agent" or "controller") as the current code receives them."""
        released_type = _compile_messages(self.directory / "proto")[message_type.DESCRIPTOR.full_name]
        records = map(json.loads, self.read_text(f"{node}/session.jsonl").splitlines())
        messages = (_parse_message(record[sender], released_type) for record in records if sender in record)
        return [message_type.FromString(message.SerializeToString()) for message in messages]

    def understands(self, message: Message) -> bool:
        """Return whether this release knows every field and enum value that `message` sets."""
        released_type = _compile_messages(self.directory / "proto")[message.DESCRIPTOR.full_name]
        received = released_type.FromString(message.SerializeToString())
        return json_format.MessageToDict(received) == json_format.MessageToDict(message)


RELEASES = sorted(
    (FairleadRelease(path.parent) for path in FIXTURES.glob("*/proto")), key=lambda item: (item.version, str(item))
)
each_release = pytest.mark.parametrize("release", RELEASES, ids=str)


def each_release_with(pattern: str) -> pytest.MarkDecorator:
    """Parametrize a test over the releases that have a fixture. Older releases lack some features."""
    releases = [release for release in RELEASES if any(release.directory.glob(pattern))]
    assert releases, f"No release has {pattern}."
    return pytest.mark.parametrize("release", releases, ids=str)


def read_records(repositories: Repositories) -> dict[str, Any]:
    """Return the records that a move to another database must not change, by kind."""
    nodes, clusters, operations = repositories.nodes.all(), repositories.clusters.all(), repositories.operations.all()
    listed = ("nodes", "clusters", "operations", "claims", "tokens", "registries", "users", "waiting", "snapshots")
    return {
        **{name: getattr(repositories, name).all() for name in listed},
        **{name: getattr(repositories, name).get() for name in ("s3_settings", "sso_settings", "agent_upgrades")},
        "assignments": [repositories.assignments.get(node.id) for node in nodes],
        "observations": [repositories.observations.list_for_node(node.id) for node in nodes],
        "moves": [repositories.moves.list_for_operation(operation.id) for operation in operations],
        "cas": [repositories.cas.list_scope(scope) for scope in ("fleet", *(cluster.name for cluster in clusters))],
        "volume_operations": [repositories.volume_operations.all(cluster.name) for cluster in clusters],
        "forgotten_nodes": repositories.nodes.list_forgotten(),
        "proxy": repositories.registries.get_proxy(),
        "kubeconfigs": repositories.kubeconfigs.list_unexpired(0.0),
        "notifications": (repositories.notifications.get_settings(), repositories.notifications.get_state()),
        "dns_failovers": repositories.dns_failovers.all(),
        "deleted_image_tags": repositories.image_records.list_deleted(),
        "tenants": repositories.tenant_usage.list_records(),
        "tenant_usage": read_tenant_usage(repositories),
    }


def read_tenant_usage(repositories: Repositories) -> list[DailyUsage]:
    """Return the daily totals of all tenants, ordered by day and tenant."""
    tenant_ids = [record.id for record in repositories.tenant_usage.list_records()]
    days = repositories.tenant_usage.list_days(range(100_000), tenant_ids)
    return sorted(days, key=lambda usage: (usage.day, usage.tenant_id))


def select_recorded(current: Any, recorded: Any) -> Any:
    """Return a JSON value without the keys that were added since `recorded`, so that the two can be compared."""
    if isinstance(current, dict) and isinstance(recorded, dict):
        return {key: select_recorded(value, recorded[key]) for key, value in current.items() if key in recorded}
    if isinstance(current, list) and isinstance(recorded, list) and len(current) == len(recorded):
        return list(map(select_recorded, current, recorded))
    return current


def has_every_value(record: Any, text: str | bytes) -> bool:
    """Return whether a dataclass has every value of the JSON text from which it was read."""
    recorded = json.loads(text)
    return select_recorded(json.loads(json.dumps(asdict(record))), recorded) == recorded


@cache
def _compile_messages(proto: Path) -> dict[str, Any]:
    """Compile the .proto files below `proto`, and return the message classes by full name."""
    well_known = Path(grpc_tools.__file__).parent / "_proto"
    sources = [str(path) for path in sorted(proto.rglob("*.proto"))]
    with tempfile.NamedTemporaryFile() as file:
        options = [f"-I{proto}", f"-I{well_known}", "--include_imports", f"--descriptor_set_out={file.name}"]
        assert protoc.main(["protoc", *options, *sources]) == 0
        descriptors = descriptor_pb2.FileDescriptorSet.FromString(Path(file.name).read_bytes())
    return message_factory.GetMessages(descriptors.file, DescriptorPool())


def _parse_message(document: dict[str, Any], message_type: type[Message]) -> Message:
    """Parse protobuf's JSON. Protobuf writes standard Base64, but reads it with a decoder for the URL-safe alphabet."""
    with patch.object(json_format.base64, "urlsafe_b64decode", base64.b64decode):
        return json_format.ParseDict(document, message_type())
