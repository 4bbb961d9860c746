"""Delivery with the real Apprise. Requests for public services are recorded instead of sent."""

import json
import subprocess
import sys
from urllib.parse import parse_qs, unquote_plus

import pytest
import requests

from fairlead_controller.notifications.delivery import deliver, request_heartbeat
from fairlead_controller.notifications.sender import send
from fairlead_controller.notifications.urls import normalize_url
from fairlead_testing.notification_receivers import FORMER_ADDRESS, SECRET, run_receivers
from fairlead_wire.protocol.notifications import Delivery, MessageKind

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore:.imghdr. is deprecated")]

TEXT = "<!channel> <b>x</b> & @everyone [a](http://b.test)"


@pytest.fixture
def receivers():
    with run_receivers() as running:
        yield running


@pytest.fixture
def recorded(monkeypatch):
    bodies = []

    def respond(adapter, request, **options):
        body = request.body.decode() if isinstance(request.body, bytes) else request.body
        bodies.append(request.url if "/close" in request.url else body)
        response = requests.Response()
        response.status_code = 200
        response._content = b"ok" if "slack" in request.url else b'{"ok": true, "result": {}, "requestId": "1"}'
        return response

    monkeypatch.setattr(requests.adapters.HTTPAdapter, "send", respond)
    return bodies


async def test_a_failing_destination_blocks_no_other(receivers):
    with run_receivers() as broken:
        broken.status = 503
        urls = (broken.webhook_url, receivers.smtp_url, receivers.webhook_url)
        outcomes = await deliver([Delivery(url, MessageKind.FAILURE, title, TEXT) for title in "ab" for url in urls])
    assert [bool(outcome.error) for outcome in outcomes] == [True, False, False] * 2
    assert "503" in outcomes[0].error
    assert SECRET not in repr(outcomes)
    for messages in (receivers.emails, receivers.posts):
        assert sorted((item.title, item.body.strip()) for item in messages) == [("a", TEXT), ("b", TEXT)]


@pytest.mark.parametrize("option", [f",{FORMER_ADDRESS}", f"&cc={FORMER_ADDRESS}"])
def test_a_rejected_recipient_is_a_warning_and_no_reason_to_repeat_the_message(receivers, option):
    outcome = send(Delivery(receivers.smtp_url + option, body="x"))
    assert (outcome.error, bool(outcome.warning), len(receivers.emails)) == ("", True, 1)


def test_rejecting_the_only_recipient_is_an_error(receivers):
    assert "550" in send(Delivery(receivers.smtp_url.replace(f"{SECRET}@example.test", FORMER_ADDRESS), body="x")).error


@pytest.mark.parametrize("user", ["fleet", "fleet@example.test"])
@pytest.mark.parametrize("password", ["p@w", "a/b#c?d", "12/ab", "p@w.x/y", "a b:c+d", "100%", "a&b=c", "p@w.x?", "@"])
def test_mail_logs_in_with_any_password(receivers, user, password):
    url = normalize_url(receivers.smtp_url.replace("://", f"://{user}:{password}@"))
    assert not send(Delivery(url, body="x")).error
    assert (receivers.logins, len(receivers.emails)) == ([(user, password)], 1)


@pytest.mark.parametrize(
    ("url", "normalized"),
    [
        ("mailtos://a%40b.test:p%2F@smtp.b.test?from=a@b.test", ""),
        ("mailtos://a:p@b.test/c@b.test/d@b.test", ""),
        ("mailtos://a:p@smtp.b.test/c@c.test", ""),
        ("mailto://a:p@postfix:587/c@c.test?from=a@b.test", ""),
        ("mailtos://a@smtp.b.test:587/c@c.test?pass=p", ""),
        ("mailto://postfix:25/c@c.test", ""),
        ("mailtos://a%40b.test:p@c.test?smtp=smtp.c.test", ""),
        ("mailto://smtp.b.test:25/c@b.test?from=a@b.test", ""),
        ("mailto://smtp.b.test:25?from=a@b.test", ""),
        ("mailtos://a:p@smtp.b.test:465?mode=starttls", ""),
        ("mailtos://a:p@smtp.b.test:465", "mailtos://a:p@smtp.b.test:465?mode=ssl"),
        ("mailtos://a@b.test:p@smtp.c.test", "mailtos://a%40b.test:p@smtp.c.test?from=a%40b.test"),
        ("json://a.test/hook?+X-Key=1&-a=2&:b=3&method=PUT", ""),
    ],
)
def test_only_what_apprise_would_misread_is_rewritten(url, normalized):
    assert normalize_url(url) == (normalized or url)


def test_a_webhook_keeps_its_query(receivers):
    assert not send(Delivery(normalize_url(f"{receivers.webhook_url}?token=a%2Fb"), body="x")).error
    assert receivers.paths == [f"/{SECRET}?token=a%2Fb"]


async def test_only_a_redirect_that_repeats_the_message_is_a_delivery(receivers):
    urls = [receivers.webhook_url.replace(SECRET, f"{status}/{SECRET}") for status in (301, 308)]
    moved, repeated = await deliver([Delivery(url, body="x") for url in urls])
    assert ("301" in moved.error, repeated.error, len(receivers.posts)) == (True, "", 1)


@pytest.mark.parametrize(("options", "delay", "is_unconfirmed"), [("", 4.5, False), ("?rto=0.1", 1.0, True)])
def test_a_slow_response_is_awaited_and_a_missing_one_is_unconfirmed(receivers, options, delay, is_unconfirmed):
    receivers.delay_seconds = delay
    outcome = send(Delivery(receivers.webhook_url + options, body="x"))
    assert (bool(outcome.error), outcome.is_unconfirmed) == (is_unconfirmed, is_unconfirmed)


def send_alert(url, *kinds, alert_id="fleet-failure"):
    for kind in kinds:
        assert not send(Delivery(url, kind, "t", "x" * 2_000, alert_id=alert_id)).error


def test_pagerduty_resolves_the_alert_that_it_has_opened(recorded):
    send_alert("pagerduty://routing@api", MessageKind.FAILURE, MessageKind.RESOLVED)
    send_alert("pagerduty://routing@api", MessageKind.RESOLVED, MessageKind.INFO, alert_id="")
    events = [*map(json.loads, recorded)]
    assert [event["event_action"] for event in events] == ["trigger", "resolve"] * 2
    assert [event["dedup_key"] for event in events] == ["fleet-failure"] * 2 + [events[2]["dedup_key"]] * 2
    assert len(events[0]["payload"]["summary"]) <= 1_024


def test_a_further_failure_pages_again(recorded):
    assert not send(
        Delivery("pagerduty://routing@api", MessageKind.FAILURE, "t", "x", alert_id="a", reopens=True)
    ).error
    assert [json.loads(body)["event_action"] for body in recorded] == ["resolve", "trigger"]


def test_opsgenie_closes_the_alert_that_it_has_opened(recorded):
    send_alert("opsgenie://key", MessageKind.INFO, MessageKind.FAILURE, MessageKind.RESOLVED)
    assert [json.loads(body)["alias"] for body in recorded[::2]] == ["fleet-failure"] * 2
    assert recorded[1::2] == ["https://api.opsgenie.com/v2/alerts/fleet-failure/close?identifierType=alias"] * 2


def test_a_title_cannot_add_an_email_header(receivers):
    title = "shop\r\nBcc: other@example.test =?utf-8?q?=41?="
    assert not send(Delivery(receivers.smtp_url, title=title, body="x")).error
    [message] = receivers.emails
    assert "Bcc" not in message.headers
    assert "=41" in message.title


@pytest.mark.parametrize(
    "url", ["https://hooks.slack.com/services/T000/B000/TOKEN", "tgram://123456789:abcdefg_hijklmnop/1234"]
)
def test_text_is_escaped_for_slack_and_telegram(recorded, url):
    assert not send(Delivery(url, title=f"t {TEXT}", body=TEXT)).error
    [body] = map(unquote_plus, recorded)
    assert body.count("&lt;!channel&gt; &lt;b&gt;x&lt;/b&gt; &amp;") == 2
    assert '"mrkdwn": true' not in body


def test_mentions_and_links_are_broken_for_discord(recorded):
    assert not send(Delivery(f"discord://{'1' * 24}/{'a' * 64}", title="t", body=TEXT)).error
    content = json.loads(recorded[0])["content"]
    assert "@everyone" not in content
    assert "](" not in content


@pytest.mark.parametrize(
    "url",
    [
        *(f"{scheme}://" for scheme in ("syslog", "dbus", "gnome", "macosx", "windows", "blink1", "file", "tgram")),
        "https://example.test/hook",
        "slack://T000/B000/TOKEN?TEMPLATE=missing.json",
        "json://example.test/?optional=yes",
        "mailto://example.test?to=a@example.test&pgppub=missing.asc",
        "nonsense",
    ],
)
def test_local_services_and_invalid_urls_are_refused(url):
    assert send(Delivery(url)).is_invalid  # without a body, nothing could be sent


async def test_a_heartbeat_reports_the_status(receivers):
    assert not (await request_heartbeat(receivers.heartbeat_url)).error
    receivers.status = 404
    assert "404" in (await request_heartbeat(receivers.heartbeat_url)).error


def test_the_controller_does_not_load_apprise():
    script = "import sys, fairlead_controller.app, fairlead_controller.process.serve; print('apprise' in sys.modules)"
    assert subprocess.check_output([sys.executable, "-c", script], text=True, timeout=120).strip() == "False"


@pytest.mark.parametrize(("options", "count"), [("", 1), ("?overflow=split", 2)])
def test_a_long_message_fits_the_limit_of_the_service(recorded, options, count):
    assert not send(Delivery(f"pover://{'u' * 30}@{'a' * 30}{options}", title="t", body="x" * 1_500)).error
    assert [len(parse_qs(body)["message"][0]) <= 1_024 for body in recorded] == [True] * count
