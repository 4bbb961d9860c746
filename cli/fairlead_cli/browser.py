"""This machine's browser: whether it would trust a site, and opening a link that has a secret in it."""

from __future__ import annotations

import html
import os
import socket
import ssl
import sys
import threading
import webbrowser
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import NamedTemporaryFile
from urllib.parse import urlsplit

HANDSHAKE_SECONDS = 2.0


def is_trusted(url: str) -> bool:
    """Whether it answers, with a certificate that this machine's authorities take."""
    place = urlsplit(url)
    try:
        with (
            socket.create_connection((place.hostname, place.port or 443), HANDSHAKE_SECONDS) as plain,
            ssl.create_default_context().wrap_socket(plain, server_hostname=place.hostname),
        ):
            return True
    except OSError:
        return False


def has_screen() -> bool:
    """Without one, Python would start a browser for text in this terminal."""
    return sys.platform != "linux" or any(os.environ.get(name) for name in ("DISPLAY", "WAYLAND_DISPLAY", "BROWSER"))


@contextmanager
def opening(link: str) -> Iterator[None]:
    """By a private file that leads there, for as long as the block lasts: everybody can read a browser's arguments.

    It lies in the home folder, since Ubuntu's browsers see neither /tmp nor hidden folders.
    """
    home = Path.home() if os.access(Path.home(), os.W_OK) else None
    with NamedTemporaryFile("w", prefix="fairlead-sign-in-", suffix=".html", dir=home) as page:
        print(f'<meta http-equiv="refresh" content="0; url={html.escape(link)}">', file=page, flush=True)
        # Some browsers are waited for until they end.
        threading.Thread(target=webbrowser.open, args=[Path(page.name).as_uri()], daemon=True).start()
        yield
