"""keepalived, which assigns the virtual IP (VIP) to one control plane node with a ready API server."""

from __future__ import annotations

from fairlead_controller.plan import paths, ports
from fairlead_controller.plan.catalog import KEEPALIVED
from fairlead_controller.plan.desired import certificates
from fairlead_controller.plan.desired.components.component_spec import (
    ComponentSpec,
    build_ca_files,
    mount_read_only,
    reread_on_change,
)
from fairlead_controller.plan.desired.context import NodeContext
from fairlead_wire.protocol.assignment import FileSpec
from fairlead_wire.protocol.task import Input, OnChange, Probe, ProbeKind, TaskSpec

CONFIG_PATH = f"{paths.get_config_dir(KEEPALIVED)}/keepalived.conf"
CAPABILITIES = ("NET_ADMIN", "NET_RAW")
MAX_PRIORITY = 254
START_TIMEOUT_SECONDS = 300
"""Long enough for the first API server to start and to get a certificate that includes the VIP."""

# `${_INSTANCE}` is the interface with the node's address, which the image detects at startup.
#
# With `nopreempt`, a returning server does not take the VIP back, which would break connections. A node without etcd
# quorum has no ready API server and releases the VIP, so two nodes never have it for long.
#
# `listens` detects a stopped API server at once. Both checks can be slow on a busy server, which must not move the VIP,
# so `listens` has a generous timeout and `ready` must fail three times.
#
# Another node takes over 1.25 s after the last advertisement. A client with an open connection notices at its next TCP
# retransmission, after 1.6 s or else 3.2 s. Sub-second intervals require VRRP version 3.
#
# After a network partition, two nodes briefly have the VIP, and neighbors may have cached the one that releases it.
# That node therefore sends a final advertisement, which makes the other announce the VIP, as it also does every 2 s.
#
# `check_unicast_src` does not protect against forged packets. It only ignores routers that serve another address.
_TEMPLATE = """\
global_defs {{
    router_id {name}
    script_user root
    enable_script_security
}}

vrrp_script listens {{
    script "/usr/local/bin/apiserver-answers {port}"
    interval 1
    timeout 10
    fall 1
    rise 1
    init_fail
}}

vrrp_script ready {{
    script "/usr/local/bin/apiserver-answers {port} {ca_file}"
    interval 6
    timeout 5
    fall 3
    rise 1
    init_fail
}}

vrrp_instance apiserver {{
    state BACKUP
    nopreempt
    interface ${{_INSTANCE}}
    virtual_router_id {number}
    priority {priority}
    version 3
    advert_int 0.25
    down_timer_adverts 5
    garp_master_refresh 2
    higher_prio_send_advert true
    check_unicast_src
    unicast_src_ip {own}
    unicast_peer {{
{peers}
    }}
    virtual_ipaddress {{
        {address}/32
    }}
    track_script {{
        listens
        ready
    }}
}}
"""


def is_needed(node: NodeContext) -> bool:
    """Return whether a node runs keepalived.

    Older agents would start it without the capabilities to assign an address, so validation rejects a VIP for them.
    """
    return (
        node.is_control_plane
        and node.cluster.spec.spec.control_plane.address is not None
        and node.facts.gives_capabilities
    )


def build(node: NodeContext) -> ComponentSpec:
    """Build the keepalived component for a node.

    It is healthy if an API server responds at the VIP, as for users, regardless of which node has the VIP.
    """
    address = node.cluster.spec.spec.control_plane.address
    ca = build_ca_files(node, certificates.CLUSTER)
    configuration = _build_config(node)
    task = TaskSpec(
        KEEPALIVED,
        node.get_image(KEEPALIVED),
        entrypoint=("/usr/local/bin/keep-address",),
        args=(node.address, CONFIG_PATH),
        mounts=mount_read_only(paths.get_config_dir(KEEPALIVED), paths.CA_DIRECTORY),
        inputs=(Input(configuration.path, OnChange.SIGNAL, signal="HUP"), *reread_on_change(ca)),
        probe=Probe(
            ProbeKind.HTTPS,
            str(address),
            ports.APISERVER,
            "/readyz",
            paths.CLUSTER_CA,
            start_timeout_ms=START_TIMEOUT_SECONDS * 1000,
        ),
        capabilities=CAPABILITIES,
    )
    return ComponentSpec(task, (configuration, *ca))


def _build_config(node: NodeContext) -> FileSpec:
    """Build keepalived's configuration file for a control plane node."""
    address = node.cluster.spec.spec.control_plane.address
    assert address is not None
    members = [member.name for member in node.cluster.control_planes]
    text = _TEMPLATE.format(
        name=node.name,
        port=ports.APISERVER,
        ca_file=paths.CLUSTER_CA,
        number=int(address) % 255 + 1,
        priority=MAX_PRIORITY - members.index(node.name),
        own=node.address,
        # Without any peer, keepalived would multicast to the whole network.
        peers="\n".join(
            f"        {peer}" for peer in [other.address for other in node.other_control_planes] or [ports.LOCALHOST]
        ),
        address=address,
    )
    return FileSpec.from_content(CONFIG_PATH, text)
