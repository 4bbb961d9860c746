"""The lab chooses a subnet that overlaps none of the kernel's routes."""

from __future__ import annotations

from ipaddress import IPv4Network

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fairlead_cli.bringup.processes import StepError
from fairlead_cli.lab.network import LabAddresses, find_free_subnet, parse_routes

ROUTE_TABLE = """\
Iface	Destination	Gateway 	Flags	RefCnt	Use	Metric	Mask		MTU	Window	IRTT
eth0	00000000	010200C0	0003	0	0	0	00000000	0	0	0
eth0	000200C0	00000000	0001	0	0	0	00FFFFFF	0	0	0
docker0	000011AC	00000000	0001	0	0	0	0000FFFF	0	0	0
"""

networks = st.builds(
    lambda address, prefix: IPv4Network((address, prefix), strict=False),
    st.integers(0xAC1E0000, 0xAC1EFFFF),
    st.integers(18, 32),
)


def test_kernel_routes_are_parsed_without_default_route() -> None:
    assert parse_routes(ROUTE_TABLE) == [IPv4Network("192.0.2.0/24"), IPv4Network("172.17.0.0/16")]


@given(st.lists(networks, max_size=3))
def test_chosen_subnet_overlaps_no_existing_one(taken: list[IPv4Network]) -> None:
    subnet = find_free_subnet(taken)
    assert not any(subnet.overlaps(other) for other in taken)


def test_no_free_subnet_error_includes_remedy() -> None:
    with pytest.raises(StepError, match="Remove a Docker network"):
        find_free_subnet([IPv4Network("172.16.0.0/12")])


def test_lab_addresses_are_unique() -> None:
    addresses = LabAddresses(IPv4Network("172.30.4.0/24"))
    all_addresses = [
        addresses.host,
        addresses.registry,
        *(addresses.get_server_address(position) for position in range(20)),
    ]
    assert [str(address) for address in all_addresses[:4]] == ["172.30.4.1", "172.30.4.2", "172.30.4.11", "172.30.4.12"]
    assert len(set(all_addresses)) == len(all_addresses)
