"""The daily check for newer patches, with a controller and a stand-in for the Go module proxy."""

import json
from dataclasses import replace

import pytest
import typer

from fairlead_cli.update.daily_check import set_daily_check
from fairlead_controller.model.registry import FleetProxy
from fairlead_controller.plan.desired.spec_images import list_cluster_versions
from fairlead_controller.process.drill import detach_database
from fairlead_controller.updates import patch_check
from fairlead_testing.images.module_proxy import publish_versions, use_module_proxy
from fairlead_testing.images.upstream_server import run_upstream_server
from fairlead_wire.images.proxy import ProxySettings

pytestmark = pytest.mark.slow


@pytest.fixture
def proxy(tmp_path, monkeypatch, beside, cluster):
    """A module proxy that has one newer patch of etcd."""
    versions = list_cluster_versions(beside.server.store.now(lambda stored: stored.clusters.get(cluster)))
    with run_upstream_server(tmp_path / "served") as server:
        use_module_proxy(monkeypatch, server.url)
        for program, version in versions.items():
            publish_versions(server, program, version)
        publish_versions(server, "etcd", "3.7.99")
        yield server


def enable(enabled=True):
    app = typer.Typer()

    @app.command()
    def update(context: typer.Context):
        set_daily_check(context, enabled)

    app([], standalone_mode=False)


def run_check(beside):
    beside.do(patch_check.check_patches(beside.server.deps))


def read_check(beside):
    return beside.server.store.now(lambda stored: stored.notifications.get_settings().patch_check)


def test_the_check_is_off_by_default_and_its_stored_result_is_one_warning(fairlead, beside, proxy):
    def list_warnings():
        result = fairlead("status", "-o", "json")
        assert result.code == 0
        return [item for item in json.loads(result.out)["concerns"] if item["code"] == "patches-available"]

    run_check(beside)
    assert proxy.requests == []
    enable()
    run_check(beside)
    [warning] = list_warnings()
    assert "etcd 3.7.99" in warning["reason"]
    assert read_check(beside).failure == ""

    proxy.requests.clear()
    run_check(beside)
    assert proxy.requests == []

    proxy.statuses["/"] = 503
    enable()
    run_check(beside)
    assert "503" in read_check(beside).failure
    assert list_warnings() == [warning]

    enable(False)
    assert list_warnings() == []


def test_the_check_uses_the_fleets_http_proxy(beside, proxy, monkeypatch):
    use_module_proxy(monkeypatch, "http://modules.invalid")
    settings = FleetProxy(ProxySettings(proxy.url, "robot", "hunter2"), 0.0)
    beside.do(beside.server.store.write(lambda stored: stored.registries.put_proxy(settings)))
    proxy.intercept = lambda request: (200, {}, b"v3.7.99\n") if request.headers["Proxy-Authorization"] else None
    enable()
    run_check(beside)
    assert read_check(beside).newest["etcd"] == ("3.7.99",)


def test_a_result_does_not_enable_a_check_that_was_just_disabled(beside, proxy, monkeypatch):
    def disable(stored):
        stored.notifications.put_settings(replace(stored.notifications.get_settings(), patch_check=None))

    def list_versions(*_):
        beside.do(beside.server.store.write(disable))
        return {}, {}

    monkeypatch.setattr(patch_check, "list_versions", list_versions)
    enable()
    run_check(beside)
    assert read_check(beside) is None


def test_a_drill_does_not_check(beside, proxy):
    enable()
    beside.do(beside.server.store.write(lambda stored: detach_database(stored, stored.fleets.get(), "drill", None)))
    run_check(beside)
    assert proxy.requests == []
