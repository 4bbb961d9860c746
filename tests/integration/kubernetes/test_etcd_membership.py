"""The real etcd of each supported minor version keeps its membership across restarts, with the planner's flags."""

import subprocess
from base64 import b64encode
from contextlib import contextmanager, suppress

import pytest
import urllib3

from fairlead_testing.lab.workloads import eventually
from fairlead_testing.planner.secure_components import build_component, get_flags
from fairlead_testing.ports import reserve_port
from fairlead_testing.programs import extract_program

pytestmark = pytest.mark.engine

RELEASES = {"current": "v1.37.2", "previous-minor": "v1.36.8"}
WRITES, VALUE = 1200, b64encode(bytes(1500)).decode()
"""Like a new cluster's log, these writes exceed the 1 MiB that etcd replays in one batch."""


class Member:
    def __init__(self, name, release, directory):
        self.name, self.release, self.directory = name, release, directory
        self.client_url, self.peer_url = (f"http://127.0.0.1:{reserve_port()}" for _ in range(2))

    def call(self, path, **body):
        """GET a path, or POST a body. Return the JSON or text of a successful response, or None."""
        with suppress(urllib3.exceptions.HTTPError):
            response = urllib3.request(
                "POST" if body else "GET", self.client_url + path, json=body or None, retries=False, timeout=10
            )
            if response.status == 200:
                return response.json() if response.data.startswith(b"{") else response.data
        return None

    def is_ready(self):
        return self.call("/readyz") is not None

    def read_cluster_version(self):
        return (self.call("/version") or {}).get("etcdcluster", "")

    def remove_peer(self, name):
        """Remove a member. etcd refuses that during the first seconds of a connection."""
        members = self.call("/v3/cluster/member/list", linearizable=True)["members"]
        [member_id] = (member["ID"] for member in members if member["name"] == name)
        eventually(lambda: self.call("/v3/cluster/member/remove", ID=member_id), f"{name} is removed", 30)

    @contextmanager
    def run(self, members):
        flags = {
            "name": self.name,
            "data-dir": self.directory / self.name,
            "listen-client-urls": self.client_url,
            "advertise-client-urls": self.client_url,
            "listen-peer-urls": self.peer_url,
            "initial-advertise-peer-urls": self.peer_url,
            "initial-cluster": ",".join(f"{member.name}={member.peer_url}" for member in members),
            "snapshot-count": get_flags(build_component("etcd", kubernetes=self.release))["snapshot-count"],
        }
        program = extract_program(f"etcd@{self.release}", "usr/local/bin/etcd")
        with subprocess.Popen([program, *(f"--{name}={value}" for name, value in flags.items())]) as process:
            try:
                yield
            finally:
                process.terminate()
                try:
                    process.wait(30)
                finally:
                    process.kill()


@pytest.mark.parametrize("release", RELEASES.values(), ids=RELEASES)
def test_members_that_leave_a_young_cluster_are_not_needed_after_two_restarts(release, tmp_path):
    """The third member starts late, so the log begins with the cluster version 3.0, which a replay applies again."""
    members = first, second, third = [Member(name, release, tmp_path) for name in ("first", "second", "third")]
    with first.run(members), second.run(members):
        eventually(lambda: first.read_cluster_version() == "3.0.0", "two members have formed the cluster", 30)
        with third.run(members):
            eventually(lambda: first.read_cluster_version() not in ("", "3.0.0"), "all members have joined", 30)
            for _ in range(WRITES):
                assert first.call("/v3/kv/put", key=b64encode(b"key").decode(), value=VALUE)
            first.remove_peer(third.name)
            eventually(first.is_ready, "the remaining members have a leader", 30)
            first.remove_peer(second.name)
    for restart in (1, 2):
        with first.run(members):
            eventually(first.is_ready, f"etcd is ready after restart {restart}", 30)
