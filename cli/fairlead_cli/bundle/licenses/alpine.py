"""Finds an image's Alpine packages and their licenses in apk's database of installed packages. No I/O.

The database has one paragraph for each package, with lines such as `P:busybox`.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from fairlead_cli.bundle.document import BundledPackage
from fairlead_cli.bundle.licenses import spdx

OPERATORS = ("AND", "OR", "WITH")
SPDX_IDENTIFIER = re.compile(r"[A-Za-z0-9][A-Za-z0-9.-]*\+?")
NON_SPDX_NAMES = ("custom", "public-domain", "bsd", "gpl", "gpl2", "gpl2+", "gpl3", "gpl3+", "lgpl")


def parse_installed_packages(database: str) -> Iterator[BundledPackage]:
    """Yield every package in apk's database."""
    for paragraph in database.split("\n\n"):
        fields = {line[0]: line[2:].strip() for line in paragraph.splitlines() if line[1:2] == ":"}
        if name := fields.get("P"):
            yield BundledPackage(
                kind="alpine",
                name=name,
                version=fields.get("V", ""),
                licence=parse_license(fields.get("L", "")),
                architecture=fields.get("A", ""),
                source=fields.get("o") or name,
                source_version=fields.get("V", ""),
            )


def parse_license(text: str) -> str:
    """Convert a package's license field, which is an SPDX expression or a list of names, to an SPDX expression."""
    words = [_convert_word(word) for word in re.findall(r"[()]|[^\s(),]+", text)]
    if not set(words) & set(OPERATORS):
        return spdx.combine_licenses(set(words) - {"(", ")"})
    return " ".join(words).replace("( ", "(").replace(" )", ")")


def _convert_word(word: str) -> str:
    """Convert one operator, parenthesis or license name to its form in an SPDX expression."""
    if word.upper() in (*OPERATORS, "(", ")"):
        return word.upper()
    is_identifier = SPDX_IDENTIFIER.fullmatch(word) and word.lower() not in NON_SPDX_NAMES
    return word if is_identifier else spdx.format_license_ref(word)
