"""`fairlead cluster tunnel`: forwards a local port to a cluster's API server through the controller and an agent."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import closing
from typing import Annotated

import typer

from fairlead.api.v1 import relays_pb2
from fairlead_cli.connection.client import Client
from fairlead_cli.connection.port_forward import ForwardingRpc, listen_locally, parse_address
from fairlead_cli.framework.options import ClusterName, create_command_app, format_examples, run_with_client
from fairlead_cli.render.console import print_out

app = create_command_app()


@app.command(
    epilog=format_examples(
        "fairlead cluster tunnel",
        "kubectl --kubeconfig main.kubeconfig --server https://127.0.0.1:16443 --tls-server-name kubernetes get nodes",
    )
)
def tunnel(
    context: typer.Context,
    name: ClusterName,
    listen: Annotated[
        str,
        typer.Option(
            "--listen", metavar="ADDRESS:PORT", help="Local address and port to listen on. Port 0 selects a free port."
        ),
    ] = "127.0.0.1:16443",
) -> None:
    """Forward a local port to a cluster's API server.

    Use this command if you can reach the controller but not the API server, for example behind a firewall or NAT. TLS
    is end to end, so the controller cannot read the traffic. Press Ctrl-C to close the tunnel.
    """
    host, port = parse_address(listen)

    async def work(client: Client) -> None:
        await _probe_relay(client, name)  # report an unreachable cluster now, not at the first connection
        server = await listen_locally(
            client,
            ForwardingRpc(client.relays.OpenRelay, relays_pb2.OpenRelayRequest, _build_relay_request(name)),
            host,
            port,
            "--listen 127.0.0.1:0",
        )
        # Since Python 3.12, `async with` and `serve_forever` wait for open connections, which would block Ctrl-C.
        with closing(server):
            bound = server.sockets[0].getsockname()
            print_out(f"Forwarding {bound[0]}:{bound[1]} to the API server of cluster {name}. Press Ctrl-C to stop.")
            await asyncio.Event().wait()

    run_with_client(context, work)


async def _probe_relay(client: Client, name: str) -> None:
    """Open and close a relay to the cluster, to raise any error that prevents it from opening."""
    frames = client.stream(lambda _: client.relays.OpenRelay(_send_target_and_wait(name)), None)
    await anext(frames)
    await frames.aclose()


async def _send_target_and_wait(name: str) -> AsyncIterator[relays_pb2.OpenRelayRequest]:
    """Yield the request that opens a tunnel to a cluster's API server, then keep the request stream open."""
    yield _build_relay_request(name)
    await asyncio.Event().wait()


def _build_relay_request(name: str) -> relays_pb2.OpenRelayRequest:
    """Return the request that opens a relay to the cluster's API server."""
    return relays_pb2.OpenRelayRequest(target=relays_pb2.RelayTarget(cluster=f"clusters/{name}"))
