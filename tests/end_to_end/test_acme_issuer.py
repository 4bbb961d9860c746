"""The ACME issuer's decisions, with a real API server, Traefik and Pebble in a network namespace."""

import json
import subprocess
from datetime import datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from ssl import PROTOCOL_TLS_SERVER, SSLContext
from threading import Thread

import pytest

from fairlead_testing.lab.ingress_setup import INGRESS
from fairlead_testing.lab.issuer_setup import FOREIGN, OWN_SECRETS, SILENT, run_issuer_setup
from fairlead_testing.lab.workloads import eventually, wait_for_value
from fairlead_wire.protocol.acme import ProblemReason

APP, OTHER = "app.site.test", "other.site.test"
CHALLENGE = "/.well-known/acme-challenge/"
TRAEFIK = "traefik.ingress.kubernetes.io"
HISTORY = "fairlead.dev/acme-history"


@pytest.fixture
def setup(tmp_path):
    with run_issuer_setup(tmp_path) as running:
        yield running


def publish(setup, name, **options):
    """Create an Ingress and correct DNS records for a hostname."""
    setup.point_dns(name)
    setup.create_ingress(name, name, **options)


def list_own_secrets(setup):
    return {secret["metadata"]["name"] for secret in setup.request("GET", OWN_SECRETS)["items"]}


def create_tls_secret(setup, name, *hosts):
    key, certificate = setup.directory / "own.key", setup.directory / "own.crt"
    names = ",".join(f"DNS:{host}" for host in hosts)
    command = ("openssl", "req", "-x509", "-noenc", "-newkey", "rsa:2048", "-subj", "/O=own", "-addext")
    options = (f"subjectAltName={names}", "-keyout", key, "-out", certificate)
    subprocess.run((*command, *options), check=True, capture_output=True, timeout=30)
    data = {"tls.crt": certificate.read_text(), "tls.key": key.read_text()}
    setup.request("POST", "/api/v1/namespaces/default/secrets", {"metadata": {"name": name}, "stringData": data})


def test_only_plain_ingresses_get_a_certificate_and_a_redirect(setup):
    create_tls_secret(setup, "own", "own.site.test")
    publish(setup, "own.site.test", tls=[{"secretName": "own"}])
    publish(setup, "managed.site.test", annotations={"cert-manager.io/cluster-issuer": "other"})
    publish(setup, "nginx.site.test", ingressClassName="nginx")
    setup.create_ingress("wildcard", "*.wild.site.test")
    publish(setup, APP)
    setup.create_ingress("competing", APP, path=CHALLENGE, annotations={f"{TRAEFIK}/router.priority": str(2**62)})
    setup.start_issuer()

    setup.wait_for_certificate(APP)
    assert setup.fetch_http(APP, "/a?b=c") == f"302 https://{APP}/a?b=c"
    assert (setup.pebble.count_orders(), list_own_secrets(setup)) == (1, {"account", APP})
    assert {setup.fetch_http(f"{name}.site.test") for name in ("own", "managed", "a.wild")} == {"200"}
    # The application responds to the challenges of other ACME clients, and has no such file.
    assert setup.fetch_http("managed.site.test", f"{CHALLENGE}token") == "404"
    assert setup.fetch_http(APP, f"{CHALLENGE}token").startswith("302 ")
    assert setup.read_reasons() == {}
    skipped = setup.request("GET", "/api/v1/events?fieldSelector=reason=CertificateSkipped")["items"]
    assert {event["involvedObject"]["name"] for event in skipped} == {"own.site.test", "managed.site.test", "wildcard"}

    create_tls_secret(setup, "shadow", APP, "zz.site.test")
    setup.create_ingress("shadow", "zz.site.test", tls=[{"secretName": "shadow"}])
    setup.start_issuer()
    wait_for_value(setup.read_reasons, {APP: ProblemReason.NOT_SERVED})


def test_a_trusted_proxy_that_terminates_tls_gets_the_site_and_other_clients_the_redirect(tmp_path):
    proxy, stranger = "192.0.2.50", "192.0.2.51"
    with run_issuer_setup(tmp_path, trustedProxies=[f"{proxy}/32"]) as setup:

        def fetch(source, protocol=""):
            header = f"X-Forwarded-Proto: {protocol}"
            return setup.fetch_http(APP, "/?a=b", "--interface", source, "--header", header)

        def fetch_after_kubelet_sync():
            setup.write_config_volume(setup.traefik_objects)
            return fetch(stranger)

        publish(setup, APP, annotations={f"{TRAEFIK}/router.priority": str(2**62)})
        publish(setup, OTHER, annotations={"fairlead.dev/acme": "false"})
        setup.start_issuer()
        setup.wait_for_certificate(APP)

        redirect = f"302 https://{APP}/?a=b"
        wait_for_value(fetch_after_kubelet_sync, redirect)
        assert [fetch(proxy, protocol) for protocol in ("https", "wss", "http", "")] == ["200"] * 2 + [redirect] * 2
        assert fetch(stranger, "https") == redirect
        assert (setup.fetch_http(OTHER), setup.read_reasons()) == ("200", {})

        setup.create_ingress("plain", APP, annotations={f"{TRAEFIK}/router.entrypoints": "web"})
        wait_for_value(fetch_after_kubelet_sync, "200")


def test_similar_hostnames_are_redirected_and_renewed_with_reused_authorizations(setup):
    pebble, names = setup.start_pebble("reusing", 45, reuses_authorizations=True), ("a.b.site.test", "a-b.site.test")
    for name in names:
        publish(setup, name)
        pebble.hosts.set(name, INGRESS)
    setup.start_issuer(**pebble.settings)
    first, _ = (setup.wait_for_certificate(name, pebble) for name in names)
    assert [setup.fetch_http(name) for name in names] == [f"302 https://{name}/" for name in names]
    validations = pebble.count_validations(names[0])
    eventually(lambda: setup.fetch_certificate(names[0], pebble) not in (first, None), "the certificate is renewed")
    assert pebble.count_validations(names[0]) == validations > 0


def test_wrong_dns_records_are_reported_and_cost_no_order(setup):
    setup.point_dns(APP, FOREIGN)
    setup.create_ingress("web", APP, OTHER)
    setup.start_issuer()
    wait_for_value(setup.read_reasons, {APP: ProblemReason.WRONG_DNS_RECORD, OTHER: ProblemReason.NO_DNS_RECORD})
    assert FOREIGN in setup.read_report()["problems"][0]["detail"]
    events = setup.request("GET", "/api/v1/namespaces/default/events?fieldSelector=involvedObject.name=web")["items"]
    assert {event["reason"] for event in events} == set(setup.read_reasons().values())
    assert setup.fetch_http(APP) == "200"

    setup.point_dns(APP)
    setup.wait_for_certificate(APP)
    wait_for_value(setup.read_reasons, {OTHER: ProblemReason.NO_DNS_RECORD})
    assert setup.pebble.count_orders() == 1


def test_nat_without_hairpinning_gets_a_certificate(setup):
    publish(setup, APP)
    setup.hosts.set(APP, SILENT)
    setup.start_issuer()
    wait_for_value(setup.read_reasons, {APP: ProblemReason.UNREACHABLE})
    setup.wait_for_certificate(APP)
    wait_for_value(setup.read_reasons, {})


def test_the_backoff_after_a_failed_validation_survives_a_restart(setup):
    publish(setup, APP)
    setup.pebble.hosts.set(APP, FOREIGN)
    setup.start_issuer()
    wait_for_value(setup.read_reasons, {APP: ProblemReason.VALIDATION_FAILED})
    report = setup.read_report()

    setup.delete_ingress(APP)
    wait_for_value(setup.read_reasons, {})
    setup.stop_issuer()
    setup.create_ingress(APP, APP)
    publish(setup, OTHER)
    setup.start_issuer()
    setup.wait_for_certificate(OTHER)
    assert (setup.read_report(), setup.pebble.count_orders()) == (report, 2)

    setup.point_dns(APP)
    retry = {"metadata": {"annotations": {"fairlead.dev/acme-retry": "true"}}}
    setup.request("PATCH", f"{OWN_SECRETS}/{APP}", retry, "application/merge-patch+json")
    setup.wait_for_certificate(APP)


def test_a_certificate_outlasts_its_ingress_and_the_issuer_but_not_the_directory(setup):
    publish(setup, APP)
    setup.start_issuer()
    certificate = setup.wait_for_certificate(APP)
    setup.delete_ingress(APP)
    wait_for_value(lambda: setup.fetch_http(APP), "404")
    setup.create_ingress(APP, APP)
    assert setup.wait_for_certificate(APP) == certificate

    setup.stop_issuer()
    assert (setup.fetch_certificate(APP), setup.fetch_http(APP)) == (certificate, f"302 https://{APP}/")
    setup.start_issuer(email="new@example.test", redirect=False)
    wait_for_value(lambda: setup.fetch_http(APP), "200")
    eventually(lambda: "POST /my-account/" in setup.pebble.log.read_text(), "the account is updated")
    assert (setup.fetch_certificate(APP), setup.pebble.count_orders()) == (certificate, 1)

    production = setup.start_pebble("production")
    production.hosts.set(APP, INGRESS)
    setup.start_issuer(**production.settings)
    setup.wait_for_certificate(APP, production)


def test_renewal_recovers_from_an_old_state_and_expired_secrets_are_deleted(tmp_path):
    with run_issuer_setup(tmp_path, lifetime_seconds=45) as setup:
        publish(setup, APP)
        publish(setup, OTHER)
        setup.start_issuer()
        first = setup.wait_for_certificate(APP)
        setup.wait_for_certificate(OTHER)
        setup.delete_ingress(OTHER)
        snapshot = setup.request("GET", f"{OWN_SECRETS}/{APP}")
        eventually(lambda: setup.fetch_certificate(APP) not in (first, None), "the certificate is renewed")
        wait_for_value(lambda: list_own_secrets(setup), {"account", APP})

        # An etcd restore brings back an expired certificate that was already replaced. Here it also loses the account.
        setup.stop_issuer()
        del snapshot["metadata"]["resourceVersion"]
        setup.request("PUT", f"{OWN_SECRETS}/{APP}", snapshot)
        setup.request("DELETE", f"{OWN_SECRETS}/account")
        eventually(lambda: setup.fetch_certificate(APP) is None, "Traefik serves the expired certificate")
        setup.start_issuer()
        setup.wait_for_certificate(APP)
        assert setup.request("GET", f"{OWN_SECRETS}/{APP}")["data"]["tls.key"] != snapshot["data"]["tls.key"]

        setup.pebble.hosts.set(APP, FOREIGN)
        [problem] = eventually(lambda: setup.read_report()["problems"], "the failed renewal is reported")
        assert (problem["reason"], "expires" in problem) == (ProblemReason.VALIDATION_FAILED, True)


def test_a_tenant_gets_no_foreign_name_and_no_more_than_its_share(setup):
    domains = {"fairlead.dev/domains": "shop.site.test"}
    namespace = {"metadata": {"name": "shop", "labels": {"fairlead.dev/tenant": "shop"}, "annotations": domains}}
    setup.request("POST", "/api/v1/namespaces", namespace)
    names = [f"{index}.shop.site.test" for index in range(17)]
    for name in (*names, OTHER):
        setup.point_dns(name)
    setup.create_ingress("many", *names, OTHER, namespace="shop")
    setup.start_issuer()
    wait_for_value(lambda: [*setup.read_reasons().values()], [ProblemReason.LIMIT_REACHED] * 2)

    setup.start_issuer()
    publish(setup, APP)
    setup.wait_for_certificate(APP)
    assert setup.pebble.count_orders() == 15 + 1
    assert OTHER not in list_own_secrets(setup)


class RateLimitedHandler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.server.requests += 1
        body = json.dumps({"type": "urn:ietf:params:acme:error:rateLimited", "detail": "Too many"}).encode()
        self.send_response(429)
        self.send_header("Retry-After", "86400")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def test_retry_after_survives_a_restart(setup):
    context = SSLContext(PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*(setup.pebble.server_ca.with_name(f"pebble.{kind}") for kind in ("crt", "key")))
    with setup.network.call(lambda: ThreadingHTTPServer(("127.0.0.1", 0), RateLimitedHandler)) as server:
        server.socket, server.requests = context.wrap_socket(server.socket, server_side=True), 0
        Thread(target=server.serve_forever, daemon=True).start()
        setup.stack.callback(server.shutdown)
        directory = f"https://127.0.0.1:{server.server_port}/dir"
        publish(setup, APP)
        setup.start_issuer(directory=directory)
        wait_for_value(setup.read_reasons, {APP: ProblemReason.RATE_LIMITED})
        [problem] = setup.read_report()["problems"]
        failure = json.loads(setup.request("GET", f"{OWN_SECRETS}/{APP}")["metadata"]["annotations"][HISTORY])[
            "failure"
        ]
        assert problem["retry"] - int(datetime.fromisoformat(failure["at"]).timestamp()) == 86400

        setup.stop_issuer()
        setup.create_ingress(OTHER, OTHER)
        setup.start_issuer(directory=directory)
        wait_for_value(setup.read_reasons, {APP: ProblemReason.RATE_LIMITED, OTHER: ProblemReason.NO_DNS_RECORD})
        assert server.requests == 1
