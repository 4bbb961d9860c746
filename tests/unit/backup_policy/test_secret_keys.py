"""Finding the keys of a snapshot's Secrets, and how long a cluster trusts them after a restore."""

from __future__ import annotations

from dataclasses import replace

from fairlead_controller.backups.secret_keys import KeyIdScanner, SnapshotKeys
from fairlead_controller.model.security.keys import IDENTITY, KeyRing, KeyStep, KeyVersion
from fairlead_wire.kubernetes.encryption import get_value_prefix

ONE, TWO, THREE = (KeyVersion(digit * 16, digit.encode() * 16, digit.encode() * 32) for digit in "123")


def test_scan_finds_a_key_id_at_every_chunk_boundary() -> None:
    content = b"x" * 70 + get_value_prefix(ONE.id) + get_value_prefix("key1") + b"x"
    for size in range(1, len(content)):
        scanner = KeyIdScanner()
        for start in range(0, len(content), size):
            scanner.feed(content[start : start + size])
        assert scanner.key_ids == (ONE.id, IDENTITY.id)


def test_restored_key_is_trusted_until_a_rotation_completes() -> None:
    ring = replace(SnapshotKeys((ONE, TWO)).add_to_ring(KeyRing(TWO)), next=THREE).apply_step(KeyStep.ACTIVATE)
    assert ring.trusted == (THREE, TWO, ONE)
    assert ring.apply_step(KeyStep.DROP).trusted == (THREE,)


def test_undo_keeps_the_keys_of_a_snapshot_that_was_restored_during_the_rotation() -> None:
    ring = SnapshotKeys((IDENTITY,)).add_to_ring(KeyRing(ONE, next=IDENTITY))
    assert ring.trusted == ring.apply_step(KeyStep.DROP).trusted == (ONE, IDENTITY)
