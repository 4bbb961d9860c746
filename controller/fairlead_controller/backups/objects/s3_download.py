"""Reads an S3 object, and continues at the same position after a broken connection."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any

from fairlead_controller.backups.objects.store import CHUNK_BYTES
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason

if TYPE_CHECKING:
    from types_boto3_s3.client import S3Client


class Download:
    """An object, or the part that an HTTP Range selects. Each method blocks, and can be repeated after an error."""

    def __init__(self, bucket: str, key: str, byte_range: str) -> None:
        self._options: dict[str, Any] = {"Bucket": bucket, "Key": key}
        if byte_range:
            self._options["Range"] = byte_range
        self._body: Any = None
        self._etag = ""
        self._position = 0
        self._end = 0

    def start(self, client: S3Client) -> int:
        """Send the request, and return the length of the content."""
        response = client.get_object(**self._options)
        self._body = response["Body"]
        self._etag = response.get("ETag", "")
        if match := re.match(r"bytes (\d+)-", response.get("ContentRange", "")):
            self._position = int(match[1])
        self._end = self._position + response["ContentLength"]
        return response["ContentLength"]

    def read_chunk(self, client: S3Client) -> bytes:
        """Return the next chunk, or empty bytes at the end."""
        if self._position >= self._end:
            return b""
        try:
            if self._body is None:
                self._resume(client)
            chunk: bytes = self._body.read(CHUNK_BYTES)
        except Exception:
            self.close()
            raise
        self._position += len(chunk)
        return chunk

    def close(self) -> None:
        """Release the connection."""
        if (body := self._body) is not None:
            self._body = None
            body.close()

    def _resume(self, client: S3Client) -> None:
        self._options["Range"] = f"bytes={self._position}-{self._end - 1}"
        response = client.get_object(**self._options)
        self._body = response["Body"]
        if response.get("ETag", "") != self._etag or response["ContentLength"] != self._end - self._position:
            raise Refused(
                f"The object {self._options['Key']} changed during its download.",
                "Try again.",
                reason=Reason.STORAGE_FAILED,
            )
