"""Checks that the .proto files are compatible with every release in tests/released.

Runs `buf breaking`. A release's wire_changes.txt lists the findings that are known to be harmless.
"""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
PROTO = ROOT / "proto"
RELEASES = ROOT / "tests/released"
ALLOWLIST = "wire_changes.txt"


def main(proto: Path = PROTO) -> int:
    results = [check_fairlead_release(proto, path.parent) for path in sorted(RELEASES.glob("*/proto"))]
    return 0 if results and all(results) else 1


def check_fairlead_release(proto: Path, release: Path) -> bool:
    """Print unexpected findings and stale allowlist entries for one release. Return whether there are none."""
    allowlist = release / ALLOWLIST
    lines = allowlist.read_text(encoding="utf-8").splitlines() if allowlist.exists() else []
    allowed = {line for line in lines if line and not line.startswith("#")}
    changes = find_breaking_changes(proto, release / "proto")
    if unexpected := sorted(changes - allowed):
        print(f"These changes break release {release.name}. Revert them or add a new field:", *unexpected, sep="\n  ")
    if stale := sorted(allowed - changes):
        print(f"These changes no longer exist. Remove them from {release.name}/{ALLOWLIST}:", *stale, sep="\n  ")
    return changes == allowed


def find_breaking_changes(proto: Path, released: Path) -> set[str]:
    """Return the findings of `buf breaking` as "file: message", without line numbers."""
    command = ["buf", "breaking", ".", "--against", str(released), "--error-format", "json"]
    result = subprocess.run(command, cwd=proto, capture_output=True, text=True, check=False)
    if result.returncode not in (0, 100):  # buf exits with 100 when it has findings
        sys.exit(result.stderr)
    findings = map(json.loads, result.stdout.splitlines())
    return {": ".join(filter(None, (finding.get("path"), finding["message"]))) for finding in findings}


if __name__ == "__main__":
    sys.exit(main())
