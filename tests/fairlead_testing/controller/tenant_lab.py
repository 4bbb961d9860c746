"""A cluster with two tenants and their applications, and an HTTP client for its dashboard."""

from __future__ import annotations

import json
from contextlib import closing, contextmanager
from dataclasses import replace
from http.client import HTTPConnection

from fairlead_cli.local_state import contexts
from fairlead_controller.model.tenant_usage import DAY_SECONDS, Month
from fairlead_controller.process.features import build_usage_recorder
from fairlead_testing.applications.agent import run_application_agent
from fairlead_testing.applications.api import FakeKubernetes
from fairlead_testing.applications.objects import build_site
from fairlead_testing.controller.cluster_client import SPEC
from fairlead_wire.security.identity import Role

SHOP = "    shop: {cpu: 4, domains: [example.com], namespaces: {staging: {}}}\n"
NEIGHBOR = "    shop-rival: {}\n"


def build_quota(namespace, cpu, name="tenant"):
    used = {"requests.cpu": cpu, "limits.memory": "1Gi", "requests.storage": "5Gi", "pods": "2"}
    return {"metadata": {"name": name, "namespace": namespace}, "status": {"used": used}}


def build_metrics(namespace, cpu):
    return {
        "metadata": {"name": "web", "namespace": namespace},
        "containers": [{"usage": {"cpu": cpu, "memory": "256Mi"}}] * 2,
    }


class Lab:
    """The cluster "lab" with two tenants, and the context "member" for the tenant "shop"."""

    def __init__(self, beside, fairlead, path):
        self.beside = beside
        self.fairlead = fairlead
        self.path = path
        self.kubernetes = FakeKubernetes(build_site())
        self.agent = beside.do(beside.keep(run_application_agent(beside.server, "lab-1", self.kubernetes)))
        self.apply(SHOP + NEIGHBOR)
        quotas = (("shop", "1"), ("shop-staging", "500m"), ("shop-rival", "2"), ("shop", "9", "other"))
        self.agent.objects["resourcequotas"] = [build_quota(*quota) for quota in quotas]
        self.agent.objects["podmetrics"] = [build_metrics("shop", "250000000n"), build_metrics("shop-rival", "1")]
        self.add_context("member", Role.TENANT_READ_ONLY, "lab/shop")
        self.month = Month.containing(beside.server.clock.now())
        self.start = self.month.days[1] * DAY_SECONDS - 1800

    def apply(self, tenants):
        self.path.write_text(f"{SPEC}  tenants:\n{tenants}")
        result = self.fairlead("apply", "-f", str(self.path), "-y")
        assert result.code == 0, result

    def add_context(self, name, role, scope):
        user = self.beside.server.authority.issue_user(name, role, clusters=(scope,))
        contexts.save(replace(contexts.find("test"), name=name, certificate=user.chain.decode(), key=user.key.decode()))

    def sample(self, *minutes):
        """Run the recorder at these minutes after `start`, which is half an hour before a midnight."""
        deps = self.beside.server.deps
        for minute in minutes:
            clock = replace(deps.clock, now=lambda minute=minute: self.start + minute * 60.0)
            self.beside.do(build_usage_recorder(replace(deps, clock=clock)).record_usage())

    def deploy(self, *changes):
        self.kubernetes.objects = build_site(*changes)
        [cluster] = self.beside.store(lambda stored: stored.clusters.all())
        self.beside.do(self.beside.server.deps.applications.refresh(cluster))

    def run(self, command, context="test"):
        return self.fairlead("--context", context, *command.split())

    def read(self, command, context="test"):
        result = self.run(f"{command} -o json", context)
        assert result.code == 0, result
        return json.loads(result.out)


class Browser:
    """An HTTP client that has signed in with a link, and follows no redirect."""

    def __init__(self, link):
        site, _, code = link.partition("/login#")
        self._address = site.removeprefix("http://")
        self._headers = {"Sec-Fetch-Site": "same-origin"}
        with self._request("POST", "/login", f"code={code}") as response:
            self._headers["Cookie"] = response.headers["Set-Cookie"].partition(";")[0]

    @contextmanager
    def _request(self, method, path, body=None):
        with closing(HTTPConnection(self._address, timeout=40)) as connection:
            connection.request(method, path, body, self._headers)
            yield connection.getresponse()

    def get(self, path):
        return self.send("GET", path)

    def open_stream(self, path):
        return self._request("GET", f"/live/0{path}")

    def send(self, method, path):
        """Return the status, and the target of a redirect or else the page."""
        with self._request(method, path) as response:
            return response.status, response.headers["Location"] or response.read().decode()

    def read_stream(self, path, *markers):
        """Return a page's live stream up to its end, or until it has all markers. The default is the first update."""
        text = ""
        with self.open_stream(path) as response:
            while not (all(item in text for item in markers or ["</section>"]) and text.endswith("\n\n")) and (
                line := response.readline()
            ):
                text += line.decode()
        return text
