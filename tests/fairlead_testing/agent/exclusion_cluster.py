"""Runs the node exclusion of several agents against one fake API server, in steps of one check interval.

The assignments come from the planner. No controller is connected.
"""

import json
from dataclasses import replace
from urllib.parse import parse_qsl

from fairlead_agent.components.probes import parse_node_status
from fairlead_agent.machine.connectivity import CHECK_INTERVAL_SECONDS, record_check_results
from fairlead_agent.machine.instructions import RunChecks
from fairlead_agent.machine.outcomes import ProbeResult
from fairlead_agent.machine.view import Moment, PersistentState, View
from fairlead_agent.pod_network.exclusion.reconciler import NodeExclusion
from fairlead_agent.pod_network.exclusion.verdict import TAINT_KEY
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.protocol.node_exclusion import EXCLUDED_LABEL


class FakeApiServer:
    """Stores Nodes and pods, and derives the taint. `protected` has the pods whose deletion a webhook rejects."""

    def __init__(self, names):
        self.nodes = {name: _build_node_object(name) for name in names}
        self.pods, self.deleted, self.requests = {}, [], []
        self.protected = set()
        self.is_down = False

    def add_pod(self, name, node, owner="ReplicaSet", phase="Running", **spec):
        owners = [{"kind": owner, "controller": True}] if owner else []
        metadata = {"name": name, "namespace": "shop", "uid": name, "ownerReferences": owners}
        self.pods[name] = {"metadata": metadata, "spec": {"nodeName": node, **spec}, "status": {"phase": phase}}

    def set_condition(self, name, condition):
        node = self.nodes[name]
        conditions = {item["type"]: item for item in (*node["status"]["conditions"], condition)}
        node["status"]["conditions"] = list(conditions.values())
        node["spec"]["taints"] = [taint for taint in node["spec"]["taints"] if taint["key"] != TAINT_KEY]
        if conditions.get("NetworkUnavailable", {}).get("status") == "True":
            node["spec"]["taints"].append({"key": TAINT_KEY, "effect": "NoSchedule"})

    async def request(self, method, target, body, content_type, accept=""):
        self.requests.append((method, target))
        if self.is_down:
            return 0, "connection refused"
        path, _, query = target.partition("?")
        options = dict(parse_qsl(query))
        match method, path.split("/")[3:]:
            case "GET", ["nodes"]:
                key, _, value = options.get("labelSelector", "").partition("=")
                nodes = self.nodes.values()
                result = {"items": [node for node in nodes if node["metadata"]["labels"].get(key, "") == value]}
            case "GET", ["nodes", name]:
                result = self.nodes[name]
            case "PATCH", ["nodes", name, "status"]:
                result = self._patch_node(name, json.loads(body))
            case "GET", ["pods"]:
                name = options["fieldSelector"].removeprefix("spec.nodeName=")
                result = {"items": [pod for pod in self.pods.values() if pod["spec"]["nodeName"] == name]}
            case "DELETE", ["namespaces", _, "pods", name]:
                if name in self.protected:
                    return 403, "denied"
                result = self.pods.pop(name)
                self.deleted.append(name)
        return 200, json.dumps(result)

    def _patch_node(self, name, patch):
        metadata = self.nodes[name]["metadata"]
        for field, values in patch["metadata"].items():
            metadata[field] = {key: value for key, value in (metadata[field] | values).items() if value is not None}
        for condition in patch.get("status", {}).get("conditions", ()):
            self.set_condition(name, condition)
        return self.nodes[name]


class ExclusionCluster:
    """Nodes "lab-1" and following.

    `broken` has the nodes without a pod network, and `stopped` those without an agent. The checks of the nodes in
    `booting` have not started. `ever_excluded` has the nodes that were excluded at any step.
    """

    def __init__(self, count=3):
        nodes = tuple(build_node(number, asks_questions=True) for number in range(1, count + 1))
        world = World(nodes, build_cluster(workers={"match": {}}, controlPlane={"count": 1}))
        world.run()
        self.assignments = {item.node: item for item in world.assignments.values()}
        self.api = FakeApiServer(self.assignments)
        self.broken, self.stopped, self.booting, self.ever_excluded = set(), set(), set(), set()
        self.views, self.agents, self.events = {}, {}, []
        self._now = 0.0
        for name in self.assignments:
            self.restart_agent(name)

    @property
    def excluded(self):
        """The nodes with the label. Exactly these must have the taint."""
        nodes = self.api.nodes.items()
        labeled = {name for name, node in nodes if EXCLUDED_LABEL in node["metadata"].get("labels", {})}
        assert labeled == {name for name, node in nodes if TAINT_KEY in str(node["spec"])}
        return labeled

    def list_clients(self):
        """Return the clients with the identities of flannel and the kubelet."""
        return self.api, self.api

    async def run_controllers(self):
        """Update `api.nodes` after a step. The fake API server needs nothing."""

    def restart_agent(self, name):
        assignment = self.assignments[name]
        address = next(check.source for check in assignment.questions if check.source)
        self.views[name] = View(PersistentState(assignment), pod_address=address)
        self.agents[name] = NodeExclusion(
            *self.list_clients(), lambda: self.views[name], lambda kind, _: self.events.append(kind)
        )

    async def run(self, seconds):
        for _ in range(int(seconds / CHECK_INTERVAL_SECONDS)):
            self._now += CHECK_INTERVAL_SECONDS
            now = Moment(self._now, 1_800_000_000 + self._now)
            for name in sorted(self.agents.keys() - self.stopped):
                self._observe(name, now)
                await self.agents[name].reconcile(now)
            await self.run_controllers()
            self.ever_excluded |= self.excluded

    def _observe(self, name, now):
        view = self.views[name]
        if not self.api.is_down:
            view = replace(view, node=parse_node_status(json.dumps(self.api.nodes[name])))
        if name not in self.booting:
            checks = view.assignment.questions
            results = {check.name: ProbeResult(self._can_pass(name, check.name)) for check in checks}
            view = record_check_results(view, RunChecks(checks), results, now)
        self.views[name] = view

    def _can_pass(self, source, check):
        kind, _, target = check.partition("/")
        return kind != "node" or not ({source, target} & self.broken or target in self.stopped)


def _build_node_object(name):
    return {
        "metadata": {"name": name, "uid": name, "labels": {}, "annotations": {}},
        "spec": {"taints": []},
        "status": {"conditions": [{"type": "Ready", "status": "True"}]},
    }
