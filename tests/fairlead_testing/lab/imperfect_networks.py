"""Gives lab servers with systemd the network faults that some providers and Docker setups have."""

import json
import shlex
import socket

from fairlead_testing.lab.systemd_servers import run_on_server

_DAEMON_FILE = "/etc/docker/daemon.json"
_SILENT_ADDRESS = "2001:db8::1"
_DOWNLOAD_HOSTS = ("deb.debian.org", "pypi.org", "files.pythonhosted.org", "proxy.golang.org")
STAND_IN_HOST = "localhost"
"""The name of the stand-in for upstream that has both address families."""


def lower_mtu(node, mtu=1400):
    """Lower the MTU of the server's uplink below that of Docker's bridge, until the server reboots."""
    run_on_server(node, f"ip link set eth0 mtu {mtu}")


def configure_docker(node, **settings):
    """Add settings to daemon.json, and restart Docker."""
    content = json.loads(run_on_server(node, f"cat {_DAEMON_FILE}")) | settings
    run_on_server(node, f"echo {shlex.quote(json.dumps(content))} >{_DAEMON_FILE}; systemctl restart docker")


def drop_ipv6(node, stand_in_port):
    """Give the download sites an IPv6 address that never responds, until the server reboots.

    The address is the server's own, so no packet leaves the server.
    """
    records = [f"::1 {STAND_IN_HOST}"]
    for host in _DOWNLOAD_HOSTS:
        records += [f"{_SILENT_ADDRESS} {host}", f"{socket.gethostbyname(host)} {host}"]
    rule = f"type filter hook input priority raw; tcp dport {{80, 443, {stand_in_port}}} drop;"
    commands = (
        "echo 0 >/proc/sys/net/ipv6/conf/lo/disable_ipv6",
        f"ip address replace {_SILENT_ADDRESS}/128 dev lo",
        f"nft 'table ip6 dropped {{ chain input {{ {rule} }}; }}'",
        f"printf '%s\\n' {shlex.join(records)} >>/etc/hosts",
    )
    run_on_server(node, "\n".join(commands))
    for host in (STAND_IN_HOST, *_DOWNLOAD_HOSTS):
        preferred_address = run_on_server(node, f"getent ahosts {host}").split()[0]
        assert ":" in preferred_address, host
