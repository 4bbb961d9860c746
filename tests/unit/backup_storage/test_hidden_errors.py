"""An error in the controller's backup code is reported, and is never taken for a harmless result."""

import errno
import socket
from unittest.mock import AsyncMock, Mock

import pytest

from fairlead_controller.fleet_state.copy_holders import is_own_address
from fairlead_controller.process.s3_backups import S3Backups
from fairlead_controller.store.errors import StorageFault


def test_failed_route_lookup_does_not_make_the_own_node_a_holder(monkeypatch):
    is_own_address.cache_clear()
    with monkeypatch.context() as patch:
        patch.setattr(socket, "socket", Mock(side_effect=OSError(errno.EMFILE, "Too many open files")))
        with pytest.raises(OSError, match="open files"):
            is_own_address("127.0.0.1")
    assert is_own_address("127.0.0.1")


def test_server_without_ipv6_has_no_ipv6_address(monkeypatch):
    monkeypatch.setattr(socket, "socket", Mock(side_effect=OSError(errno.EAFNOSUPPORT, "Not supported")))
    assert not is_own_address.__wrapped__("::1")


async def test_error_before_the_upload_to_s3_reaches_the_supervisor(tmp_path):
    storages = Mock(get_bucket=AsyncMock(side_effect=StorageFault("The database is locked.")))
    backups = S3Backups(Mock(), storages, Mock(), tmp_path, Mock(), Mock())
    with pytest.raises(StorageFault):
        await backups.back_up_if_due()
