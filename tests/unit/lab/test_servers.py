"""The configuration of a lab server."""

from __future__ import annotations

from ipaddress import IPv4Address

import pytest

from fairlead_cli.bringup.processes import StepError
from fairlead_cli.lab.names import Lab
from fairlead_cli.lab.servers import build_create_arguments, build_daemon_config, parse_nameservers
from fairlead_cli.lab.ssh_servers import build_boot_settings


def test_a_server_has_the_mirror_and_keeps_containers_when_docker_restarts() -> None:
    settings = build_daemon_config(IPv4Address("172.30.0.2"))
    assert settings == {"registry-mirrors": ["http://172.30.0.2:5000"], "live-restore": True}


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("nameserver 192.0.2.53\n", ["192.0.2.53"]),
        ("# a comment\nsearch example.com\nnameserver 127.0.0.53\n", []),
        (
            "nameserver 192.0.2.1\nnameserver 127.0.0.1\nnameserver 192.0.2.2\noptions edns0\n",
            ["192.0.2.1", "192.0.2.2"],
        ),
        ("nameserver\n", []),
    ],
)
def test_only_resolvers_reachable_from_containers_are_used(text: str, found: list[str]) -> None:
    assert parse_nameservers(text) == found


def test_server_has_lab_label_and_own_volumes() -> None:
    arguments = build_create_arguments(Lab("lab", 2), "lab-2", IPv4Address("172.30.0.12"), "fairlead/lab-node:2")
    command = " ".join(arguments)
    assert "--label fairlead.lab=lab" in command
    assert "--hostname lab-2" in command
    assert "source=lab-2-etcd,target=/var/lib/etcd,volume-label=fairlead.lab=lab" in command
    assert arguments[-1] == "fairlead/lab-node:2"


@pytest.mark.parametrize("name", ["", "Lab", "-lab", "a-name-too-long-for-it", "lab_1", "../lab"])
def test_invalid_lab_name_is_rejected(name: str) -> None:
    with pytest.raises(StepError, match="lab name"):
        Lab(name)


@pytest.mark.parametrize("servers", [0, -1, 21])
def test_invalid_server_count_is_rejected(servers: int) -> None:
    with pytest.raises(StepError, match="--servers"):
        Lab("lab", servers)


@pytest.mark.parametrize("expected", [[True], [True, False], [True, True, False]])
def test_only_the_last_of_several_ssh_servers_has_the_classic_image_store(expected: list[bool]) -> None:
    lab = Lab("bare", len(expected))
    configs = [build_boot_settings(lab, node, IPv4Address("172.30.0.2")).daemon_config for node in lab.nodes]
    assert [config["features"]["containerd-snapshotter"] for config in configs] == expected
    assert configs[0]["insecure-registries"] == ["172.30.0.2:5000"]
