"""Forwards connections from a local port through the controller's API.

Each local connection has its own gRPC call, so one failure leaves the listener and the other connections open. The end
of the local input only half-closes the call, because the response may still follow. The end of the remote stream closes
the connection.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import grpc

from fairlead_cli.connection.client import Client
from fairlead_cli.render.console import print_err
from fairlead_wire.errors import FairleadError, Invalid

FRAME_BYTES = 256 * 1024


def _report_connection_error(error: FairleadError) -> None:
    """Print why a forwarded connection ended to standard error."""
    print_err(f"A forwarded connection failed: {error}")


@dataclass(frozen=True)
class ForwardingRpc:
    """A bidirectional streaming RPC that carries a forwarded connection in the `data` field of its frames.

    `frame` builds a request frame. `first_frame`, if set, is sent before any data. `on_error` is called when a
    connection fails.
    """

    method: Callable[[], Any]
    frame: Callable[..., Any]
    first_frame: Any = None
    on_error: Callable[[FairleadError], None] = _report_connection_error


def parse_address(text: str) -> tuple[str, int]:
    """Parse "HOST:PORT", ":PORT" or "[IPV6]:PORT" into a host and a port.

    Raises Invalid for any other text.
    """
    host, colon, port = text.rpartition(":")
    if not colon or not port.isdigit() or int(port) > 65_535:
        raise Invalid(f"Invalid address {text!r}: expected ADDRESS:PORT.", "Use an address such as 127.0.0.1:16443.")
    return host.strip("[]") or "127.0.0.1", int(port)


async def listen_locally(client: Client, rpc: ForwardingRpc, host: str, port: int, port_option: str) -> asyncio.Server:
    """Start a local TCP server that forwards each connection through `rpc`.

    Raises Invalid if the port is in use. The error suggests the option named by `port_option`.
    """

    async def handle_connection(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            await _forward_connection(client, rpc, reader, writer)
        except FairleadError as error:
            rpc.on_error(error)
        except (ConnectionError, TimeoutError):
            pass  # the local peer disconnected
        except asyncio.CancelledError:
            pass  # Ctrl-C: asyncio's streams would print a traceback for a canceled handler
        finally:
            writer.close()

    try:
        return await asyncio.start_server(handle_connection, host, port)
    except OSError as error:
        raise Invalid(
            f"Cannot listen on {host}:{port}: {error.strerror}.", f"Choose another port with {port_option}."
        ) from None


async def _forward_connection(
    client: Client, rpc: ForwardingRpc, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    """Copy data in both directions until the remote end closes its stream."""
    call = rpc.method()
    upload = asyncio.create_task(_send_local_data(rpc, reader, call))
    try:
        async for response in call:
            writer.write(response.data)
            await writer.drain()
    except grpc.RpcError as error:
        raise client.failure(error) from None
    finally:
        call.cancel()
        upload.cancel()
        await asyncio.gather(upload, return_exceptions=True)


async def _send_local_data(rpc: ForwardingRpc, reader: asyncio.StreamReader, call: Any) -> None:
    """Send all data from a local TCP connection to the port forwarding RPC, then half-close the RPC."""
    if rpc.first_frame is not None:
        await call.write(rpc.first_frame)
    with suppress(ConnectionError):
        while data := await reader.read(FRAME_BYTES):
            await call.write(rpc.frame(data=data))
    await call.done_writing()
