"""An admin configures single sign-on, and users log in to the CLI and the dashboard at a mock provider."""

from __future__ import annotations

import io
import json
import shlex
import socket
import time
from dataclasses import replace
from urllib.parse import parse_qs, urlsplit

import grpc
import pytest

from fairlead import Client
from fairlead.api.v1 import sso_pb2, sso_pb2_grpc
from fairlead_cli.local_state import contexts
from fairlead_controller.api import member_limits
from fairlead_controller.api.actions.sso import logins
from fairlead_controller.store.tables import SsoSettingsRow
from fairlead_controller.web.certificate import WebCertificate
from fairlead_controller.wiring.config import WebConfig
from fairlead_testing.controller.fleet_server import open_test_channel
from fairlead_testing.forward_proxy import ForwardProxy
from fairlead_testing.ports import reserve_port
from fairlead_testing.sso.mock_issuer import CLIENT_ID, CLIENT_SECRET, run_mock_issuer
from fairlead_testing.sso.scripted_browser import ScriptedBrowser, replace_cli_browser
from fairlead_wire.errors import Denied
from fairlead_wire.protocol.grpc_status import from_rpc_error
from fairlead_wire.reasons import Reason
from fairlead_wire.security.channels import Credentials
from fairlead_wire.security.identity import build_csr, generate_key

BEN, HOUR = "sso:ben@example.com", 3600
GROUPS = ("--group", "dev=operator:lab", "--group", "platform=admin")


@pytest.fixture
def issuer(tmp_path, monkeypatch):
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    with run_mock_issuer(tmp_path) as provider:
        replace_cli_browser(monkeypatch, ScriptedBrowser(provider.ca_file.read_text()).open)
        yield provider


@pytest.fixture
def pipe(monkeypatch):
    return lambda text: monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(text.encode())))


@pytest.fixture
def configure(fairlead, issuer, pipe):
    def run(*options, secret=("--client-secret-file", "-")):
        pipe(f"{CLIENT_SECRET}\n")
        client = ("--client-id", CLIENT_ID, "--ca-file", str(issuer.ca_file), *secret)
        return fairlead("sso", "set", issuer.url, *client, *(options or GROUPS))

    return run


@pytest.fixture
def address(configure):
    result = configure()
    assert result.code == 0, result
    return result.out.split()[-1]


@pytest.fixture
def log_in(fairlead, address):
    def run(*options, name="ben"):
        result = fairlead("login", address, "--name", name, "--port", "0", *options)
        fairlead("context", "use", "test")
        return result

    return run


@pytest.fixture
def pauses(monkeypatch):
    """The polling intervals of device flows, which are recorded instead of awaited."""
    intervals = []

    async def record(seconds):
        intervals.append(seconds)

    monkeypatch.setattr("fairlead_cli.commands.access.sso_login.pause_between_polls", record)
    return intervals


@pytest.fixture
def dashboard(beside):
    """The URL of the dashboard's HTTPS port."""

    async def listen(port):
        certificate = WebCertificate(WebConfig(port), "127.0.0.1", beside.server.store, beside.server.clock)
        await certificate.load()
        beside.server.site.listen("127.0.0.1", port, certificate)

    beside.do(listen(reserve_port()))
    return beside.server.site.url


@pytest.fixture
def open_browser(beside, issuer, dashboard):
    return lambda: ScriptedBrowser(issuer.ca_file.read_text() + beside.server.site.ca_certificate.decode())


def list_logins(fairlead):
    lines = map(json.loads, fairlead("audit", "ls", "-o", "json").out.splitlines())
    return [(line["principal"], line["outcome"]) for line in lines if line["method"] == logins.AUDIT_METHOD]


def call_login_service(beside, method, request):
    """Call the enrollment listener without a client certificate, and return the response or the error."""

    async def call():
        trust = Credentials(beside.server.fleet_id, beside.server.authority.record.certificate)
        async with open_test_channel(beside.server.enrollment_endpoint, trust) as channel:
            try:
                return await getattr(sso_pb2_grpc.SsoLoginServiceStub(channel), method)(request, timeout=30)
            except grpc.RpcError as error:
                return from_rpc_error(error)

    return beside.do(call())


def start_login(beside, issuer):
    """Run a browser flow up to the redirect, and return the request that would complete it."""
    login = call_login_service(beside, "StartSsoLogin", sso_pb2.StartSsoLoginRequest(redirect_port=7075))
    redirect = ScriptedBrowser(issuer.ca_file.read_text()).request(login.url).location
    [code] = parse_qs(urlsplit(redirect).query)["code"]
    return sso_pb2.FinishSsoLoginRequest(ticket=login.ticket, code=code, csr=build_csr(generate_key()))


def test_login_works_while_the_first_address_is_down(fairlead, beside, configure):
    enrollment_port = beside.server.enrollment_endpoint.rpartition(":")[2]
    addresses = (f"127.0.0.2:{reserve_port()}", beside.server.fleet_endpoint)
    assert fairlead("fleet", "set-endpoints", *addresses, "--enrol-port", enrollment_port).code == 0
    assert fairlead("login", configure().out.split()[-1], "--name", "ben", "--port", "0").code == 0
    assert fairlead("--context", "ben", "fleet", "show").code == 0
    assert fairlead("login", "--name", "ben", "--port", "0").code == 0
    assert json.loads(fairlead("context", "show", "ben", "-o", "json").out)["endpoints"] == list(addresses)


def test_browser_login_grants_the_role_of_the_group_until_the_user_is_revoked(fairlead, issuer, log_in):
    assert log_in().code == 0
    summary = json.loads(fairlead("context", "show", "ben", "-o", "json").out)
    assert (summary["principal"], summary["role"]) == (BEN, "operator")
    assert 7.9 * HOUR < summary["seconds_left"] <= 8 * HOUR
    fairlead("--context", "ben", "token", "ls").expect_error("only for lab")

    assert fairlead("user", "revoke", BEN).code == 0
    fairlead("--context", "ben", "status").expect_error("revoked")
    issuer.claims = {"email": "renamed@example.com"}
    log_in().expect_error(f"fairlead user sso allow {BEN}")
    issuer.claims = {"groups": ["sales"]}
    log_in().expect_error("no group", "sales")
    assert list_logins(fairlead) == [
        (BEN, "done"),
        ("sso:renamed@example.com", Reason.PERSON_REVOKED),
        (BEN, Reason.SSO_GROUP_NOT_MAPPED),
    ]


def test_login_yields_one_certificate_and_needs_its_own_code(beside, issuer, address):
    first, second = start_login(beside, issuer), start_login(beside, issuer)
    assert call_login_service(beside, "FinishSsoLogin", first).certificate
    second.code = first.code
    for request in (first, second):
        assert call_login_service(beside, "FinishSsoLogin", request).reason == Reason.SSO_LOGIN_FAILED


def test_dashboard_signs_in_only_the_browser_that_started_the_login(fairlead, dashboard, open_browser, configure):
    browser, other = open_browser(), open_browser()
    assert "Sign in with SSO" not in browser.open(dashboard).text
    assert f"{dashboard}/login/sso/callback" in configure().out
    assert "Sign in with SSO" in browser.open(dashboard).text
    callback = browser.request(browser.request(f"{dashboard}/login/sso").location).location
    other.request(f"{dashboard}/login/sso")
    assert other.open(callback).status == 403
    assert browser.open(callback.replace("state=", "state=0")).status == 403
    page = browser.open(callback)
    assert (page.url, BEN in page.text, "operator in lab" in page.text) == (f"{dashboard}/", True, True)
    [cookie] = browser.cookies
    assert (cookie.secure, cookie.has_nonstandard_attr("HttpOnly")) == (True, True)
    assert cookie.expires <= time.time() + 8 * HOUR
    assert fairlead("user", "revoke", BEN).code == 0
    assert browser.open(dashboard).url == f"{dashboard}/login"
    assert browser.open(f"{dashboard}/login/sso").status == 403


@pytest.mark.slow
class TestSettings:
    def test_only_groups_with_more_than_the_viewer_role_get_a_warning(self, configure):
        result = configure("--group", "staff=viewer", "--group", "platform=admin")
        assert (result.code, "platform" in result.err, "staff" in result.err) == (0, True, False)

    def test_secret_is_encrypted_and_never_shown(self, beside, fairlead, issuer, address):
        shown = json.loads(fairlead("sso", "show", "-o", "json").out)["settings"]
        assert (shown["scopes"], shown["has_client_secret"]) == (["openid", "email", "groups"], True)
        stored = beside.store(lambda stored: stored.sso_settings._session.get(SsoSettingsRow, 1).sealed)
        output = "".join(fairlead(*command.split()).out for command in ("sso show -o json", "audit ls", "events"))
        assert (CLIENT_SECRET in output, CLIENT_SECRET.encode() in stored) == (False, False)
        assert "platform=admin" in fairlead("audit", "ls", "-o", "json").out
        assert [event.principal for event in beside.server.events("sso-set")] == ["anna"]

    @pytest.mark.parametrize(
        ("metadata", "term"),
        [
            ({"issuer": "https://other.example.com"}, "other.example.com"),
            ({"token_endpoint": "http://127.0.0.1/token"}, "token_endpoint"),
            ({"jwks_uri": None}, "jwks_uri"),
            ({"id_token_signing_alg_values_supported": ["HS256", "none"]}, "public key"),
            ({"code_challenge_methods_supported": ["plain"]}, "PKCE"),
            ({"padding": "x" * 600_000}, "512 KiB"),
        ],
        ids=lambda value: value if isinstance(value, str) else "",
    )
    def test_unsuitable_provider_is_refused(self, fairlead, issuer, configure, metadata, term):
        issuer.metadata = metadata
        configure().expect_error(term, "Nothing was changed")
        assert "is off" in fairlead("sso", "show").out

    def test_untrusted_redirecting_or_silent_provider_is_refused(self, fairlead, issuer, configure, monkeypatch):
        fairlead("sso", "set", issuer.url, "--client-id", CLIENT_ID, *GROUPS).expect_error("--ca-file")
        closed = f"https://127.0.0.1:{reserve_port()}"
        fairlead("sso", "set", closed, "--client-id", CLIENT_ID, *GROUPS).expect_error("cannot connect")
        issuer.replies = {"/keys": (302, f"{issuer.url}/keys")}
        configure().expect_error("302")
        issuer.is_responsive.clear()
        monkeypatch.setattr("fairlead_controller.oidc.transport.TIMEOUT_SECONDS", 0.2)
        configure().expect_error("did not respond")

    def test_controller_uses_the_proxy_of_its_environment(self, beside, issuer, configure, monkeypatch):
        proxy = ForwardProxy(endpoint := urlsplit(issuer.url).netloc)
        monkeypatch.setenv("https_proxy", beside.do(proxy.open()).replace("//", "//user:password@"))
        try:
            assert (configure().code, proxy.requested_targets) == (0, [])
            monkeypatch.setenv("no_proxy", "example.com")
            assert (configure().code, endpoint in proxy.requested_targets) == (0, True)
        finally:
            beside.do(proxy.close())

    def test_all_invalid_values_are_reported(self, fairlead):
        options = ("--client-id", "", "--group", "dev=root:Lab", "--session-ttl", "2d", "--keep-client-secret")
        result = fairlead("sso", "set", "http://127.0.0.1", *options)
        result.expect_error("issuer", "client_id", "role", "clusters", "session_seconds", "keep_client_secret")

    def test_only_narrower_settings_log_users_out(self, fairlead, configure, log_in):
        log_in()
        assert configure(*GROUPS, "--group", "qa=viewer", secret=["--keep-client-secret"]).code == 0
        assert (fairlead("--context", "ben", "status").code, log_in().code) == (0, 0)
        assert "logged out: 1" in configure("--group", "dev=viewer").err
        fairlead("--context", "ben", "status").expect_error("fairlead --context ben login")
        assert "role viewer" in log_in().out

    def test_turning_sso_off_ends_sessions_and_join_tokens(self, fairlead, issuer, log_in, dashboard, open_browser):
        issuer.claims, browser = {"groups": ["platform"]}, open_browser()
        log_in()
        assert fairlead("--context", "ben", "token", "create").code == 0
        assert BEN in browser.open(f"{dashboard}/login/sso").text
        assert "logged out: 1" in fairlead("sso", "unset").out
        fairlead("--context", "ben", "status").expect_error("settings have changed")
        assert browser.open(dashboard).url == f"{dashboard}/login"
        assert "token-revoked" in fairlead("events", "-o", "json").out
        log_in().expect_error("not configured")

    def test_login_that_started_at_another_client_is_refused(self, beside, fairlead, issuer, address):
        request = start_login(beside, issuer)
        fairlead("sso", "set", issuer.url, "--client-id", "other", "--ca-file", str(issuer.ca_file), *GROUPS)
        assert "settings changed" in call_login_service(beside, "FinishSsoLogin", request).message


@pytest.mark.slow
class TestLogin:
    def test_device_flow_follows_the_polling_rules(self, issuer, log_in, pauses):
        issuer.device_errors = ["authorization_pending", "slow_down"]
        result = log_in("--device")
        assert (result.code, "ABCD-EFGH" in result.err, pauses) == (0, True, [5, 5, 10])
        issuer.device_errors = ["access_denied"]
        log_in("--device").expect_error("access_denied")

    def test_provider_without_device_flow_suggests_the_browser(self, issuer, configure, log_in):
        issuer.metadata = {"device_authorization_endpoint": None}
        assert "device flow" in configure().err
        log_in("--device").expect_error("--browser")

    def test_public_client_needs_no_secret(self, issuer, configure, log_in):
        issuer.client_secret = ""
        wrong = log_in()
        wrong.expect_error("invalid_client")
        assert CLIENT_SECRET not in wrong.err
        configure(secret=())
        assert log_in().code == 0

    def test_nothing_is_sent_to_a_controller_with_another_ca(self, beside, fairlead, address):
        fairlead("login", f"FLS1-{'a' * 52}{address[57:]}").expect_error("Nothing was sent")
        assert not [method for method in beside.server.calls.methods if "SsoLogin" in method]

    def test_bad_arguments_are_explained(self, fairlead, address, log_in):
        fairlead("login", address[:30]).expect_error("incomplete")
        fairlead("login", "--device").expect_error("does not use single sign-on")
        fairlead("login", fairlead("user", "invite", "ben").out.strip()).expect_error("is a secret")
        log_in(name="test").expect_error("already exists")
        with socket.create_server(("127.0.0.1", 0)) as occupied:
            log_in("--port", str(occupied.getsockname()[1])).expect_error("in use", "--device")

    def test_loopback_port_ignores_other_requests_and_reports_a_denial(self, issuer, log_in, monkeypatch):
        def visit(link):
            browser, query = ScriptedBrowser(issuer.ca_file.read_text()), parse_qs(urlsplit(link).query)
            [redirect_uri], [state] = query["redirect_uri"], query["state"]
            assert browser.open(f"{redirect_uri}?code=1&state=other").status == 400
            browser.open(f"{redirect_uri}?error=access_denied&state={state}")

        replace_cli_browser(monkeypatch, visit)
        log_in().expect_error("access_denied")

    def test_expired_session_suggests_a_login_that_needs_no_arguments(self, beside, fairlead, log_in, pipe, pauses):
        beside.server.ahead = -9 * HOUR
        log_in()
        beside.server.ahead = 0
        fairlead("context", "use", "ben")
        fairlead("status").expect_error("session", "expired", "`fairlead login`")
        pipe("")
        with pytest.MonkeyPatch.context() as headless:
            headless.setattr("fairlead_cli.commands.access.login.has_display", lambda: False)
            assert fairlead("login").code == 0
        assert fairlead("status").code == 0

    def test_piped_invitation_still_works_in_an_sso_context(self, fairlead, log_in, pipe):
        log_in()
        pipe(fairlead("user", "invite", "ben@example.com").out)
        fairlead("context", "use", "ben")
        assert "as ben@example.com" in fairlead("login").out
        users = json.loads(fairlead("--context", "test", "user", "ls", "-o", "json").out)
        assert {user["name"]: user["role"] for user in users} == {
            "people/anna": "admin",
            "people/ben@example.com": "viewer",
            f"people/{BEN}": "operator",
        }

    def test_repeated_login_verifies_the_controller(self, fairlead, issuer, log_in):
        log_in()
        contexts.save(replace(contexts.find("ben"), authority=issuer.ca_file.read_text()))
        fairlead("--context", "ben", "login", "--device").expect_error("not the controller")

    def test_user_can_choose_a_lower_role(self, log_in):
        assert "role viewer" in log_in("--role", "viewer").out
        log_in("--role", "admin").expect_error("do not grant the admin role")

    def test_login_requests_are_limited_per_address(self, beside, address, monkeypatch):
        monkeypatch.setattr(logins, "MAX_CALLS_PER_MINUTE", 0)
        assert "Too many" in call_login_service(beside, "StartSsoLogin", sso_pb2.StartSsoLoginRequest()).message


@pytest.mark.slow
class TestLimitsOfSsoUsers:
    def test_admin_cannot_extend_access_beyond_the_session(self, fairlead, issuer, log_in):
        issuer.claims = {"groups": ["platform"]}
        log_in()
        for command in ("user invite eve", "sso unset", f"sso set {issuer.url} --client-id x --group x=admin"):
            fairlead("--context", "ben", *command.split()).expect_error("beyond the session")
        with Client("ben") as client, pytest.raises(Denied) as caught:
            client.people.renew_certificate(csr=build_csr(generate_key()))
        assert caught.value.reason == Reason.SSO_NOT_ALLOWED

    def test_metrics_token_expires_with_the_session(self, beside, fairlead, log_in, dashboard):
        log_in()
        assert fairlead("--context", "ben", "metrics", "token").code == 0
        [session] = beside.store(lambda stored: stored.web_sessions.all())
        assert session.ends_at <= time.time() + 8 * HOUR

    def test_name_stays_with_its_account_until_an_admin_releases_it(self, fairlead, issuer, log_in):
        log_in()
        issuer.claims = {"sub": "1002"}
        log_in(name="new").expect_error("another account")
        assert "not revoked" in fairlead("sso", "allow", BEN).out
        fairlead("user", "revoke", BEN)
        log_in(name="new").expect_error("revoked")
        assert fairlead("sso", "allow", "ben@example.com").code == 0
        assert log_in(name="new").code == 0
        assert [fairlead("--context", name, "status").code for name in ("ben", "new")] == [1, 0]
        fairlead("sso", "allow", "anna").expect_error("not found")

    def test_revocation_survives_new_settings(self, fairlead, configure, log_in):
        assert fairlead("user", "revoke", BEN, "--unseen").code == 0
        fairlead("sso", "unset")
        configure()
        log_in().expect_error("revoked")

    def test_login_without_the_admin_group_revokes_join_tokens(self, beside, fairlead, issuer, log_in):
        issuer.claims = {"groups": ["platform"]}
        log_in()
        fairlead("--context", "ben", "token", "create")
        log_in("--role", "viewer")
        assert not beside.server.events("token-revoked")
        issuer.claims = {}
        log_in()
        assert beside.server.events("token-revoked")


@pytest.mark.slow
class TestProviderDefaults:
    def test_missing_claims_are_read_from_user_info(self, issuer, log_in, pauses):
        issuer.claims = {"email": None, "email_verified": None, "groups": None}
        issuer.user_info = {"email": "ben@example.com", "groups": ["platform"]}
        assert f"{BEN} (role admin" in log_in().out
        issuer.claims = {"email": None}
        assert f"{BEN} (role operator" in log_in("--device").out
        issuer.user_info["email_verified"] = False
        log_in().expect_error("email_verified")
        issuer.user_info = {"sub": "1002", "email": "ben@example.com"}
        log_in().expect_error("another account")
        issuer.replies = {"/userinfo": (500, "")}
        log_in().expect_error("UserInfo", "500")
        issuer.claims = {}
        assert log_in().code == 0

    def test_client_may_allow_only_one_of_the_announced_secret_methods(self, issuer, log_in, pauses):
        issuer.metadata = {"token_endpoint_auth_methods_supported": issuer.secret_methods}
        for method in ("client_secret_basic", "client_secret_post"):
            issuer.secret_methods = [method]
            assert (log_in().code, log_in("--device").code) == (0, 0)

    def test_unverified_email_names_the_setting(self, issuer, log_in):
        issuer.claims = {"email_verified": False}
        log_in().expect_error("--username-claim", "scope mapping")

    def test_client_without_the_device_flow_suggests_the_browser(self, issuer, log_in, pauses):
        for path, code in (("/token", "invalid_client"), ("/device", "unauthorized_client")):
            issuer.replies = {path: (400, {"error": code})}
            log_in("--device").expect_error("--browser", "ssh -L")

    def test_group_overage_suggests_app_roles(self, issuer, log_in):
        issuer.claims = {"groups": None, "_claim_names": {"groups": "src1"}}
        log_in().expect_error("overage", "--groups-claim roles")

    def test_user_with_an_apostrophe_can_log_in_and_be_revoked(self, fairlead, issuer, log_in):
        issuer.claims = {"email": "sean.o'brien@example.com"}
        assert (log_in().code, fairlead("--context", "ben", "status").code) == (0, 0)
        assert fairlead("user", "revoke", "sso:sean.o'brien@example.com").code == 0
        suggestion = shlex.split(log_in().err.split("`")[-2])
        assert (fairlead(*suggestion[1:]).code, log_in().code) == (0, 0)


def test_a_group_gets_a_role_only_in_an_existing_tenant(fairlead, issuer, configure, cluster, spec):
    mapping = ("--group", "dev=tenant-developer:lab/shop")
    assert configure(*mapping).code == 1
    spec.write_text(f"{spec.read_text()}  tenants: {{shop: {{}}}}\n")
    assert fairlead("apply", "-f", str(spec)).code == 0
    address = configure(*mapping).out.split()[-1]

    assert fairlead("login", address, "--name", "ben", "--port", "0", "--tenant", "shop").code == 0
    assert [tenant["name"] for tenant in json.loads(fairlead("tenant", "ls", "-o", "json").out)] == ["shop"]
    assert fairlead("node", "ls").code == 1


def test_a_members_logins_cannot_fill_the_audit_log(fairlead, configure, log_in, cluster, spec, monkeypatch):
    monkeypatch.setattr(member_limits, "LOGINS", member_limits.Rate("logins", 1e-6, 2))
    spec.write_text(f"{spec.read_text()}  tenants: {{shop: {{}}}}\n")
    assert fairlead("apply", "-f", str(spec)).code == 0
    assert configure("--group", "dev=tenant-developer:lab/shop").code == 0
    succeeded = [log_in("--tenant", "shop", name=name).code == 0 for name in ("one", "two", "three")]
    assert (succeeded, len(list_logins(fairlead))) == ([True, True, False], 2)
