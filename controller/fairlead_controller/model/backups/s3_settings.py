"""The fleet's S3-compatible storage for snapshots and controller backups."""

from __future__ import annotations

from dataclasses import dataclass, field


@dataclass(frozen=True)
class S3Settings:
    """The location and credentials of a bucket. An empty `endpoint` selects Amazon S3."""

    bucket: str
    access_key_id: str
    secret_access_key: str = field(repr=False)
    endpoint: str = ""
    region: str = ""
    prefix: str = ""
    ca_bundle: str = ""
    include_images: bool = False
    addressing_style: str = ""
    use_proxy: bool = False
    session_token: str = field(default="", repr=False)
    is_read_only: bool = field(default=False, repr=False)
    """Whether the client refuses every request that could change the bucket, as in a recovery drill."""
