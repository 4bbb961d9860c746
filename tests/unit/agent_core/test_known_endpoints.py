"""The order in which an agent tries controller addresses, and the file that stores them."""

from __future__ import annotations

from pathlib import Path

import pytest

from fairlead_agent.identity.endpoint_book import EndpointBook
from fairlead_agent.identity.known_endpoints import KnownEndpoints
from fairlead_agent.identity.store import IdentityStore
from fairlead_wire.protocol.agent_files import Identity
from fairlead_wire.protocol.endpoints import Endpoint

A, B, C = (Endpoint(f"{host}.test:7071", f"{host}.test:7070") for host in "abc")
STANDBY = Endpoint("standby.test:7071", "standby.test:7070", advertised=True)
JOINED = KnownEndpoints((A,)).set_arguments([A.enrollment]).set_connected(A.fleet)


def test_last_working_address_remains_until_a_new_one_has_worked() -> None:
    moved_twice = JOINED.set_list([B]).set_list([C])
    assert moved_twice.candidates == (C, A)
    assert moved_twice.set_connected(C.fleet).candidates == (C,)
    assert JOINED.set_list([]) == JOINED


def test_listed_address_that_worked_last_is_tried_first() -> None:
    assert JOINED.set_list([A, B, C]).set_connected(C.fleet).candidates == (C, A, B)


def test_unchanged_argument_does_not_bring_back_a_removed_address() -> None:
    assert JOINED.set_list([B]).set_connected(B.fleet).set_arguments([A.enrollment]).candidates == (B,)


def test_argument_that_was_never_listed_remains_the_last_resort() -> None:
    assert KnownEndpoints((A,)).set_arguments([C.enrollment]).set_list([B]).candidates == (B, C)


def test_changed_argument_wins_until_an_admin_moves_the_fleet() -> None:
    changed = JOINED.set_arguments([C.enrollment]).set_connected(C.fleet).set_list([A, STANDBY])
    assert (changed.preferred, changed.candidates) == ((C.fleet,), (C, A, STANDBY))
    assert changed.set_list([B]).preferred == (B.fleet,)


def _open_book(directory: Path, fleet_id: str = "one") -> EndpointBook:
    book = EndpointBook(IdentityStore(directory))
    book.open(Identity("node", fleet_id, A.fleet, "", "", ""), [A.enrollment])
    return book


def test_saved_list_is_used_only_for_its_fleet_and_without_malformed_entries(tmp_path: Path) -> None:
    _open_book(tmp_path).record_list([B, Endpoint("unix:/run/x.sock", B.enrollment), Endpoint("c.test", ""), B])
    assert _open_book(tmp_path).stored == _open_book(tmp_path).known.candidates == (B,)
    assert _open_book(tmp_path, "another").known.candidates == (A,)


@pytest.mark.parametrize("content", ["{", "[]", '{"fleet_id": "one"}', '{"fleet_id": "one", "listed": [1]}'])
def test_damaged_file_falls_back_to_the_identity(tmp_path: Path, content: str) -> None:
    IdentityStore(tmp_path).endpoints_path.write_text(content)
    book = _open_book(tmp_path)
    assert (book.known.candidates, book.stored) == ((A,), ())
