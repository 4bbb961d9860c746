"""What is made of fairlead.api.v1 beside protoc's modules: the reference, and the services of the Python client."""

from __future__ import annotations

from pathlib import Path

from api_files.definitions import ROOT, read
from api_files.reference import reference
from api_files.services import services


def contents() -> dict[Path, str]:
    """Each file as the .proto files give it now."""
    api = read()
    return {ROOT / "docs/api-reference.md": reference(api), ROOT / "proto/fairlead/client/services.py": services(api)}
