"""An add-on's status from before a power loss or a restore does not count as ready."""

import json
from itertools import count

from fairlead_agent.components.objects import KubernetesApplier
from fairlead_agent.components.workload_controllers import WorkloadControllers, is_leader_working
from fairlead_agent.kubernetes.client import KubernetesApi

READY_DEPLOYMENT = {
    "kind": "Deployment",
    "metadata": {"name": "x", "namespace": "shop"},
    "spec": {"replicas": 1},
    "status": {"replicas": 1, "updatedReplicas": 1, "availableReplicas": 1},
}


def build_lease(acquired, renewed, transitions=1):
    times = {"acquireTime": f"1970-01-01T00:{acquired}.000000Z", "renewTime": f"1970-01-01T00:{renewed}.000000Z"}
    return {"holderIdentity": "web-1", "leaseTransitions": transitions, **times}


class LeaseServer:
    def __init__(self, lease):
        self.lease = lease

    async def request(self, method, target, body, content_type, accept=""):
        return 200, json.dumps({"spec": self.lease})


async def test_workload_is_not_ready_after_a_restore_until_a_leader_has_started():
    old_lease = build_lease("00:00", "05:00")
    applier = KubernetesApplier("/client.crt", "/ca.crt")
    applier.close()
    server = LeaseServer(old_lease)
    applier._spec_api = KubernetesApi(server)
    for _ in range(2):
        applier.forget_applied()
        results = []
        for lease in (old_lease, old_lease, build_lease("07:00", "07:02"), build_lease("07:00", "07:10"), old_lease):
            server.lease = lease
            results.append((await applier._check_readiness(READY_DEPLOYMENT)).applied)
        assert results == [False, False, False, True, True]


async def test_abandoned_lease_ends_the_wait():
    controllers = WorkloadControllers(KubernetesApi(LeaseServer(build_lease("00:00", "05:00"))), count(0, 50).__next__)
    assert [await controllers.have_started() for _ in range(3)] == [False, False, True]


def test_running_leader_and_first_leader_are_accepted_at_once():
    assert is_leader_working(build_lease("00:00", "01:00"), "", now=61)
    assert is_leader_working(build_lease("01:00", "01:00", transitions=0), "", now=61)
    assert not is_leader_working(build_lease("00:00", "01:00") | {"holderIdentity": ""}, "", now=61)
