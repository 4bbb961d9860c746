"""Makes seeded random changes to a directory tree, and describes a tree independently of the agent's code."""

import hashlib
import os
import shutil
import struct
from pathlib import Path
from random import Random

_NAMES = ("a", "b", "c", "d e", "line\nbreak", os.fsdecode(b"\xff\xfe"), "-rf", "*")
_SIZES = (0, 1, 4096, 4097, 70_000, 300_000, 1_500_000)


def describe_tree(root: Path) -> dict[Path, tuple]:
    """Return the metadata, the hard links and the checksum of each entry, including the root."""
    first_names = {}

    def describe_entry(path):
        status = path.lstat()
        content = (
            path.readlink() if path.is_symlink() else path.is_file() and hashlib.sha256(path.read_bytes()).digest()
        )
        xattrs = {name: os.getxattr(path, name) for name in os.listxattr(path, follow_symlinks=False)}
        first_name = first_names.setdefault(status.st_ino, path.relative_to(root))
        return status.st_mode, status.st_uid, status.st_gid, first_name, status.st_mtime_ns, xattrs, content

    return {path.relative_to(root): describe_entry(path) for path in _list_entries(root)}


def _list_entries(root):
    children = (Path(parent, name) for parent, directories, files in os.walk(root) for name in directories + files)
    return sorted([root, *children])


def change_tree(root: Path, random: Random, count: int) -> None:
    """Apply random changes. The few names make an entry often replace one of another type."""
    for _ in range(count):
        entries = [path for path in _list_entries(root) if not path.is_symlink()]
        directories = [path for path in entries if path.is_dir()]
        files = [path for path in entries if path.is_file()]
        kind = random.choice(("entry", "entry", "data", "metadata"))
        if kind == "data" and files:
            _change_data(random.choice(files), random)
        elif kind == "metadata":
            _change_metadata(random.choice(directories + files), random)
        else:
            _replace_entry(random.choice(directories) / random.choice(_NAMES), directories[1:] + files, random)


def _replace_entry(path, others, random):
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    path.unlink(missing_ok=True)
    others = [other for other in others if other.exists() and other not in path.parents]
    files = [other for other in others if other.is_file()]
    match random.choice(
        ("file", "file", "file", "directory", "directory", "link", "rename", "symlink", "fifo", "none")
    ):
        case "file":
            path.write_bytes(random.randbytes(random.choice(_SIZES)))
        case "directory":
            path.mkdir()
        case "link" if files:
            path.hardlink_to(random.choice(files))
        case "rename" if others:
            random.choice(others).rename(path)
        case "symlink":
            path.symlink_to(random.choice(("missing", "a/b", "./c")))
        case "fifo":
            os.mkfifo(path)


def _change_data(path, random):
    before = path.stat()
    with path.open("r+b") as file:
        match random.choice(("overwrite", "overwrite", "resize", "hole", "hollow")):
            case "overwrite":
                file.seek(random.randrange(before.st_size or 1))
                file.write(random.randbytes(1))
            case "resize":
                file.truncate(random.choice(_SIZES))
            case "hole":
                file.seek(before.st_size + 2_000_000)
                file.write(b"end")
            case "hollow":
                file.truncate(0)
                file.truncate(before.st_size)
    if random.random() < 0.5:
        os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


def _change_metadata(path, random):
    match random.choice(("mode", "owner", "xattr", "acl", "clear")):
        case "mode":
            path.chmod(random.choice((0o700, 0o755, 0o2770, 0o4711)))
        case "owner" if os.geteuid() == 0:
            os.chown(path, random.choice((0, 999)), random.choice((0, 70)))
        case "xattr":
            os.setxattr(path, f"user.{random.choice('xy')}", random.randbytes(random.choice((0, 20))))
        case "acl":
            # The tags are the owner, a named user, the group, the mask and the others.
            rules = ((1, 7, -1), (2, 5, random.randrange(1000, 1005)), (4, 5, -1), (16, 7, -1), (32, 0, -1))
            value = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *rule) for rule in rules)
            kind = random.choice(("access", "default")) if path.is_dir() else "access"
            os.setxattr(path, f"system.posix_acl_{kind}", value)
        case "clear":
            while names := os.listxattr(path):  # XFS lists each ACL under two names
                os.removexattr(path, min(names))
