"""Formats the tables of `fairlead cluster certs ls`."""

from __future__ import annotations

from google.protobuf.timestamp_pb2 import Timestamp

from fairlead.api.v1 import certificates_pb2
from fairlead_cli.render.tables import Row, format_table
from fairlead_wire.display.formatting import format_duration, format_local_time, get_short_name, to_epoch_seconds

SHORT_ID_LENGTH = 8


def format_certificates(listing: certificates_pb2.ListCertificatesResponse, now: float) -> str:
    """Format a cluster's CAs and keys, the certificates of its nodes, and the other credentials."""
    keys = [
        (key.name, key.role, key.id[:SHORT_ID_LENGTH], key.subject, *_format_expiry(key.expire_time, now, "never"))
        for key in listing.keys
    ]
    certificates = [_build_row(certificate, now) for certificate in listing.certificates]
    credentials = [
        (
            item.kind,
            item.name,
            item.user,
            *_format_expiry(item.expire_time, now, "unknown"),
            item.renewed_by,
            item.state,
        )
        for item in listing.credentials
    ]
    headers = ("CREDENTIAL", "NAME", "USER", "EXPIRES", "REMAINING", "RENEWED BY", "STATE")
    has_unknown = any(not certificate.HasField("expire_time") for certificate in listing.certificates)
    sections = (
        format_table(("CA OR KEY", "ROLE", "ID", "SUBJECT", "EXPIRES", "REMAINING"), keys),
        format_table(("NODE", "CERTIFICATE", "SUBJECT", "ISSUER", "EXPIRES", "REMAINING", "STATE"), certificates),
        "An expiry is unknown until the agent reports it. Older agents do not report it." if has_unknown else "",
        format_table(headers, credentials) if credentials else "",
    )
    return "\n\n".join(filter(None, sections))


def _build_row(certificate: certificates_pb2.NodeCertificate, now: float) -> Row:
    role = certificate.issuer_role or "unknown version"
    return (
        get_short_name(certificate.node),
        certificate.name,
        certificate.subject,
        certificate.issuer if role == "active" else f"{certificate.issuer} ({role})",
        *_format_expiry(certificate.expire_time, now, "unknown"),
        certificate.state if certificate.reachable else f"{certificate.state} (node unreachable)",
    )


def _format_expiry(expire_time: Timestamp, now: float, if_unset: str) -> tuple[str, str]:
    """Return the local date of an expiry, and the time until then."""
    expires_at = to_epoch_seconds(expire_time)
    if not expires_at:
        return if_unset, ""
    return format_local_time(expire_time).split()[0], format_duration(expires_at - now) if expires_at > now else "none"
