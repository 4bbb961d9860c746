"""Unsuitable servers are named before anything changes."""

import pytest

from fairlead_cli.install import checks
from fairlead_cli.install.hosts import Host
from fairlead_testing.install_servers import CONTROLLER, build_server
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason


def join_names(*groups):
    return " ".join(failure.check for failures in groups for failure in failures)


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        ({}, ""),
        ({"system": "Darwin"}, "platform"),
        ({"machine": "armv7l"}, "platform"),
        ({"machine": "aarch64"}, "platform"),
        ({"programs": "docker"}, "programs"),
        ({"programs": "flock", "docker_version": ""}, "docker"),
        ({"programs": "dnf flock", "docker_version": ""}, ""),
        ({"docker_version": ""}, "docker"),
        ({"docker_version": "", "is_docker_unfinished": 1}, ""),
        ({"docker_version": "20.10.24+dfsg1"}, "docker"),
        ({"docker_version": "23.0.0"}, ""),
        ({"docker_root": "/var/snap/docker/common"}, "docker"),
        ({"docker_free_kib": 1}, "disk-space"),
        ({"ports": "22 10250"}, "ports"),
        ({"machine_id": "id1"}, "machine-id"),
        *(
            ({"hostname": name}, "host-name")
            for name in ("web-1", "old", "WEB-1", "Old", "a_b", "localhost.lan", "a" * 50)
        ),
        *(({"hostname": name}, "") for name in ("123", "Web", "web.example.com", "localhost2", "a" * 49)),
        ({"hostname": "old", "agent_state": "running"}, ""),
        ({"hostname": "old", "node_id": "n1", "node_fleet": "ours", "ports": "10250"}, ""),
        ({"node_id": "removed", "node_fleet": "ours"}, "fleet"),
        ({"node_fleet": "theirs"}, "fleet"),
        ({"controller_fleet": "theirs 192.0.2.2:7071"}, "fleet"),
    ],
)
def test_second_server_is_checked(facts, expected):
    servers = [build_server(), build_server(2, **facts)]
    failures = [
        *checks.check_system(servers[1], ["linux/amd64"]),
        *checks.check_nodes(servers, 1),
        *checks.check_fleet(servers, "ours"),
        *checks.check_names(servers, {"old": "n1"}),
    ]
    assert join_names(failures) == expected
    assert all(failure.server is servers[1] for failure in failures)


def test_control_plane_node_has_more_requirements_than_a_worker():
    servers = [build_server(ports="6443", memory_kib=checks.GIB, cpus=1, has_etcd_data=1)]
    assert join_names(checks.check_nodes(servers, 1)) == "ports memory processors etcd-data"
    assert join_names(checks.check_nodes(servers, 0)) == ""


@pytest.mark.parametrize(("has_build", "expected"), [("", "build memory disk-space"), (1, "build memory")])
def test_build_requires_apt_memory_and_disk_space_unless_it_resumes(has_build, expected):
    server = build_server(programs="dnf", memory_kib=1, free_kib=1, has_build=has_build)
    assert join_names(checks.check_build(server)) == expected


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        ({}, ""),
        ({"has_postgres": 1}, "controller"),
        ({"has_standard_mount": ""}, "controller"),
        ({"controller_state": ""}, "controller"),  # another program has the ports
        ({"controller_state": "exited"}, "controller"),
        ({"controller_fleet": ""}, "database"),
    ],
)
def test_existing_controller_must_be_standard_and_running(facts, expected):
    assert join_names(checks.check_existing_controller(build_server(**CONTROLLER | facts))) == expected


@pytest.mark.parametrize(("version", "expected"), [("0.6.9", "version"), ("0.7.0", ""), ("0.10.0", "")])
def test_controller_is_never_downgraded(version, expected):
    assert join_names(checks.check_controller(build_server(**CONTROLLER), f"fairlead/controller:{version}")) == expected


def test_controller_address_must_be_usable_by_other_servers():
    servers = [build_server(), build_server(2)]
    expected = {"192.0.2.1": "", "fleet.example": "", "192.0.2.2": "address"}
    expected |= dict.fromkeys(("", "localhost", "127.0.1.1", "0.0.0.0", "2001:db8::1", "web:7070", "-x"), "controller")
    assert {address: join_names(checks.check_address(servers, address)) for address in expected} == expected


def test_address_is_that_of_ssh_or_else_of_the_default_route():
    expected = {"198.51.100.7": "198.51.100.7"} | dict.fromkeys(("", "127.0.0.1", "2001:db8::1"), "192.0.2.1")
    assert {local: build_server(host=Host(local_address=local)).address for local in expected} == expected


def test_only_skippable_checks_are_skipped():
    failures = [checks.Failure(build_server(), name, "") for name in ("memory", "ports", "fleet")]
    checks.require_no_failures(failures[:2], ["memory", "ports"])
    with pytest.raises(Refused) as raised:
        checks.require_no_failures(failures, ["memory", "fleet"])
    assert raised.value.reason == Reason.CHECKS_FAILED
    assert [problem.where for problem in raised.value.problems] == ["web-1 (ports)", "web-1 (fleet)"]
    assert "`--skip-check ports`" in raised.value.next_step


def test_reinstalled_server_is_advised_to_forget_its_node():
    [failure] = checks.check_names([build_server()], {"web-1": "n1"})
    assert "fairlead node forget web-1" in failure.message
