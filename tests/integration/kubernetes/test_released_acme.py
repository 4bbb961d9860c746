"""The current ACME issuer continues with a release's account, certificates and failures. No ACME server runs."""

import base64
import json
import ssl
from dataclasses import asdict
from pathlib import Path

import pytest

from fairlead_testing.lab import issuer_setup
from fairlead_testing.lab.issuer_setup import OWN_SECRETS, IssuerSetup
from fairlead_testing.lab.workloads import eventually, wait_for_value
from fairlead_testing.pebble import Pebble
from fairlead_testing.released import each_release_with
from fairlead_wire.protocol import acme

pytestmark = each_release_with("acme")

ISSUED, FAILED, UNRESOLVED = "app.site.test", "failed.site.test", "unresolved.site.test"
HISTORY = "fairlead.dev/acme-history"
APPLY = "application/apply-patch+yaml"


@pytest.fixture
def objects(release):
    return json.loads(release.read_text("acme/objects.json"))


def read_history(secret):
    return json.loads(secret["metadata"]["annotations"][HISTORY])


@pytest.fixture
def setup(release, objects, tmp_path, monkeypatch):
    """A cluster with the recorded objects. In its network namespace, nothing listens at the recorded URL."""
    url = read_history(objects[f"{OWN_SECRETS}/{ISSUED}"])["directory"]
    root = release.directory / "acme/root.crt"
    monkeypatch.setattr(IssuerSetup, "start_pebble", lambda self, *_: Pebble(url, root, root, self.hosts, Path()))
    with issuer_setup.run_issuer_setup(tmp_path) as running:
        for path, item in objects.items():
            metadata = {key: item["metadata"].get(key) for key in ("name", "labels", "annotations")}
            running.request("PATCH", f"{path}?fieldManager=test", item | {"metadata": metadata}, APPLY)
        yield running


def test_report_is_read_completely(objects):
    text = objects[acme.STATUS_PATH]["data"][acme.REPORT_KEY]
    problems = acme.parse_report(text).problems
    assert {problem.host for problem in problems} == {FAILED, UNRESOLVED}
    for problem, stored in zip(problems, json.loads(text)["problems"], strict=True):
        assert asdict(problem).items() >= stored.items()


@pytest.mark.root
@pytest.mark.engine
def test_issuer_keeps_the_account_and_the_certificate_and_counts_on_from_a_failure(setup, objects):
    for name in (ISSUED, FAILED):
        setup.point_dns(name)
    retry = {"metadata": {"annotations": {"fairlead.dev/acme-retry": "true"}}}
    setup.request("PATCH", f"{OWN_SECRETS}/{FAILED}", retry, "application/merge-patch+json")
    setup.start_issuer()

    chain = base64.b64decode(objects[f"{OWN_SECRETS}/{ISSUED}"]["data"]["tls.crt"]).decode()
    leaf = chain.partition(ssl.PEM_FOOTER)[0] + ssl.PEM_FOOTER
    assert setup.wait_for_certificate(ISSUED) == ssl.PEM_cert_to_DER_cert(leaf)

    def read_next_failure():
        failure = read_history(setup.request("GET", f"{OWN_SECRETS}/{FAILED}"))["failure"]
        return failure if failure["reason"] == acme.ProblemReason.SERVER_ERROR else None

    assert eventually(read_next_failure, "the order is repeated")["count"] == 2
    reasons = {FAILED: acme.ProblemReason.SERVER_ERROR, UNRESOLVED: acme.ProblemReason.NO_DNS_RECORD}
    wait_for_value(setup.read_reasons, reasons)
    for path in (f"{OWN_SECRETS}/account", f"{OWN_SECRETS}/{ISSUED}"):
        assert setup.request("GET", path)["data"] == objects[path]["data"]
