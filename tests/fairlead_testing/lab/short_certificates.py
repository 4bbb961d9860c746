"""Makes a lab's controller issue short-lived component certificates first. The product has no option for that.

All certificates from the first half of `LIFETIME_SECONDS` have the same start and expiry. The agents renew them at half
of their lifetime, as always, and then get ordinary certificates.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import Any

from fairlead_controller.pki import cluster, signing
from fairlead_wire.protocol.assignment import CertificateSpec

LIFETIME_SECONDS = 450
"""client-go rereads its certificate 5 minutes after a component starts, which must be between renewal and expiry."""

_STARTUP_HOOK = f"""\
import sys

if "serve" in sys.orig_argv:
    sys.path.append({str(Path(__file__).parents[2])!r})
    from {__name__} import shorten_first_certificates

    shorten_first_certificates()
"""


def write_startup_hook(directory: Path) -> None:
    """Write the module that patches each controller that has `directory` in its PYTHONPATH."""
    (directory / "sitecustomize.py").write_text(_STARTUP_HOOK, "utf-8")


def shorten_first_certificates() -> None:
    """Patch the signing of component certificates in this process."""
    sign = cluster.sign_planned_certificate
    start = 0

    def sign_briefly(rings: Any, name: str, spec: CertificateSpec, csr: bytes, stamp: signing.IssueStamp) -> bytes:
        nonlocal start
        start = start or int(stamp.now)
        if stamp.now < start + LIFETIME_SECONDS / 2:
            spec = replace(spec, days=LIFETIME_SECONDS / 86_400)
            stamp = replace(stamp, now=start)
        return sign(rings, name, spec, csr, stamp)

    signing.BACKDATE_PERIOD = timedelta(0)  # a backdated certificate would be past half of its lifetime at once
    cluster.sign_planned_certificate = sign_briefly
