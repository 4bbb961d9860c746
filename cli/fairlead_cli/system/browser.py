"""Checks whether the local browser would trust a site, and opens links that contain a secret."""

from __future__ import annotations

import html
import os
import ssl
import sys
import threading
import webbrowser
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import NamedTemporaryFile
from urllib.parse import urlsplit

from fairlead_wire.util.happy_eyeballs import create_connection

HANDSHAKE_TIMEOUT_SECONDS = 2.0


def is_trusted(url: str) -> bool:
    """Return whether the URL responds with a TLS certificate that this machine's CAs trust."""
    url_parts = urlsplit(url)
    try:
        with (
            create_connection(
                (url_parts.hostname or "", url_parts.port or 443), HANDSHAKE_TIMEOUT_SECONDS
            ) as tcp_socket,
            ssl.create_default_context().wrap_socket(tcp_socket, server_hostname=url_parts.hostname),
        ):
            return True
    except OSError:
        return False


def has_display() -> bool:
    """Return whether a graphical browser can be started.

    Without a display, Python would start a text browser in this terminal.
    """
    return sys.platform != "linux" or any(os.environ.get(name) for name in ("DISPLAY", "WAYLAND_DISPLAY", "BROWSER"))


@contextmanager
def open_secret_link(link: str) -> Iterator[None]:
    """Open a link in the browser through a private redirect file that exists until the block exits.

    The link is not passed as an argument, because every user can read a process's arguments. The file is in the home
    directory, because Ubuntu's browsers cannot read /tmp or hidden directories.
    """
    home = Path.home() if os.access(Path.home(), os.W_OK) else None
    with NamedTemporaryFile("w", prefix="fairlead-sign-in-", suffix=".html", dir=home) as page:
        print(f'<meta http-equiv="refresh" content="0; url={html.escape(link)}">', file=page, flush=True)
        # With some browsers, `webbrowser.open` blocks until they exit.
        threading.Thread(target=webbrowser.open, args=[Path(page.name).as_uri()], daemon=True).start()
        yield
