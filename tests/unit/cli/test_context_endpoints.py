"""Contexts learn the controller's addresses without losing one that works."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

import pytest

from fairlead.client import contexts
from fairlead.client.contexts import Context
from fairlead.client.endpoints import Announcement, apply_announcement, list_candidates
from fairlead.client.renewed_file import RenewedFile
from fairlead_wire.errors import Invalid

OLD, NEW, STANDBY, TUNNEL = "old.test:7071", "new.test:7071", "standby.test:7071", "localhost:9000"
CONTEXT = Context("prod", OLD, "fleet", "authority", "certificate", "key")
MOVING = Announcement((NEW,), (OLD,))


def test_removed_address_remains_until_the_new_one_has_worked() -> None:
    waiting = apply_announcement(CONTEXT, MOVING, OLD)
    assert (waiting.endpoint, list_candidates(waiting)) == (OLD, (NEW, OLD))
    assert apply_announcement(waiting, Announcement((NEW,)), OLD) == waiting
    moved = apply_announcement(waiting, MOVING, NEW)
    assert (moved.endpoint, list_candidates(moved)) == (NEW, (NEW,))


def test_failover_keeps_the_endpoint_for_older_clients() -> None:
    assert apply_announcement(CONTEXT, Announcement((OLD, STANDBY)), STANDBY).endpoint == OLD


@pytest.mark.parametrize("connected", [TUNNEL, NEW])
def test_endpoint_that_a_user_chose_stays_first(connected: str) -> None:
    context = apply_announcement(replace(CONTEXT, endpoint=TUNNEL), MOVING, connected)
    assert list_candidates(context) == (TUNNEL, NEW)


def test_saving_addresses_keeps_a_certificate_that_another_process_has_renewed(tmp_path: Path) -> None:
    path = contexts.save(CONTEXT, tmp_path)
    file = RenewedFile(contexts.load(path))
    contexts.save(replace(CONTEXT, certificate="renewed"), tmp_path)
    file.store_endpoints(MOVING, NEW)
    assert contexts.load(path) == replace(CONTEXT, certificate="renewed", endpoint=NEW, endpoints=(NEW,))


@pytest.mark.parametrize("value", [NEW, [1], ["no-port"]])
def test_malformed_list_is_reported(tmp_path: Path, value: object) -> None:
    path = contexts.save(CONTEXT, tmp_path)
    path.write_text(json.dumps(json.loads(path.read_text()) | {"endpoints": value}))
    with pytest.raises(Invalid, match="endpoints"):
        contexts.load(path)
