"""Users log in to a real controller process through a real Dex, with the CLI and with Chromium."""

from __future__ import annotations

import html
import json
import os
import re
import shutil
import subprocess
from contextlib import closing
from dataclasses import dataclass
from urllib.parse import parse_qsl, urljoin, urlsplit

import pytest
from playwright.async_api import async_playwright, expect

from fairlead_cli.lab import product_cli
from fairlead_testing.controller.browser import check_usable, wait_until_live
from fairlead_testing.controller.process import ControllerProcess
from fairlead_testing.packages import find_packaged_program
from fairlead_testing.ports import reserve_port
from fairlead_testing.sso.dex import EMAIL, GROUP, Dex, run_dex
from fairlead_testing.sso.scripted_browser import Page, ScriptedBrowser

pytestmark = [pytest.mark.external, pytest.mark.timeout(1500)]

FAIRLEAD, SECRET, TIMEOUT_SECONDS = str(product_cli.find_executable("fairlead")), "s3cret/of+the=client", 120


@dataclass(frozen=True)
class Fleet:
    dex: Dex
    controller: ControllerProcess
    dashboard: str
    redirect_port: int

    def start(self, user: str, *arguments: str) -> subprocess.Popen[str]:
        """Start the CLI with the user's own configuration directory, and without a display."""
        environment = {"PATH": os.environ["PATH"], "FAIRLEAD_CONFIG": str(self.controller.directory / user)}
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        return subprocess.Popen([FAIRLEAD, *arguments], env=environment, text=True, **pipes)

    def run(self, user: str, *arguments: str, stdin: str = "") -> str:
        with self.start(user, *arguments) as process:
            out, err = process.communicate(stdin, TIMEOUT_SECONDS)
        assert process.returncode == 0, err
        return out

    def configure(self, client_id: str, group: str = GROUP) -> str:
        """Set the provider, and return the login address."""
        options = ["--client-id", client_id, "--ca-file", str(self.dex.ca_file), "--group", f"{group}=operator"]
        options += ["--client-secret-file", "-"] if client_id == "confidential" else []
        return self.run("admin", "sso", "set", self.dex.url, *options, stdin=SECRET).split()[-1]

    def log_in(self, user: str, *arguments: str) -> tuple[int, str]:
        """Run `fairlead login`, submit the pages of Dex at the printed URL, and return the exit code and output."""
        with self.start(user, "login", *arguments) as process:
            try:
                url = next(line.strip() for line in process.stderr if "https://" in line)
                browser = ScriptedBrowser(self.dex.ca_file.read_text())
                page = browser.open(url)
                if "user_code" in url:
                    page = submit_form(browser, page, **dict(parse_qsl(urlsplit(url).query)))
                page = submit_form(browser, page)
                assert page.status == 200, page.text
                output = "".join(process.communicate("", TIMEOUT_SECONDS))
            finally:
                process.kill()
        return process.returncode, output


def submit_form(browser: ScriptedBrowser, page: Page, **fields: str) -> Page:
    form = re.search(r"<form([^>]*)>(.*?)</form>", page.text, re.DOTALL)
    assert form, page.text
    action = html.unescape("".join(re.findall(r'action="([^"]*)"', form[1])))
    hidden = dict(re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', form[2]))
    return browser.open(urljoin(page.url, action), hidden | fields)


@pytest.fixture(scope="module")
def fleet(tmp_path_factory):
    directory, web_port, redirect_port = tmp_path_factory.mktemp("sso"), reserve_port(), reserve_port()
    # For the browser, localhost and the 127.0.0.1 of Dex are different sites, so the SameSite rules apply.
    dashboard = f"https://localhost:{web_port}"
    uris = [f"http://127.0.0.1:{redirect_port}/callback", f"{dashboard}/login/sso/callback", "/dex/device/callback"]
    clients = [
        {"id": "confidential", "name": "Fairlead", "secret": SECRET, "redirectURIs": uris},
        {"id": "public", "name": "Fairlead", "public": True, "redirectURIs": uris},
    ]
    args, environment = ("--web-port", str(web_port), "--web-host", "localhost"), os.environ | {"no_proxy": "127.0.0.1"}
    with run_dex(directory, clients) as dex, closing(ControllerProcess(directory, args, environment)) as controller:
        controller.start()
        controller.wait_for_log("serving")
        (directory / "admin/contexts").mkdir(parents=True)
        shutil.copy(directory / "admin.json", directory / "admin/contexts")
        yield Fleet(dex, controller, dashboard, redirect_port)


@pytest.mark.parametrize("client_id", ["confidential", "public"])
def test_cli_logs_in_with_the_browser_flow_and_again_with_the_device_flow(fleet, client_id):
    address = fleet.configure(client_id)
    for arguments in ((address, "--browser", "--port", str(fleet.redirect_port)), ("--device",)):
        code, output = fleet.log_in(client_id, *arguments)
        assert (code, f"sso:{EMAIL} (role operator" in output) == (0, True), output
        assert json.loads(fleet.run(client_id, "token", "ls", "-o", "json")) == []
    files = [path for path in fleet.controller.data.rglob("*") if path.is_file()]
    assert not [path for path in files if SECRET.encode() in path.read_bytes()]


def test_user_in_no_mapped_group_is_refused(fleet):
    address = fleet.configure("confidential", "platform")
    code, output = fleet.log_in("outsider", address, "--browser", "--port", str(fleet.redirect_port))
    assert (code, "no group" in output) == (1, True), output
    assert "SSO_GROUP_NOT_MAPPED" in fleet.run("admin", "audit", "ls", "-o", "json")


@pytest.mark.browser
async def test_dashboard_signs_in_and_out(fleet):
    fleet.configure("confidential")
    problems = []
    async with async_playwright() as playwright:
        program = find_packaged_program("chromium")
        browser = await playwright.chromium.launch(executable_path=program, args=["--disable-gpu"])
        try:
            page = await browser.new_page(ignore_https_errors=True)
            page.on("console", lambda entry: "Content Security Policy" in entry.text and problems.append(entry.text))
            await page.goto(fleet.dashboard)
            await check_usable(page)
            await page.get_by_role("link", name="Sign in with SSO").click()
            await page.get_by_role("button", name="Grant Access").click()
            await wait_until_live(page)
            await expect(page.locator(".who")).to_have_text(f"sso:{EMAIL} operator")
            await page.get_by_role("button", name="Sign out").click()
            await expect(page.locator("h1")).to_have_text("Sign in")
        finally:
            await browser.close()
    assert problems == []
