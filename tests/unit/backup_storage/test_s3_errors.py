"""Which S3 errors are waited for, and which count as missing data."""

import pytest
from botocore import exceptions
from urllib3.exceptions import ProtocolError

from fairlead_controller.backups.objects.outages import TemporaryFailure
from fairlead_controller.backups.objects.s3_client import translate_error
from fairlead_wire.errors import Missing, Refused


@pytest.mark.parametrize(
    ("status", "code", "expected"),
    [
        (503, "SlowDown", TemporaryFailure),
        (502, "502", TemporaryFailure),
        (429, "429", TemporaryFailure),
        (400, "RequestTimeout", TemporaryFailure),
        (200, "InternalError", TemporaryFailure),
        (403, "AccessDenied", Refused),
        (403, "RequestTimeTooSkewed", Refused),
        (501, "NotImplemented", Refused),
        (500, "XMinioStorageFull", Refused),
        (404, "NoSuchBucket", Refused),
        (404, "404", Refused),  # a proxy's error page must not mark a backup as damaged
        (404, "NoSuchKey", Missing),
        (416, "InvalidRange", Missing),
    ],
)
def test_response_is_classified(status, code, expected):
    response = {"Error": {"Code": code}, "ResponseMetadata": {"HTTPStatusCode": status}}
    assert type(translate_error(exceptions.ClientError(response, "GetObject"), "Cannot read")) is expected


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (exceptions.EndpointConnectionError(endpoint_url="s3"), TemporaryFailure),
        (exceptions.ReadTimeoutError(endpoint_url="s3"), TemporaryFailure),
        (exceptions.ResponseStreamingError(error="reset"), TemporaryFailure),
        (exceptions.IncompleteReadError(actual_bytes=1, expected_bytes=2), TemporaryFailure),
        (ProtocolError("reset"), TemporaryFailure),
        (ConnectionResetError(), TemporaryFailure),
        (exceptions.SSLError(endpoint_url="s3", error="UNEXPECTED_EOF_WHILE_READING"), TemporaryFailure),
        (exceptions.SSLError(endpoint_url="s3", error="CERTIFICATE_VERIFY_FAILED"), Refused),
        (KeyError("UploadId"), Refused),
    ],
)
def test_connection_error_is_classified(error, expected):
    assert type(translate_error(error, "Cannot read")) is expected
