"""Each dashboard page and `top` on the real lab during a fault.

FAIRLEAD_PICTURES=docs/pictures saves the screenshots. test_dashboard_installed.py saves the picture of a cluster.
"""

from __future__ import annotations

import os
import re
from contextlib import contextmanager
from pathlib import Path

from playwright.async_api import expect

from fairlead_cli.connection.client import connect
from fairlead_cli.local_state import contexts
from fairlead_cli.top.fleet import TopApp
from fairlead_testing.controller.browser import open_dashboard, run_web_command, wait_until_live
from fairlead_testing.controller.top_screen import wait_for_screen


@contextmanager
def pause_coredns(lab, node):
    lab.shell(node, "docker pause fairlead-coredns")
    try:
        yield
    finally:
        lab.shell(node, "docker unpause fairlead-coredns || true")


async def test_dashboard_and_top_show_a_fault_and_its_recovery(lab, pod, tmp_path):
    directory, name, unhealthy_node = (
        Path(os.environ.get("FAIRLEAD_PICTURES", tmp_path)),
        lab.name,
        lab.nodes[-1],
    )
    pod_node = lab.get("pod", pod)["spec"]["nodeName"]
    async with run_web_command(name) as link, open_dashboard(link) as page:

        async def take_screenshot(title, *texts):
            await wait_until_live(page)
            for text in texts:
                await expect(page.locator("main")).to_contain_text(text, timeout=90_000)
            await page.screenshot(path=directory / f"{title}.png", full_page=title not in ("events", "phone"))

        await page.goto(f"/nodes/{pod_node}")
        for card in ("#containers", "#pods"):
            await expect(page.locator(card)).to_contain_text(f"default/{pod}")
        await page.goto(f"/clusters/{name}")
        await expect(page.locator("h1")).to_contain_text(f"{name} ready", timeout=90_000)
        await page.get_by_role("link", name=re.compile("^Revision")).first.click()
        await take_screenshot("revision", "Full spec", "fairlead/v1")
        await page.goto(f"/logs?component=kube-proxy&on={name}")
        for node in lab.nodes:
            await expect(page.locator(f"#log [data-node={node}]:not(.failure)").first).to_be_attached()
        await wait_until_live(page)
        await page.goto("/")
        with pause_coredns(lab, unhealthy_node):
            await take_screenshot("fleet", "1 unhealthy", "is degraded", f"coredns on {unhealthy_node} is unhealthy")
            await page.locator(f"#n-{unhealthy_node}").click()
            await take_screenshot("node", f"{unhealthy_node} unhealthy", "Docker disk", "of a core")
            await page.goto("/nodes")
            await take_screenshot("nodes", "unhealthy")
            await page.goto("/events")
            await take_screenshot("events", "caused by:")
            async with connect(contexts.find(name)) as client, TopApp(client).run_test(size=(110, 18)) as pilot:
                await wait_for_screen(pilot, rf"{unhealthy_node} +unhealthy")
                svg = re.sub(
                    r"@font-face {.*?}", "", pilot.app.export_screenshot(), flags=re.DOTALL
                )  # The fonts are on an external host.
            svg_page = await page.context.new_page()
            await svg_page.set_content(svg)
            await svg_page.locator("svg").screenshot(path=directory / "top.png")
            await page.set_viewport_size({"width": 390, "height": 780})
            await page.emulate_media(color_scheme="dark")
            await page.goto("/")
            await take_screenshot("phone", "1 unhealthy")
        await expect(page.locator("#summary")).to_contain_text(f"Cluster {name} is ready", timeout=90_000)
        await expect(page.locator(".tile.healthy")).to_have_count(len(lab.nodes))
