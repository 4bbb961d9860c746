"""A drill's S3 client sends no request that could change the bucket."""

import socket
from contextlib import closing

import pytest

from fairlead_controller.backups.objects.s3 import PART_BYTES, S3Store
from fairlead_controller.backups.objects.store import write_bytes
from fairlead_controller.model.backups.s3_settings import S3Settings
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason


async def test_changes_are_refused_before_connecting():
    with socket.socket() as closed_port:
        closed_port.bind(("127.0.0.1", 0))
        endpoint = f"http://127.0.0.1:{closed_port.getsockname()[1]}"
        with closing(S3Store(S3Settings("bucket", "id", "secret", endpoint, is_read_only=True), attempts=1)) as s3:
            for change in (write_bytes(s3, "a", b""), write_bytes(s3, "a", bytes(PART_BYTES)), s3.delete("a")):
                with pytest.raises(Refused) as caught:
                    await change
                assert caught.value.reason == Reason.DRILL_READ_ONLY
