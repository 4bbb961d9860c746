"""Drives the dashboard with `fairlead web` and a real Chromium browser."""

from __future__ import annotations

import asyncio
import os
import signal
from contextlib import asynccontextmanager, suppress

from axe_playwright_python.async_playwright import Axe
from playwright.async_api import async_playwright, expect

from fairlead_cli.lab import product_cli
from fairlead_testing.packages import find_packaged_program

TIMEOUT_SECONDS = 40
expect.set_options(timeout=TIMEOUT_SECONDS * 1000)


@asynccontextmanager
async def run_web_command(context, *args):
    """Run `fairlead web` and yield its sign-in link. Stops it with SIGINT and checks that it prints no traceback."""
    command = (product_cli.find_executable("fairlead"), "--context", context, "web", "--no-browser", *args)
    process = await asyncio.create_subprocess_exec(
        "env", "--default-signal=INT", *command, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE
    )
    try:
        link = (await asyncio.wait_for(process.stdout.readline(), TIMEOUT_SECONDS)).decode().strip()
        assert link, await process.stderr.read()
        yield link
    finally:
        with suppress(ProcessLookupError):
            if process.returncode is None:
                os.kill(process.pid, signal.SIGINT)
        _, errors = await asyncio.wait_for(process.communicate(), TIMEOUT_SECONDS)
    assert b"Traceback" not in errors, errors.decode()


@asynccontextmanager
async def open_dashboard(link, **options):
    """Sign in with the link and yield the page.

    On exit, checks that there were no script errors, Content Security Policy violations or requests to other sites.
    """
    program = find_packaged_program("chromium")
    site, problems = link.partition("/login")[0], []
    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(executable_path=program, args=["--disable-gpu", "--disable-quic"])
        try:
            context = await browser.new_context(
                base_url=site, viewport={"width": 1280, "height": 720}, locale="en-GB", **options
            )
            context.on("weberror", lambda failure: problems.append(failure.error))
            context.on(
                "console", lambda message: "Content Security Policy" in message.text and problems.append(message.text)
            )
            context.on("request", lambda request: request.url.startswith(site) or problems.append(request.url))
            page = await context.new_page()
            await page.goto(link)
            await page.keyboard.press("Enter")
            await wait_until_live(page)
            yield page
        finally:
            await browser.close()
    assert problems == []


async def wait_until_live(page):
    """Wait until the page shows that live updates are connected."""
    await expect(page.locator("#link")).to_have_text("Live")


async def check_usable(page):
    """Assert that the page has no axe violations or horizontal overflow, on desktop and phone, light and dark."""
    for width, color_scheme in ((390, "dark"), (390, "light"), (1280, "dark"), (1280, "light")):
        await page.set_viewport_size({"width": width, "height": 720})
        await page.emulate_media(color_scheme=color_scheme)
        violations = (await Axe().run(page, options={"resultTypes": ["violations"], "preload": False})).response[
            "violations"
        ]
        assert [
            (violation["id"], violation["nodes"][0]["html"], violation["nodes"][0]["failureSummary"])
            for violation in violations
        ] == [], (
            page.url,
            width,
            color_scheme,
        )
        assert await page.evaluate("document.documentElement.scrollWidth") <= width, (page.url, width)


async def measure_page_size(page):
    """Return the bytes transferred to load the page and its resources with an empty cache."""
    await page.route("/nothing", lambda route: route.abort())  # any route disables the cache
    await page.reload()
    await wait_until_live(page)
    return sum(await page.evaluate("performance.getEntries().map(entry => entry.transferSize ?? 0)"))
