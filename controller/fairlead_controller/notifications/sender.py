"""Sends notifications with Apprise, in a process that exits afterward.

The controller's own process never loads Apprise, and a service that hangs cannot outlive the deadline. Each message
has a thread, so none can block another. Apprise's log can contain parts of a URL, so an error is only classified and
never quoted.
"""

from __future__ import annotations

import logging
import os
import re
import secrets
import socket
import sys
import threading
import time
from dataclasses import replace
from pathlib import Path
from typing import Any

import apprise
import requests  # noqa: TID251 - Apprise sends with it
from apprise.plugins import url_to_dict
from apprise.plugins.opsgenie import OPSGENIE_API_LOOKUP

from fairlead_wire.protocol.notifications import (
    SEND_TIMEOUT_SECONDS,
    UNCONFIRMED,
    Delivery,
    MessageKind,
    Outcome,
    decode_deliveries,
    encode_outcome,
)
from fairlead_wire.util import happy_eyeballs
from fairlead_wire.util.terminal_text import escape_controls

PLAIN_SCHEMES = frozenset(
    {"form", "forms", "gotify", "json", "jsons", "gotifys", "mailgun", "mailto", "mailtos", "ntfy", "ntfys"}
    | {"opsgenie", "pagerduty", "pover", "sendgrid", "signal", "signals", "slack", "telegram", "tgram", "twilio"}
)
"""The services that show plain text, or for which Apprise escapes it."""
MARKUP_SCHEMES = frozenset(
    {"discord", "gchat", "matrix", "matrixs", "mmost", "mmosts", "rocket", "rockets", "workflow", "workflows", "zulip"}
)
"""The services that interpret mentions and links in any text. Other schemes are refused, because some run programs,
or write to this server's devices, desktop or log."""
REFUSED_OPTIONS = ("template", "pgp", "attach", "format", "optional", "retry")
"""Prefixes of URL options that read local files, interpret text as markup, or hide a failure."""
READ_TIMEOUT_SECONDS = SEND_TIMEOUT_SECONDS - 2
_PAGING_SCHEMES = ("opsgenie", "pagerduty")
_PAGERDUTY_SUMMARY_LENGTH = 1_024
_REPEATING_REDIRECTS = (307, 308)
_ASSET = apprise.AppriseAsset(app_id="Fairlead", app_desc="Fairlead", async_mode=False, interpret_emojis=False)
_REFUSED_COPY = "SMTP recipient "
"""Apprise logs this if a mail server has accepted a message for some addresses in `cc` or `bcc`, but not for all."""
_CAUSE = "Socket Exception"
_UNANSWERED = re.compile("Read timed out|unexpectedly closed: .*timed out")
_MARKUP = re.compile(r"(?<!\w)@(?=\S)|<(?=\S)|\](?=\()")
_STATUS = re.compile(r"error=(\d{3})\b|Exception: [({].*?\b([45]\d\d), b['\"]")
_ZERO_WIDTH_SPACE = "\u200b"
_OUTPUT_LOCK = threading.Lock()


def send_file(path: str) -> None:
    """Send the deliveries in a file, or on standard input for "-", and print a line for each outcome."""
    deliveries = decode_deliveries(sys.stdin.buffer.read() if path == "-" else Path(path).read_bytes())
    for delivery in deliveries:
        os.environ.update({f"{scheme}_proxy": value for scheme, value in delivery.proxies})
    happy_eyeballs.enable_in_urllib3()
    vars(socket)["create_connection"] = happy_eyeballs.create_connection  # for SMTP
    _limit_redirects()
    url_to_dict("json://localhost")  # loads the plugins before the deadline starts
    threads = [threading.Thread(target=_send_and_print, args=item, daemon=True) for item in enumerate(deliveries)]
    deadline = time.monotonic() + SEND_TIMEOUT_SECONDS
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(max(0.0, deadline - time.monotonic()))


def _limit_redirects() -> None:
    """Follow only the redirects that repeat the request. After the others, a GET without the message would succeed."""
    get_target = requests.Session.get_redirect_target

    def get_target_if_repeated(session: requests.Session, response: requests.Response) -> Any:
        return get_target(session, response) if response.status_code in _REPEATING_REDIRECTS else None

    setattr(requests.Session, "get_redirect_target", get_target_if_repeated)  # noqa: B010 - mypy rejects the assignment


def _send_and_print(index: int, delivery: Delivery) -> None:
    outcome = send(delivery)
    with _OUTPUT_LOCK:
        print(encode_outcome(index, outcome), flush=True)


def send(delivery: Delivery) -> Outcome:
    """Validate a delivery's URL, and send its message."""
    # Only the debug records have the cause of a failure. They also have secrets, so they must reach no handler.
    logger = logging.getLogger("apprise")
    logger.setLevel(logging.DEBUG)
    logger.propagate = False
    try:
        return _send(delivery)
    except Exception as error:  # a traceback could contain the URL
        return Outcome(f"Apprise failed with {type(error).__name__}.")


def _send(delivery: Delivery) -> Outcome:
    url = delivery.url
    parsed = url_to_dict(url)
    if refusal := _find_refusal(url, parsed):
        return Outcome(refusal, is_invalid=True)
    assert parsed is not None
    scheme = parsed["schema"]
    service: Any = apprise.Apprise.instantiate(url, asset=_ASSET)
    if service is None or not getattr(service, "smtp_host", True):
        return Outcome(f"A part that {scheme}:// requires is missing from the URL, or is invalid.", is_invalid=True)
    if not delivery.body:
        return Outcome(service=scheme)
    options = parsed.get("qsd", ())
    if "overflow" not in options:
        # The service would refuse a long message. A single SMS would end before the next step.
        service.overflow_mode = apprise.OverflowMode.SPLIT if scheme == "twilio" else apprise.OverflowMode.TRUNCATE
    if "rto" not in options:
        service.socket_read_timeout = READ_TIMEOUT_SECONDS
    notify = _page if scheme in _PAGING_SCHEMES else _notify
    return replace(notify(service, delivery, scheme), service=scheme)


def _page(service: Any, delivery: Delivery, scheme: str) -> Outcome:
    """Open or close the alert of a paging service. A test or an advice has no resolution, so it is closed at once."""
    opens = delivery.kind is not MessageKind.RESOLVED
    if not (opens or delivery.alert_id):
        return Outcome()  # Other concerns keep the alert open.
    alert_id = delivery.alert_id or f"fairlead-{secrets.token_hex(8)}"
    if scheme == "pagerduty":
        service.action, service.dedup, service.body_maxlen = "map", alert_id, _PAGERDUTY_SUMMARY_LENGTH
    else:
        service.action, service.alias = "new", alert_id
    if delivery.reopens:
        _close_alert(service, delivery, scheme, alert_id)  # If this fails, the message still updates the alert.
    outcome = _notify(service, delivery, scheme) if opens else Outcome()
    if outcome.error or delivery.kind not in (MessageKind.RESOLVED, MessageKind.INFO):
        return outcome
    return _close_alert(service, delivery, scheme, alert_id)


def _close_alert(service: Any, delivery: Delivery, scheme: str, alert_id: str) -> Outcome:
    if scheme == "pagerduty":
        return _notify(service, replace(delivery, kind=MessageKind.RESOLVED), scheme)
    # Apprise closes only the Opsgenie alerts that the same process has opened.
    url = f"{OPSGENIE_API_LOOKUP[service.region_name]}/{alert_id}/close"
    is_closed, _ = service._fetch(requests.post, url, {"source": "Fairlead"}, {"identifierType": "alias"})
    return Outcome() if is_closed else Outcome("The service did not close the alert.")


def _notify(service: Any, delivery: Delivery, scheme: str) -> Outcome:
    reached = []
    # A plugin calls this for each recipient that has accepted the message, and with `per_message` for its icon.
    service.mark_delivered = lambda key, per_message=False: reached.append(not per_message)
    client = apprise.Apprise(asset=_ASSET)
    client.add(service)
    # A mail program would decode "=?" in a subject as the start of an encoded word.
    title = " ".join(_keep_literal(delivery.title, scheme).split()).replace("=?", "= ?")
    body = _keep_literal(delivery.body, scheme)
    plain = apprise.NotifyFormat.TEXT
    result = client.notify(body, title, delivery.kind.value, body_format=plain, log_level=logging.DEBUG)
    if result:
        return Outcome()
    log = "\n".join(item.message for item in result.logs() if item.level != "DEBUG" or item.message.startswith(_CAUSE))
    if any(reached) or _REFUSED_COPY in log:
        return Outcome(warning=f"Only some recipients got the message. {_classify_failure(log)}")
    return UNCONFIRMED if _UNANSWERED.search(log) else Outcome(_classify_failure(log))


def _find_refusal(url: str, parsed: dict[str, Any] | None) -> str:
    if not parsed:
        if url.lower().startswith(("http://", "https://")):
            return "The URL belongs to no known service. For a webhook, use jsons://HOST/PATH, or json:// for HTTP."
        return "The URL is not a valid Apprise URL."
    if parsed["schema"] not in PLAIN_SCHEMES | MARKUP_SCHEMES:
        return f"The service is not supported. Use one of: {', '.join(sorted(PLAIN_SCHEMES | MARKUP_SCHEMES))}."
    for option in REFUSED_OPTIONS:
        if any(name.lower().startswith(option) for name in parsed.get("qsd", ())):
            return f"The URL option `{option}` is not supported."
    return ""


def _keep_literal(text: str, scheme: str) -> str:
    """Escape control characters, and break the mentions and links that the service would interpret."""
    text = escape_controls(text)
    return _MARKUP.sub(rf"\g<0>{_ZERO_WIDTH_SPACE}", text) if scheme in MARKUP_SCHEMES else text


def _classify_failure(log: str) -> str:
    if status := _STATUS.search(log):
        code = status[1] or status[2]
        if code.startswith("3"):
            return f"The service redirected the message with status {code}. Use the final URL, such as its HTTPS form."
        return f"The service refused the message with status {code}."
    if "CERTIFICATE_VERIFY_FAILED" in log:
        return "The service's TLS certificate is not trusted."
    if "connection" in log.lower():
        return "The connection to the service failed."
    return "The service did not accept the message."
