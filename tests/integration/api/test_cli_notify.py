"""`fairlead notify` against a controller, with the real Apprise and receivers on loopback."""

import json

import pytest
from sqlalchemy import text

from fairlead_controller.model.notifications import Destination, NotificationSettings
from fairlead_testing.notification_receivers import SECRET, run_receivers

pytestmark = pytest.mark.slow


@pytest.fixture
def receivers():
    with run_receivers() as running:
        yield running


def read_settings(fairlead):
    return json.loads(fairlead("notify", "list", "-o", "json").out)


def test_a_destination_is_tested_listed_and_removed_and_its_url_stays_secret(fairlead, beside, receivers):
    assert fairlead("notify", "add", receivers.smtp_url).code == 0
    assert fairlead("notify", "add", receivers.heartbeat_url, "--heartbeat").code == 0
    assert ([item.label for item in receivers.emails], receivers.heartbeats) == (["Test"], 1)
    assert [item["name"] for item in read_settings(fairlead)["destinations"]] == ["mailto", "heartbeat"]
    fairlead("notify", "rm", receivers.smtp_url).expect_error("name")
    audit = fairlead("audit", "ls", "-o", "json").out
    assert "AddDestination" in audit
    assert SECRET not in audit + fairlead("events").out + fairlead("notify", "ls").out
    rows = beside.server.store.now(
        lambda stored: stored.notifications._session.connection().execute(text("SELECT sealed FROM notification")).all()
    )
    assert [SECRET.encode() in bytes(row.sealed) for row in rows] == [False]
    assert fairlead("notify", "remove", "mailto").code == 0
    fairlead("notify", "test", "mailto").expect_error("notify ls")


def test_a_failing_destination_is_refused_or_becomes_a_concern(fairlead, receivers):
    def is_failing():
        concerns = json.loads(fairlead("status", "-o", "json").out)["concerns"]
        return "notification-failing" in [item["code"] for item in concerns]

    receivers.status = 403
    fairlead("notify", "add", receivers.webhook_url).expect_error("403", "--skip-test")
    assert read_settings(fairlead)["destinations"] == []
    assert fairlead("notify", "add", receivers.webhook_url, "--skip-test").code == 0
    fairlead("notify", "test").expect_error("json")
    assert is_failing()
    receivers.status = 200
    assert fairlead("notify", "test").code == 0
    assert not is_failing()


def test_a_url_that_version_0_5_0_stored_is_not_added_twice(fairlead, beside, receivers):
    url = f"{receivers.webhook_url}?token=a"
    settings = NotificationSettings((Destination("hook", url, "json"),))
    beside.store(lambda stored: stored.notifications.put_settings(settings))
    assert fairlead("notify", "add", url).code == 0
    assert [item["name"] for item in read_settings(fairlead)["destinations"]] == ["hook"]


@pytest.mark.parametrize(("user", "password"), [("fleet", "a%41/b%2541"), ("fleet@example.test", "25/p@w.x/y?to=%2F")])
def test_a_prompted_mail_password_needs_no_encoding(fairlead, receivers, monkeypatch, user, password):
    monkeypatch.setattr("fairlead_cli.commands.notify.is_interactive", lambda: True)
    monkeypatch.setattr("typer.prompt", lambda *_, **__: password)
    assert fairlead("notify", "add", receivers.smtp_url.replace("://", f"://{user}@")).code == 0
    assert receivers.logins == [(user, password)]


@pytest.mark.parametrize(
    ("login", "option", "is_terminal"),
    [("", "", True), ("a:p@", "", True), ("a@b.test:1/p@", "", True), ("a@", "&pass=p", True), ("a@", "", False)],
)
def test_no_other_mail_url_causes_a_prompt(fairlead, receivers, monkeypatch, login, option, is_terminal):
    monkeypatch.setattr("fairlead_cli.commands.notify.is_interactive", lambda: is_terminal)
    monkeypatch.setattr("typer.prompt", lambda *_, **__: pytest.fail("prompted"))
    url = receivers.smtp_url.replace("://", f"://{login}") + option
    assert fairlead("notify", "add", url, "--skip-test").code == 0


def test_silences(fairlead):
    fairlead("notify", "silence", "2h", "--code", "typo").expect_error("code")
    fairlead("notify", "silence", "2h", "--node", "typo").expect_error("typo")
    fairlead("notify", "silence", "400d").expect_error("365")
    assert fairlead("notify", "silence", "2h", "--code", "node-disk-low").code == 0
    [silence] = read_settings(fairlead)["silences"]
    assert silence["id"] in fairlead("notify", "ls").out
    assert fairlead("notify", "unsilence", silence["id"]).code == 0
    assert read_settings(fairlead)["silences"] == []


def test_a_tenants_destination_replaces_none_of_the_fleet_and_is_removed_with_the_tenant(
    fairlead, beside, spec, receivers
):
    def list_tenants():
        return {item["name"]: item.get("tenant", "") for item in read_settings(fairlead)["destinations"]}

    beside.agent("lab-1")
    plain = spec.read_text()
    spec.write_text(f"{plain}  tenants: {{shop: {{admins: [zoe]}}}}\n")
    assert fairlead("apply", "-f", str(spec)).code == 0
    add = ("notify", "add", receivers.webhook_url, "--skip-test")
    assert (fairlead(*add).code, fairlead(*add, "--tenant", "shop").code) == (0, 0)
    fairlead(*add, "--tenant", "blog").expect_error("tenant ls")
    fairlead(*add, "--name", "shop-json").expect_error("--tenant")
    assert list_tenants() == {"json": "", "shop-json": "lab/shop"}
    spec.write_text(plain)
    assert fairlead("apply", "-f", str(spec), "--yes").code == 0
    assert list_tenants() == {"json": ""}
