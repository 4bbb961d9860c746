"""Reads etcd's membership on a lab server."""

from __future__ import annotations

import json

from fairlead_cli.bringup.wait import wait_until
from fairlead_testing.lab.systemd_servers import run_on_server

_ETCDCTL = """docker exec -u 0:0 fairlead-etcd /usr/local/bin/etcdctl --endpoints=https://127.0.0.1:2379 \
--cacert=/etc/kubernetes/pki/authorities/etcd-ca.crt --cert=/etc/kubernetes/pki/etcd/healthcheck-client.crt \
--key=/etc/kubernetes/pki/etcd/healthcheck-client.key -w json"""


def list_voters(node: str) -> list[str]:
    """Return the names of etcd's voting members, as one server reports them."""
    members = json.loads(run_on_server(node, f"{_ETCDCTL} member list"))["members"]
    return sorted(member["name"] for member in members if not member.get("isLearner"))


def find_leader(*nodes: str) -> str:
    """Return the node whose etcd member is the leader, waiting for an election if necessary."""

    def is_leader(node: str) -> bool:
        status = json.loads(run_on_server(node, f"{_ETCDCTL} endpoint status"))[0]["Status"]
        return bool(status["header"]["member_id"] == status.get("leader"))

    return wait_until(
        lambda: next(filter(is_leader, nodes), ""), description="etcd has a leader", timeout=30, advice=str
    )
