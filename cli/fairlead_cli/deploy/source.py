"""Identifies the repository of a project, so that two projects with the same directory name stay apart.

This module reads Git's configuration file, because a CI container often has no Git, or Git distrusts the owner of the
checkout. The root commit is not an identity: a shallow clone has none, and copies of a template share it.
"""

from __future__ import annotations

import re
from pathlib import Path

MAX_LOCAL_CLONES = 4
_REMOTE = re.compile(r'^\s*\[remote "(.*)"\][^\[]*?^\s*url\s*=\s*"?(.*?)"?\s*$', re.MULTILINE)
# These directories distinguish the SSH and HTTPS addresses of Azure DevOps and Bitbucket.
_PROTOCOL_PARTS = re.compile(r"^/v3(?=(/[^/]+){3})|/(_git|scm)(?=/)|(/?\.git)?/*$")


def find_checkout(directory: Path) -> Path:
    """Return the real path of the Git checkout that contains a directory, or else of the directory."""
    real = directory.resolve()
    return next((path for path in (real, *real.parents) if (path / ".git").exists()), real)


def find_repository(directory: Path, depth: int = 0) -> tuple[Path, str]:
    """Return the root of a directory's checkout, and the repository's address. Without a remote, that is its path."""
    root = find_checkout(directory)
    git = root / ".git"
    if git.is_file():  # A worktree or a submodule.
        git = root / _read_text(git).removeprefix("gitdir: ")
        git = (git / _read_text(git / "commondir")).resolve()
    remotes = dict(_REMOTE.findall(_read_text(git / "config")))
    url = remotes.get("origin") or next(iter(remotes.values()), "")
    if not url:
        return root, str(git.parent if git.name == ".git" else root)
    if re.match("(?!file:)[^/]*:", url):
        return root, _normalize_url(url)
    origin = (root / url.removeprefix("file://")).resolve()
    is_checkout = origin.name == ".git" or (origin / ".git").exists()
    return root, find_repository(origin, depth + 1)[1] if is_checkout and depth < MAX_LOCAL_CLONES else str(origin)


def identify_source(directory: Path) -> str:
    """Return a text such as `acme/shop/backend` that is equal in all clones of a repository."""
    root, repository = find_repository(directory)
    return Path(repository, directory.resolve().relative_to(root)).as_posix()


def _normalize_url(url: str) -> str:
    """Return the path of a remote. The host is omitted, because it can be an SSH alias that only one machine has."""
    _, has_scheme, rest = url.lower().rpartition("://")
    address = rest.rpartition("@")[2].partition("?")[0]
    path = address.partition("/" if has_scheme else ":")[2].lstrip("/")
    return _PROTOCOL_PARTS.sub("", f"/{path}").lstrip("/")


def _read_text(path: Path) -> str:
    try:
        return path.read_text(encoding="utf-8", errors="replace").strip()
    except OSError:
        return ""
