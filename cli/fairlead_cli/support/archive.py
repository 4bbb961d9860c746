"""Packs the collected diagnostics into a .tar.gz file. All content is redacted here."""

from __future__ import annotations

import io
import re
import tarfile
from collections.abc import Iterator

from fairlead_cli.render.plain_values import format_json, format_yaml
from fairlead_cli.support.diagnostics import Diagnostics
from fairlead_cli.support.redaction import REMOVED, Redactor

ROOT_DIRECTORY = "fairlead-support"
CAUTION = """\
Keys, tokens and passwords are redacted when their format or field name identifies them. Other secrets, such as a
password in the text of a log message, are not detected. User, server and cluster names and IP addresses are kept."""


def build_archive(diagnostics: Diagnostics, now: float) -> bytes:
    """Return the redacted diagnostics as a .tar.gz archive."""
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w:gz", compresslevel=6) as archive:
        for path, text in _render_redacted_files(diagnostics):
            data = text.encode(errors="replace")
            # Container names come from nodes and a maintainer unpacks this archive, so sanitize the path.
            entry = tarfile.TarInfo(re.sub(r"[^\w./-]|\.\.", "_", f"{ROOT_DIRECTORY}/{path}"))
            entry.size = len(data)
            entry.mtime = int(now)
            entry.mode = 0o600
            archive.addfile(entry, io.BytesIO(data))
    return content.getvalue()


def _render_redacted_files(diagnostics: Diagnostics) -> Iterator[tuple[str, str]]:
    """Yield the path and redacted text of each file in the support archive."""
    redactor = Redactor()
    redactor.redact_document(list(diagnostics.documents.values()))
    gaps = "\n".join(f"- {redactor.redact_text(gap)}" for gap in diagnostics.gaps) or "Nothing."
    yield (
        "README.txt",
        f"Created by `fairlead fleet support`. {REMOVED} marks a redacted secret.\n\n{CAUTION}\n\nNot "
        f"collected:\n{gaps}\n",
    )
    for path, document in sorted(diagnostics.documents.items()):
        redacted = redactor.redact_document(document)
        text = format_yaml(redacted) if path.endswith(".yaml") else format_json(redacted)
        yield path, text + "\n"
    for path, log in sorted(diagnostics.logs.items()):
        yield path, redactor.redact_text(log)
