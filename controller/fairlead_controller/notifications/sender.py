"""Sends notifications with Apprise, in a process that exits afterward.

The controller's own process never loads Apprise, and a service that hangs cannot outlive the deadline. Each URL has a
thread, which sends its messages in order and stops at the first failure. Apprise's log can contain parts of a URL, so
an error is only classified and never quoted.
"""

from __future__ import annotations

import logging
import os
import re
import socket
import sys
import threading
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import apprise
from apprise.plugins import url_to_dict

from fairlead_wire.protocol.notifications import (
    SEND_TIMEOUT_SECONDS,
    Delivery,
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
    url_to_dict("json://localhost")  # loads the plugins before the deadline starts
    threads = [
        threading.Thread(target=_send_in_order, args=(deliveries, url), daemon=True)
        for url in {delivery.url for delivery in deliveries}
    ]
    deadline = time.monotonic() + SEND_TIMEOUT_SECONDS
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(max(0.0, deadline - time.monotonic()))


def _send_in_order(deliveries: Sequence[Delivery], url: str) -> None:
    outcome = Outcome()
    for index, delivery in enumerate(deliveries):
        if delivery.url == url:
            outcome = outcome if outcome.error else send(delivery)
            with _OUTPUT_LOCK:
                print(encode_outcome(index, outcome), flush=True)


def send(delivery: Delivery) -> Outcome:
    """Validate a delivery's URL, and send its message."""
    try:
        return _send(delivery)
    except Exception as error:  # a traceback could contain the URL
        return Outcome(f"Apprise failed with {type(error).__name__}.")


def _send(delivery: Delivery) -> Outcome:
    parsed = url_to_dict(delivery.url)
    if refusal := _find_refusal(delivery.url, parsed):
        return Outcome(refusal, is_invalid=True)
    assert parsed is not None
    scheme = parsed["schema"]
    asset = apprise.AppriseAsset(app_id="Fairlead", app_desc="Fairlead", async_mode=False, interpret_emojis=False)
    service = apprise.Apprise.instantiate(delivery.url, asset=asset)
    if service is None:
        return Outcome(f"A part that {scheme}:// requires is missing from the URL, or is invalid.", is_invalid=True)
    if not delivery.body:
        return Outcome(service=scheme)
    if "overflow" not in parsed.get("qsd", ()):
        # A refused message would block the later ones. A single SMS would end before the next step.
        service.overflow_mode = apprise.OverflowMode.SPLIT if scheme == "twilio" else apprise.OverflowMode.TRUNCATE
    client = apprise.Apprise(asset=asset)
    client.add(service)
    # A mail program would decode "=?" in a subject as the start of an encoded word.
    title = " ".join(_keep_literal(delivery.title, scheme).split()).replace("=?", "= ?")
    body = _keep_literal(delivery.body, scheme)
    plain = apprise.NotifyFormat.TEXT
    result = client.notify(body, title, delivery.kind.value, body_format=plain, log_level=logging.DEBUG)
    if result:
        return Outcome(service=scheme)
    errors = (entry.message for entry in result.logs() if entry.level != "DEBUG" or "Exception" in entry.message)
    return Outcome(_classify_failure("\n".join(errors)), service=scheme)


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
        return f"The service refused the message with status {status[1] or status[2]}."
    if "CERTIFICATE_VERIFY_FAILED" in log:
        return "The service's TLS certificate is not trusted."
    if "connection" in log.lower():
        return "The connection to the service failed."
    return "The service did not accept the message."
