"""Creates gRPC channels and server credentials, with all options that clients and servers must agree on."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

import grpc

# A COMPLETE assignment with zone files and objects is well under 1 MiB; a relay frame is 256 KiB.
MAX_MESSAGE_BYTES = 16 * 1024 * 1024
# These options detect an unreachable host within 30 s, because gRPC uses the keepalive timeout as TCP_USER_TIMEOUT. A
# frozen process, whose kernel still acknowledges data, takes 80 s: gRPC waits 60 s for the reply to a ping. A gRPC
# server refuses pings that are more frequent than GRPC_ARG_HTTP2_MIN_RECV_PING_INTERVAL_WITHOUT_DATA_MS, so
# `SERVER_OPTIONS` sets that below the keepalive time. The string key of that option has no "recv".
_COMMON_OPTIONS: tuple[tuple[str, int], ...] = (
    ("grpc.max_receive_message_length", MAX_MESSAGE_BYTES),
    ("grpc.max_send_message_length", MAX_MESSAGE_BYTES),
    ("grpc.keepalive_time_ms", 20_000),
    ("grpc.keepalive_timeout_ms", 10_000),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.max_pings_without_data", 0),
)
# Errors are sent in metadata, which gRPC limits to 8 KiB by default. A plan may fail on a thousand nodes.
MAX_ERROR_BYTES = 1024 * 1024
USER_AGENT = "fairlead/1"
"""The user agent prefix of clients that accept errors of up to `MAX_ERROR_BYTES`."""
REISSUE_METADATA = "fairlead-reissue"
"""The trailing metadata key that requests a client to replace its certificate during a fleet CA rotation."""
WAIT_METADATA = "fairlead-wait-bin"
"""The initial metadata key of a sentence about what a unary call is waiting for."""
CLIENT_OPTIONS: tuple[tuple[str, int | str], ...] = (
    *_COMMON_OPTIONS,
    ("grpc.max_metadata_size", 2 * MAX_ERROR_BYTES),
    ("grpc.absolute_max_metadata_size", 2 * MAX_ERROR_BYTES),
    ("grpc.primary_user_agent", USER_AGENT),
)
# Detects a frozen controller within 30 s. A ping waits behind all data that is queued on its connection, so a short
# timeout breaks healthy uploads on slow links: bulk channels and the server keep the longer one. The controller detects
# a frozen agent by its heartbeats.
_FAST_DETECTION_OPTIONS: tuple[tuple[str, int], ...] = (
    ("grpc.keepalive_time_ms", 11_000),  # just above the minimum interval of released controllers
    ("grpc.http2.ping_timeout_ms", 18_000),
    # Bandwidth probes are pings sent during a download. Without them, a ping is only sent while nothing arrives.
    ("grpc.http2.bdp_probe", 0),
)
SERVER_OPTIONS: tuple[tuple[str, int], ...] = (
    *_COMMON_OPTIONS,
    ("grpc.http2.min_ping_interval_without_data_ms", 10_000),
    # A second controller on the same port must fail, not share it silently.
    ("grpc.so_reuseport", 0),
    ("grpc.max_concurrent_streams", 1_000),
    # A lower grpc.tsi.max_frame_size would save memory, but gRPC 1.85 then corrupts TLS records in large transfers.
)


def build_server_name(fleet_id: str) -> str:
    """Return the server name in the controller's certificate.

    The name is fixed, so a controller that moves to another address needs no new certificate.
    """
    return f"controller.{fleet_id}"


@dataclass(frozen=True)
class Credentials:
    """The TLS credentials of a fleet member: the trusted CAs, its certificate chain and its key, all in PEM."""

    fleet_id: str
    authority: bytes
    chain: bytes = b""
    key: bytes = field(default=b"", repr=False)


def open_channel(
    endpoint: str, credentials: Credentials, by_proxy: bool = False, bulk: bool = False
) -> grpc.aio.Channel:
    """Open a channel to "host:port" that trusts only the fleet's CA and expects the controller's fixed server name.

    `by_proxy` uses the proxy from the environment, if one is set. Agents always connect directly, as the TLS bootstrap
    does. `bulk` tunes the channel for large transfers, at the cost of detecting a frozen controller later.
    """
    tls = grpc.ssl_channel_credentials(credentials.authority, credentials.key or None, credentials.chain or None)
    options = (
        *dict(CLIENT_OPTIONS if bulk else CLIENT_OPTIONS + _FAST_DETECTION_OPTIONS).items(),
        ("grpc.enable_http_proxy", int(by_proxy)),
        ("grpc.ssl_target_name_override", build_server_name(credentials.fleet_id)),
        # Fairlead's backoff decides when to retry, so gRPC's backoff must not be slower.
        ("grpc.initial_reconnect_backoff_ms", 200),
        ("grpc.max_reconnect_backoff_ms", 2_000),
        # Each session needs a new connection. A shared subchannel would hide that the old one has failed.
        ("grpc.use_local_subchannel_pool", 1),
    )
    return grpc.aio.secure_channel(endpoint, tls, options=options)


CredentialsProvider = Callable[[], Credentials]
"""Returns a server's current credentials. gRPC calls it on one of its own threads before each handshake."""


def build_enrollment_server_credentials(get_credentials: CredentialsProvider) -> grpc.ServerCredentials:
    """Return server-only TLS credentials for the enrollment port, whose clients have no certificate yet.

    The certificate chain must end with the CA certificate.
    """
    return _build_server_credentials(get_credentials, mutual=False)


def build_fleet_server_credentials(get_credentials: CredentialsProvider) -> grpc.ServerCredentials:
    """Return mutual TLS credentials that require a client certificate from the fleet's CA."""
    return _build_server_credentials(get_credentials, mutual=True)


def _build_server_credentials(get_credentials: CredentialsProvider, mutual: bool) -> grpc.ServerCredentials:
    """Return gRPC server TLS credentials that are reloaded for each new connection.

    Existing connections are not affected.
    """
    served = get_credentials()

    def reload_if_changed() -> grpc.ServerCertificateConfiguration | None:
        nonlocal served
        latest = get_credentials()
        if latest is served:
            return None  # gRPC keeps the current configuration
        served = latest
        return _build_certificate_config(latest, mutual)

    initial = _build_certificate_config(served, mutual)
    # the stubs do not allow None
    return grpc.dynamic_ssl_server_credentials(initial, reload_if_changed, mutual)  # type: ignore[arg-type]


def _build_certificate_config(credentials: Credentials, mutual: bool) -> grpc.ServerCertificateConfiguration:
    """Return a gRPC server's key and certificate configuration, with the client CA for mutual TLS."""
    return grpc.ssl_server_certificate_configuration(
        [(credentials.key, credentials.chain)], credentials.authority if mutual else None
    )
