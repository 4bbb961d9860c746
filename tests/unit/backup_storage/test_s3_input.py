"""S3 settings and credentials files are accepted as users write them, and errors never repeat a secret."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fairlead_controller.backups.s3_options import S3Options, parse_s3_options
from fairlead_controller.model.backups.s3_settings import S3Settings
from fairlead_wire.errors import Invalid
from fairlead_wire.security.s3_credentials import S3Credentials, parse_credentials

SECRET = "0012/se+cret%#="
CREDENTIALS = S3Credentials("007", SECRET)
KEYS = f"aws_access_key_id = 007\naws_secret_access_key = {SECRET}\n"
FILE = f"[default]\n{KEYS}"
OTHER = "[other]\naws_access_key_id = A\naws_secret_access_key = B\n"
OPTIONS = S3Options("s3://bucket", CREDENTIALS)


@pytest.mark.parametrize(
    "content",
    [
        FILE.encode(),
        FILE.replace("\n", "\r\n").encode("utf-8-sig"),
        FILE.encode("utf-16"),
        f"# Schl\xfcssel\n{FILE}".encode("latin-1"),
        FILE.replace("\naws_secret", "  # production\n\taws_secret").encode(),
        KEYS.encode(),
        f"[profile backups]\nregion = eu\n{KEYS}".encode(),
        f"{OTHER}\n{FILE}".encode(),
        f"export AWS_ACCESS_KEY_ID=007\nexport AWS_SECRET_ACCESS_KEY='{SECRET}'".encode(),
    ],
)
def test_credentials_file_is_read(content: bytes) -> None:
    assert parse_credentials(content, "file") == CREDENTIALS


def test_profile_is_selected_by_name() -> None:
    assert parse_credentials(f"{FILE}{OTHER}".encode(), "file", "other") == S3Credentials("A", "B")


@pytest.mark.parametrize(
    ("text", "term"),
    [
        ("", "aws_access_key_id"),
        (f"Access key ID,Secret access key\n007,{SECRET}", "Line 1"),
        (f"[default]\naws_secret_access_key = {SECRET}", "aws_access_key_id"),
        (f"[one]\n{KEYS}{OTHER}", "one, other"),
        (f"{FILE}{KEYS}", "Line 4"),
        (f"{KEYS}{FILE}", "default"),
    ],
)
def test_unusable_credentials_file_is_explained(text: str, term: str) -> None:
    with pytest.raises(Invalid, match=term) as caught:
        parse_credentials(text.encode(), "file")
    assert "cret%" not in str(caught.value)


def test_settings_are_normalized() -> None:
    options = replace(OPTIONS, url=" S3://bucket//a b/0012/ ", endpoint="s3.example.com:9000/", region="eu-1 ")
    expected = S3Settings("bucket", "007", SECRET, "https://s3.example.com:9000", "eu-1", "a b/0012")
    assert parse_s3_options(options) == expected


@pytest.mark.parametrize(
    ("changes", "field"),
    [
        ({"url": "bucket"}, "url"),
        ({"url": "https://s3.example.com/bucket"}, "url"),
        ({"url": "s3://"}, "url"),
        ({"url": "s3://id:hunter2@bucket"}, "url"),
        ({"url": "s3://bucket/a/../b"}, "url"),
        ({"endpoint": "https://id:hunter2@s3.example.com"}, "endpoint"),
        ({"endpoint": "ftp://s3.example.com"}, "endpoint"),
        ({"endpoint": "s3.example.com:port"}, "endpoint"),
        ({"addressing_style": "dns"}, "addressing_style"),
        ({"addressing_style": "virtual", "endpoint": "192.0.2.1"}, "addressing_style"),
        ({"credentials": S3Credentials("007", SECRET, "a\nhunter2")}, "session_token"),
        ({"region": "EU (Frankfurt)"}, "region"),
        ({"credentials": S3Credentials("", SECRET)}, "access_key_id"),
        ({"credentials": S3Credentials("007", "id\nhunter2")}, "secret_access_key"),
    ],
)
def test_invalid_setting_is_named(changes: dict, field: str) -> None:
    with pytest.raises(Invalid) as caught:
        parse_s3_options(replace(OPTIONS, **changes))
    assert [problem.where for problem in caught.value.problems] == [field]
    assert "hunter2" not in str(caught.value)
