"""api-proxy: a local HAProxy load balancer for the API servers and etcd.

On every node, 127.0.0.1:7443 forwards to the ready API servers. On control plane nodes, 127.0.0.1:2378 forwards to
etcd.

Without the proxy, an API server spreads its writes over all etcd members. An unresponsive member then stalls its share
for ten seconds, even on healthy servers.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache

from fairlead_controller.model.edition import Edition
from fairlead_controller.model.node import NO_ETCD_MEMBER
from fairlead_controller.plan import paths, ports
from fairlead_controller.plan.catalog import API_PROXY
from fairlead_controller.plan.desired import certificates
from fairlead_controller.plan.desired.components.component_spec import (
    ComponentSpec,
    build_ca_files,
    mount_read_only,
    replace_on_change,
    reread_on_change,
)
from fairlead_controller.plan.desired.context import ControlPlaneNode, NodeContext
from fairlead_controller.plan.desired.key_rotation import compute_stamp
from fairlead_wire.protocol.assignment import FileSpec
from fairlead_wire.protocol.task import Input, OnChange, Probe, ProbeKind, TaskSpec

CONFIG_PATH = f"{paths.get_config_dir(API_PROXY)}/haproxy.cfg"
START_TIMEOUT_SECONDS = 30

# `maxconn`: by default HAProxy sizes its tables from the open file limit, which Docker may set to a billion.
#
# Timeouts: a watch or `kubectl exec` can be idle for hours, so keepalives detect failed peers instead.
_TEMPLATE = """\
global
    log stdout format raw local0 notice
    maxconn 4000
    hard-stop-after 30m

defaults
    mode tcp
    log global
    timeout connect 2s
    timeout client 24h
    timeout server 24h
    timeout check 3s
    option clitcpka
    option srvtcpka
    option redispatch
    retries 3

frontend local
    bind {host}:{port}
"""
# A failed server does not close its connections. These settings reset them so that clients reconnect, and send new
# connections elsewhere after 1 s. The first edition uses `on-marked-down shutdown-sessions` instead, which leaves
# connections that are still being established hanging permanently. If the server accepted a request before it failed,
# no data is unacknowledged, and only a keepalive detects the failure, in 2 s.
_FAST_FAILOVER = """\
    timeout connect 1s
    option redispatch 1
    srvtcpka-idle 1s
    srvtcpka-intvl 1s
    srvtcpka-cnt 2
"""
_ETCD_FAILOVER = " tcp-ut 2s"  # works only on a `server` line, not on `default-server`
# These timeouts add up, because a reconnecting client is sent to the failed server again, which now has the fewest
# connections. The total is about 2.5 s for unacknowledged data, and 3 s after a keepalive. The first failed connection
# marks the server down for all other clients, so a shorter connect timeout would drop healthy servers on slow links.
_APISERVER_FAILOVER = " tcp-ut 1200ms observe layer4 error-limit 1 on-error mark-down"
# An overloaded server keeps its connections open, but responds too late. A kubelet has only one connection, so its
# healthy node would become NotReady. The script closes the connections to a server that has been down for 3 rounds
# while another was ready. By then, no connection to that server is still being established.
_SCRIPT = FileSpec.from_content(
    f"{paths.get_config_dir(API_PROXY)}/close-unready.lua",
    """\
core.register_task(function()
    local checked, rounds = core.backends.apiservers, {}
    while checked do
        core.sleep(1)
        for name, server in pairs(checked.servers) do
            local is_avoided = server:get_stats().status:find("^DOWN") and checked:get_stats().act > 0
            rounds[name] = is_avoided and (rounds[name] or 0) + 1 or 0
            if rounds[name] >= 3 then
                server:shut_sess()
                core.backends.unready.servers[name]:shut_sess()
            end
        end
    end
end)
""",
)
# All nodes reload haproxy.cfg at once. A separate file changes with the container, in waves and with a rollback.
_SCRIPT_LOADER = FileSpec.from_content(
    f"{paths.get_config_dir(API_PROXY)}/close-unready.cfg", f"global\n    lua-load {_SCRIPT.path}\n"
)
_CHECKED_BACKEND = """\
    default_backend apiservers

backend apiservers
    balance leastconn
{gone}    option httpchk
    http-check send meth GET uri /readyz ver HTTP/1.1 hdr Host kubernetes
    http-check expect status 200
    default-server check check-ssl verify required ca-file {ca_file} inter 2s fastinter 500ms downinter 500ms \
fall 2 rise 1{marked_down}
{servers}
"""
_UNREADY_RULE = "    use_backend unready if { nbsrv(apiservers) eq 0 }\n"
_UNREADY_BACKEND = """
backend unready
    balance leastconn
{servers}
"""
# The local member is preferred, and the others are backups while it is not ready. A member that is stopping still
# reports ready for seconds but refuses connections, so the first refused connection also marks it down.
_ETCD_SECTION = """
frontend etcd
    bind {host}:{port}
    default_backend etcd

backend etcd
{gone}    option httpchk GET /readyz
{servers}
"""
_LOCAL_ETCD_SERVER = (
    "    server {name} {host}:{port} check port {health} inter 1s fastinter 250ms downinter 250ms fall 8 rise 2 "
    "observe layer4 error-limit 1 on-error mark-down"
)
_SINGLE_BACKEND = """\
    default_backend apiserver

backend apiserver
{servers}
"""


def build(node: NodeContext) -> ComponentSpec:
    """Build the api-proxy component for a node."""
    ca = build_ca_files(node, certificates.CLUSTER)
    etcd = _render_etcd_section(node) if node.is_control_plane and node.edition >= Edition.ORDINARY_SERVERS else ""
    configuration = _build_haproxy_config(node.cluster.control_planes, node.edition, etcd)
    if stamp := compute_stamp(node.cluster.pki, API_PROXY):
        # HAProxy reads its CA file only on a reload, which a change of its configuration triggers.
        configuration = FileSpec.from_content(CONFIG_PATH, configuration.content + f"# CA versions: {stamp}\n".encode())
    script_files = (_SCRIPT, _SCRIPT_LOADER) if node.edition >= Edition.VERSION_0_6 else ()
    task = TaskSpec(
        API_PROXY,
        node.get_image(API_PROXY),
        entrypoint=("/usr/sbin/haproxy",),
        args=("-W", "-db", "-f", CONFIG_PATH, *(("-f", _SCRIPT_LOADER.path) if script_files else ())),
        mounts=mount_read_only(paths.get_config_dir(API_PROXY), paths.CA_DIRECTORY),
        inputs=(
            Input(configuration.path, OnChange.SIGNAL, signal="HUP"),
            *reread_on_change(ca),
            *map(replace_on_change, script_files),
        ),
        probe=Probe(ProbeKind.TCP, ports.LOCALHOST, ports.API_PROXY, start_timeout_ms=START_TIMEOUT_SECONDS * 1000),
    )
    return ComponentSpec(task, (configuration, *ca, *script_files))


@lru_cache(maxsize=1024)
def _build_haproxy_config(members: tuple[ControlPlaneNode, ...], edition: Edition, etcd: str) -> FileSpec:
    """Build haproxy.cfg. `etcd` is the section for control plane nodes, and the rest is the same on every node.

    A kubelet may register seconds before its API server is ready. Readiness is therefore used only to choose among
    several servers. If none is ready, any that accepts connections is used.
    """
    lines = {member.name: f"    server {member.name} {member.address}:{ports.APISERVER}" for member in members}
    servers = "\n".join(lines.values())
    verified = [f"{line} verifyhost {name}" for name, line in lines.items()]
    head = _TEMPLATE.format(host=ports.LOCALHOST, port=ports.API_PROXY)
    if edition < Edition.ORDINARY_SERVERS:
        return FileSpec.from_content(
            CONFIG_PATH, head + _render_checked_backend(verified, marked_down=" on-marked-down shutdown-sessions")
        )
    if len(members) == 1:
        return FileSpec.from_content(CONFIG_PATH, head + _SINGLE_BACKEND.format(servers=servers) + etcd)
    checked = _render_checked_backend([f"{line}{_APISERVER_FAILOVER}" for line in verified], failover=_FAST_FAILOVER)
    return FileSpec.from_content(
        CONFIG_PATH, head + _UNREADY_RULE + checked + _UNREADY_BACKEND.format(servers=servers) + etcd
    )


def _render_checked_backend(servers: Sequence[str], failover: str = "", marked_down: str = "") -> str:
    """Render the HAProxy backend that health-checks the API servers."""
    ca_path = paths.CLUSTER_CA
    lines = "\n".join(servers)
    return _CHECKED_BACKEND.format(ca_file=ca_path, servers=lines, gone=failover, marked_down=marked_down)


def _render_etcd_section(node: NodeContext) -> str:
    """Render the HAProxy frontend and backend for etcd."""
    others = [member for member in node.other_control_planes if member.has_etcd]
    backup_option = " backup" if node.birth != NO_ETCD_MEMBER else ""
    lines = [
        f"    server {other.name} {other.address}:{ports.ETCD_CLIENT}{_ETCD_FAILOVER}{backup_option}"
        for other in others
    ]
    if backup_option:
        local_line = _LOCAL_ETCD_SERVER.format(
            name=node.name, host=ports.LOCALHOST, port=ports.ETCD_CLIENT, health=ports.ETCD_METRICS
        )
        lines.insert(0, local_line if others else local_line.partition(" check ")[0])
    return _ETCD_SECTION.format(
        host=ports.LOCALHOST, port=ports.ETCD_PROXY, gone=_FAST_FAILOVER, servers="\n".join(lines)
    )
