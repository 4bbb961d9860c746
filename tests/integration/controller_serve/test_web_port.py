"""The dashboard port of a real controller: its certificate, its security checks, and the state
that survives a restart.
"""

from __future__ import annotations

import asyncio
import http.client
import re
import signal
import ssl
from contextlib import closing

import pytest
from playwright.async_api import expect

from fairlead_cli.local_state import contexts
from fairlead_cli.main import main
from fairlead_controller import app
from fairlead_testing.controller.browser import open_dashboard, run_web_command, wait_until_live
from fairlead_testing.controller.process import ControllerProcess
from fairlead_testing.ports import reserve_port

pytestmark = pytest.mark.timeout(300)
SAME_ORIGIN = {"sec-fetch-site": "same-origin"}


@pytest.fixture
def controller(tmp_path, monkeypatch):
    monkeypatch.setenv("FAIRLEAD_CONFIG", str(tmp_path / "config"))
    monkeypatch.setenv("FAIRLEAD_CONTEXT", "admin")
    with closing(ControllerProcess(tmp_path, ("--web-port", str(reserve_port())))) as process:
        contexts.save(contexts.load(tmp_path / "admin.json"))
        assert app.main(["admin-cert", "--data", str(process.data), "--name", "ben", "--days", "2"]) == 0
        process.start()
        process.wait_for_log("serving")
        yield process


@pytest.fixture
def fairlead(controller, capsys):
    def run(*arguments):
        capsys.readouterr()
        code, output = main(arguments), capsys.readouterr()
        return (output.err if code else output.out).strip()

    return run


@pytest.mark.slow
def test_web_port_enforces_its_security_checks(controller, fairlead):
    tls_context = ssl.create_default_context(cadata=fairlead("web", "authority"))

    def send_request(path, body=None, **headers):
        with closing(
            http.client.HTTPSConnection("127.0.0.1", int(controller.args[1]), context=tls_context, timeout=30)
        ) as connection:
            connection.request("GET" if body is None else "POST", path, body, headers)
            response = connection.getresponse()
            assert response.headers["content-security-policy"].startswith("default-src 'none';")
            return response.status, response.headers, response.read().decode()

    code, token = fairlead("web", "--remote", "--no-browser").partition("#")[2], fairlead("metrics", "token")
    for secret in ("", code, token):  # None of these is a valid session cookie.
        assert (
            send_request("/nodes", cookie=f"__Host-fairlead-{controller.args[1]}={secret}")[1]["location"] == "/login"
        )
    assert send_request("/live/0/")[2] == "event: over\ndata: null\n\n"
    assert send_request("/login", host="elsewhere.example")[0] == 421
    assert send_request("/static/../routes.py")[0] == 404
    assert (
        send_request("/login", f"code={code}")[0]
        == send_request("/login", f"code={code}", **{"sec-fetch-site": "same-site"})[0]
        == 403
    )
    assert send_request("/login", f"code={token}", **SAME_ORIGIN)[0] == 403
    cookie, *attributes = send_request("/login", f"code={code}", **SAME_ORIGIN)[1]["set-cookie"].split("; ")
    assert {"HttpOnly", "Secure", "SameSite=lax"} <= set(attributes)
    assert send_request("/login", f"code={code}", **SAME_ORIGIN)[0] == 403
    assert send_request("/", cookie=cookie)[0] == 200
    assert (
        send_request("/metrics", cookie=cookie)[0] == send_request("/metrics", authorization=f"Bearer {code}")[0] == 401
    )
    assert "fairlead_controller_info" in send_request("/metrics", authorization=f"Bearer {token}")[2]
    stored = b"".join(path.read_bytes() for path in controller.data.glob("*.db*"))
    assert not any(secret.encode() in stored for secret in (code, token, cookie.partition("=")[2]))
    send_request("/logout", "", cookie=cookie, **SAME_ORIGIN)
    assert send_request("/", cookie=cookie)[0] == 303

    assert "--role viewer" in fairlead("web", "--remote", "--days", "90")
    fairlead("--context", "ben", "metrics", "token")
    # The token expires with the user's certificate, not after a year.
    assert re.search(r"ben +viewer +metrics .* in 1 d", fairlead("web", "ls"))


@pytest.mark.browser
@pytest.mark.parametrize("way", ["--remote", "--local"])
async def test_page_reports_controller_outage_and_recovers(controller, fairlead, way):
    async with run_web_command("ben", way) as link, open_dashboard(link, ignore_https_errors=True) as page:
        if way == "--remote":  # Like a network outage: no connection is closed.
            controller.process.send_signal(signal.SIGSTOP)
        else:
            assert await asyncio.to_thread(controller.stop) == 0
        await expect(page.get_by_role("alert")).to_contain_text("not responded")
        controller.kill()
        controller.start()
        await wait_until_live(page)
        await asyncio.to_thread(fairlead, "user", "invite", "carl")
        await expect(page.locator("#events")).to_contain_text("user carl")
        await asyncio.to_thread(fairlead, "user", "revoke", "ben")
        await expect(page.get_by_text("Sign in" if way == "--remote" else "Disconnected").first).to_be_visible()


@pytest.mark.slow
def test_revoked_user_stays_revoked_after_restore_until_admin_cert(controller, fairlead, tmp_path):
    data = ("--data", str(controller.data))
    assert app.main(["backup", *data, "--out", str(tmp_path / "before.db")]) == 0
    fairlead("user", "revoke", "ben")
    controller.stop()
    assert app.main(["restore", *data, "--from", str(tmp_path / "before.db")]) == 0
    controller.start()
    controller.wait_for_log("serving")
    assert "ben has been revoked" in fairlead("--context", "ben", "status")
    assert app.main(["admin-cert", *data, "--name", "ben"]) == 0
    assert "database was restored" in fairlead("--context", "ben", "status")
    assert "restore before.db: done" in fairlead("audit", "ls")
    assert "intact" in fairlead("audit", "verify")
