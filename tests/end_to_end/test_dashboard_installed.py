"""The dashboard of an installed fleet with the install guide's site, a certificate and backups in S3.

FAIRLEAD_PICTURES=docs/pictures saves the README's picture.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import subprocess
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import yaml
from playwright.async_api import expect

from fairlead_cli.lab import network
from fairlead_cli.lab.names import Lab
from fairlead_cli.system.shipped_files import ROOT
from fairlead_testing.controller.browser import TIMEOUT_SECONDS, check_usable, open_dashboard, wait_until_live
from fairlead_testing.lab.installed_cluster import INSTALL_OPTIONS, install_from_bundle
from fairlead_testing.lab.workloads import eventually
from fairlead_testing.pebble import fetch_https, run_pebble
from fairlead_testing.s3_server import run_s3_server

LAB = Lab("web", 3)
SITE = "www.example.com"
ZONE = "$ORIGIN example.com.\n$TTL 60\n@ SOA ns hostmaster 1 3600 600 86400 60\n@ NS ns\nns A {0}\nwww A {0}\n"
SLOW_TIMEOUT_MS = 300_000


def publish_site(cluster, pebble):
    """Follow the install guide, with Pebble and a zone in place of Let's Encrypt and public DNS."""
    user = cluster.user
    address = cluster.address(LAB.nodes[1])
    pebble.hosts.set(SITE, address)
    (user.home / "zone").write_text(ZONE.format(address))
    document = yaml.safe_load(cluster.spec_file.read_text())
    document["spec"]["dns"] = {"zones": {"example.com": "zone"}}
    document["spec"]["backups"] = {**document["spec"].get("backups", {}), "volumes": True}
    document["spec"]["addons"]["ingress"]["acme"] = pebble.settings
    cluster.spec_file.write_text(yaml.safe_dump(document))
    user.run(f"fairlead install {cluster.node} --images-only --bundle fairlead.tar {INSTALL_OPTIONS}")
    user.run("fairlead apply -f cluster.yaml -y --skip-check etcd-disk")
    shutil.copy(ROOT / "docs/examples/website.yaml", user.home)
    user.run("kubectl apply -f website.yaml")
    user.run("kubectl delete ingress website --ignore-not-found")
    user.run(f"kubectl create ingress website --rule='{SITE}/*=website:80'")
    eventually(lambda: fetch_https(SITE, address, pebble.root), "the site has a certificate", 400)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    directory = tmp_path_factory.mktemp("services")
    with install_from_bundle(LAB) as cluster:
        user = cluster.user
        host = str(network.require_addresses(LAB).host)
        with (
            run_s3_server(host, LAB.directory, is_persistent=True) as s3,
            run_pebble(directory / "pebble", host, 90 * 86_400) as pebble,
        ):
            (user.home / "credentials").write_text(s3.credentials_file.read_text())
            options = f"--endpoint {s3.endpoint} --credentials-file credentials --include-images"
            user.run(f"fairlead backup set-s3 {s3.build_url('fleet')} {options}")
            publish_site(cluster, pebble)
            for command in ("volume backup --all -y", f"snapshot create {cluster.name}", "backup create"):
                user.run(f"fairlead {command}")
            yield cluster


@asynccontextmanager
async def open_dashboard_as(user):
    with user.start("fairlead web --no-browser", stderr=subprocess.STDOUT) as process:
        try:
            lines = (line.strip() for line in process.stdout if line.startswith("http"))
            link = await asyncio.wait_for(asyncio.to_thread(next, lines, ""), TIMEOUT_SECONDS)
            async with open_dashboard(link) as page:
                yield page
        finally:
            process.kill()


async def test_the_dashboard_shows_the_site_its_certificate_and_its_backups(cluster, tmp_path):
    async with open_dashboard_as(cluster.user) as page:
        await page.goto(f"/clusters/{cluster.name}")
        await wait_until_live(page)
        for text in (SITE, "1/1 pods", "certificate expires"):
            await expect(page.locator("#sites")).to_contain_text(text, timeout=SLOW_TIMEOUT_MS)
        await expect(page.locator("#offsite")).to_contain_text("Volumes")
        await expect(page.locator("#offsite .dot")).to_have_count(0, timeout=SLOW_TIMEOUT_MS)
        nodes = await page.locator("#map").bounding_box()
        clip = {"x": 0, "y": 0, "width": 1280, "height": nodes["y"] + nodes["height"] + 16}
        directory = Path(os.environ.get("FAIRLEAD_PICTURES", tmp_path))
        await page.screenshot(path=directory / "cluster.png", full_page=True, clip=clip)
        await check_usable(page)


async def test_the_dashboard_follows_a_pod_on_containerd_and_charts_its_node(cluster):
    async with open_dashboard_as(cluster.user) as page:
        await page.get_by_role("link", name="View pods and logs").click()
        await page.locator("#pods li", has_text="default/website").get_by_role("link", name="nginx").click()
        await wait_until_live(page)
        write = "kubectl exec deployment/website -- sh -c 'echo followed >/proc/1/fd/1'"
        await asyncio.to_thread(cluster.user.run, write)
        await expect(page.locator("#log p:not(.failure)", has_text="followed").last).to_be_visible()

        node = await page.locator("#log p").first.get_attribute("data-node")
        await page.goto(f"/nodes/{node}")
        await expect(page.locator("#pods")).to_contain_text("default/website")
        await expect(page.locator("#charts figure")).to_have_count(6)
