"""Saves a renewed certificate or new addresses to a context file that other processes may be using.

If two processes still renew at the same time, each writes a complete file with a matching key and certificate. Either
result is valid.
"""

from __future__ import annotations

import json
import os
import stat
from contextlib import suppress
from pathlib import Path

from fairlead.client import contexts
from fairlead.client.contexts import Context
from fairlead.client.endpoints import Announcement, apply_announcement
from fairlead_wire.errors import FairleadError
from fairlead_wire.util.atomic_files import replace_file
from fairlead_wire.util.text_files import read_text

RETRY_SECONDS = 3_600.0
"""How long commands skip renewal after a failed attempt, for example against an older controller."""


class RenewedFile:
    """A context file whose certificate renewal is coordinated between processes by a marker file."""

    def __init__(self, context: Context) -> None:
        self._context = context
        """The content of the file when it was last read or written."""

    @property
    def _path(self) -> Path:
        """The path of the file with symlinks resolved, so that a write does not replace a link."""
        return Path(self._context.file).resolve()

    def renewed_by_others(self) -> Context | None:
        """Return the context in the file if it now has a different certificate for the same fleet, or None."""
        if not self._path.is_file():
            return None
        with suppress(FairleadError):
            stored = contexts.load(Path(self._context.file))
            if stored.fleet_id == self._context.fleet_id and stored.certificate != self._context.certificate:
                self._context = stored
                return stored
        return None

    def has_other_cas(self) -> bool:
        """Return whether another process has changed the trusted CAs in the file."""
        with suppress(FairleadError):
            return self._path.is_file() and contexts.load(self._path).authority != self._context.authority
        return False

    def take_turn(self, now: float) -> bool:
        """Try to acquire the right to renew by creating the marker file.

        Returns False if the context file is not writable, or if another process is renewing it or has tried recently.
        """
        if not self.is_writable():
            return False
        marker = contexts.renewal_mark(self._path)
        try:
            if marker.exists() and abs(now - marker.stat().st_mtime) > RETRY_SECONDS:
                marker.unlink()
            marker.touch(0o600, exist_ok=False)
        except OSError:
            return False
        return True

    def end_turn(self) -> None:
        """Delete the marker file that stops other processes from renewing the client certificate."""
        if self.is_writable():
            contexts.renewal_mark(self._path).unlink(missing_ok=True)

    def store(self, renewed: Context) -> bool:
        """Save a renewed key, client certificate and CA bundle to the context file, keeping its other fields.

        Returns False if the file is read-only, deleted or replaced. Raises `OSError`.
        """
        if not self.is_writable():
            return False
        content = json.loads(read_text(self._path))
        if content["certificate"] != self._context.certificate:
            return False
        changes = {"certificate": renewed.certificate, "key": renewed.key}
        if renewed.authority != self._context.authority:
            changes["authority"] = renewed.authority
        self._write(content | changes)
        self._context = renewed
        return True

    def store_endpoints(self, announcement: Announcement, connected: str) -> None:
        """Save the controller's addresses, unless the file is read-only, deleted or now belongs to another fleet.

        `connected` is the address in use. Raises `OSError`, `ValueError` or `FairleadError`.
        """
        if not self.is_writable():
            return
        stored = contexts.load(self._path)
        updated = apply_announcement(stored, announcement, connected)
        if stored.fleet_id == self._context.fleet_id and updated != stored:
            keys = ("endpoint", "endpoints", "sso_endpoint", "sso_endpoints", "takeover_endpoints")
            changes = {key: getattr(updated, key) for key in keys if getattr(updated, key) != getattr(stored, key)}
            self._write(json.loads(read_text(self._path)) | changes)

    def _write(self, content: dict[str, object]) -> None:
        text, file_stat = json.dumps(content, indent=2) + "\n", self._path.stat()
        # Keep the owner when running under sudo, and keep the group if it can read the file.
        owner = (
            (file_stat.st_uid, file_stat.st_gid)
            if hasattr(os, "fchown") and (file_stat.st_uid != os.geteuid() or file_stat.st_mode & stat.S_IRGRP)
            else None
        )
        replace_file(self._path, text.encode(), file_stat.st_mode & 0o660, owner)

    def is_writable(self) -> bool:
        """Return whether the context file exists and is writable.

        The mode is checked too, because root can write any file.
        """
        path = self._path
        return path.is_file() and bool(path.stat().st_mode & stat.S_IWUSR) and os.access(path, os.W_OK)
