"""The list of credentials, and the warnings about those that nothing renews."""

from __future__ import annotations

import json
import re
from dataclasses import replace

import pytest

from fairlead import Client
from fairlead.api.v1 import web_pb2
from fairlead_cli.local_state import contexts
from fairlead_controller.api.views import shared_cache
from fairlead_controller.model.registry import UpstreamRegistry
from fairlead_controller.model.security.credentials import DAY_SECONDS, choose_warning_seconds
from fairlead_controller.web.certificate import WebCertificate
from fairlead_controller.wiring.config import WebConfig
from fairlead_testing.planner.concerns import (
    list_fleet_concerns,
)
from fairlead_wire.security.identity import Role, build_csr, generate_key

pytestmark = pytest.mark.slow
CSR = build_csr(generate_key())


@pytest.fixture
def connect(beside, cluster):
    """A function that returns a client of a new user. The default user outlasts every test."""

    def create_client(name, days, role=Role.ADMIN, **options):
        issued = beside.server.authority.issue_user(name, role, days, **options)
        contexts.save(replace(contexts.find(), name=name, certificate=issued.chain.decode(), key=issued.key.decode()))
        return Client(name)

    create_client("test", 3650)
    return create_client


@pytest.fixture
def list_expiring(beside, fairlead, connect, monkeypatch):
    """A function that returns the expiring kinds on a day, after checking that list, concerns and metrics agree."""
    monkeypatch.setattr(shared_cache, "TTL_SECONDS", 0)

    def list_on(day):
        beside.server.ahead = day * DAY_SECONDS
        listed = json.loads(fairlead("certs", "ls", "-o", "json").out)["credentials"]
        kinds = sorted(item["kind"] for item in listed if item["state"] == "expiring")
        with Client() as client:
            assert sum(item.subject == "credentials" for item in client.fleet.list_concerns().concerns) == len(kinds)
            assert sorted(re.findall(r'_expiring\{.*kind="(.+?)".* 1.0', client.fleet.get_metrics().text)) == kinds
        return kinds

    return list_on


def test_unrenewed_credentials_warn_60_days_ahead(connect, list_expiring, fairlead):
    with connect("ben", 365, renewable=True) as ben:
        ben.clusters.issue_kubeconfig(name="clusters/lab", csr=CSR)
        ben.clusters.issue_kubeconfig(name="clusters/lab", csr=CSR, emergency=True)
        ben.clusters.issue_kubeconfig(name="clusters/lab", csr=CSR, ttl_seconds=3600)
        ben.web.create_web_session(kind=web_pb2.WEB_SESSION_KIND_METRICS, role="viewer", days=365)
        ben.tokens.create_token()
    assert list_expiring(0) == list_expiring(304) == []
    assert list_expiring(306) == ["context", "emergency-kubeconfig", "kubeconfig", "metrics-token"]
    assert fairlead("user", "revoke", "ben").code == 0
    assert list_expiring(306) == []


def test_emergency_kubeconfig_supersedes_only_the_file_that_it_replaces(list_expiring):
    with Client() as client:
        client.clusters.issue_kubeconfig(name="clusters/lab", csr=CSR)
        [first] = client.kubeconfigs.list_kubeconfigs().kubeconfigs
        assert list_expiring(310) == ["kubeconfig"]
        client.clusters.issue_kubeconfig(name="clusters/lab", csr=CSR, emergency=True)
        assert list_expiring(310) == ["kubeconfig"]
        client.clusters.issue_kubeconfig(name="clusters/lab", csr=CSR, emergency=True, replaced_serial=first.serial)
        assert list_expiring(310) == []


def test_renewal_that_was_not_saved_does_not_hide_the_expiry(connect, list_expiring):
    with connect("ci", 365, renewable=True) as job:
        job.fleet.get_fleet()
        assert list_expiring(310) == ["context"]
        job.people.renew_certificate(csr=CSR)
        job.fleet.get_fleet()
        assert list_expiring(311) == []
        job.people.renew_certificate(csr=CSR)
        assert list_expiring(317) == ["old-context"]
        assert list_expiring(320) == []


def test_cas_warn(beside, list_expiring):
    registry = UpstreamRegistry("registry.test", ca_bundle=beside.server.authority.record.certificate.decode())
    beside.store(lambda repositories: repositories.registries.put(registry))
    assert list_expiring(3500) == ["fleet-ca"]
    assert list_expiring(3600) == ["context", "fleet-ca", "registry-ca"]


def test_only_fleet_admins_see_other_users(connect):
    for name, options in {"ben": {"role": Role.OPERATOR}, "carl": {"clusters": ("lab",)}}.items():
        with connect(name, 1, **options) as client:
            listed = client.certificates.list_certificates(cluster="clusters/lab").credentials
        assert [(item.kind, item.name) for item in listed] == [("agent", "lab-1"), ("context", name)]


def test_short_lifetimes_get_a_short_warning_or_none():
    periods = [choose_warning_seconds(-3600, days * DAY_SECONDS) / DAY_SECONDS for days in (30, 31, 90, 91)]
    assert periods == [0, 7, 7, 60]


async def test_dashboard_certificate_warns_only_if_the_user_provides_it(server, tmp_path):
    issued = server.authority.issue_user("dashboard", Role.VIEWER, 365)
    (path := tmp_path / "web.pem").write_bytes(issued.chain + issued.key)
    for file, count in ((None, 0), (path, 1)):
        certificate = WebCertificate(WebConfig(port=7074, certificate=file), "127.0.0.1", server.store, server.clock)
        await certificate.load()
        assert (
            len(
                list_fleet_concerns(
                    "credential-expiring",
                    credentials=certificate.describe(),
                    now=server.clock.now() + 310 * DAY_SECONDS,
                )
            )
            == count
        )
