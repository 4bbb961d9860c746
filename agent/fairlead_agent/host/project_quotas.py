"""The system calls for the project quotas of ext4 and XFS. All of them block, and raise `OSError`."""

from __future__ import annotations

import ctypes
import errno
import fcntl
import os
import struct
from dataclasses import dataclass

_SYS_QUOTACTL_FD = 443
"""The same on amd64 and arm64, since Linux 5.14. Unlike quotactl(2), it needs no block device."""
_PRJQUOTA = 2
_Q_GETQUOTA = 0x800007
_Q_SETQUOTA = 0x800008
_Q_XGETQSTATV = 0x5808
_QIF_BLIMITS = 1
_FS_QSTATV_VERSION1 = 1
_FS_QUOTA_PDQ_ENFD = 0x20
_FS_IOC_FSGETXATTR = 0x801C581F
_FS_IOC_FSSETXATTR = 0x401C5820
_FS_XFLAG_PROJINHERIT = 0x200
_QUOTA_BLOCK_BYTES = 1024
_IF_DQBLK = struct.Struct("=8QI4x")
_FS_QUOTA_STATV = struct.Struct("=bxH156x")
_FSXATTR = struct.Struct("=5I8x")
_libc = ctypes.CDLL(None, use_errno=True)


@dataclass(frozen=True)
class ProjectQuota:
    """The hard limit and the usage of a project. A limit of 0 is unlimited."""

    limit_bytes: int = 0
    used_bytes: int = 0
    inodes: int = 0


class ProjectQuotas:
    """Accesses the file system of an open file. Tests replace this class, because few kernels have project quotas."""

    def are_enforced(self, fd: int) -> bool:
        """Return whether the kernel enforces project quotas on the file system."""
        try:
            state = _call_quotactl(fd, _Q_XGETQSTATV, 0, _FS_QUOTA_STATV.pack(_FS_QSTATV_VERSION1, 0))
        except OSError:  # the error depends on the kernel and the file system
            return False
        return bool(_FS_QUOTA_STATV.unpack(state)[1] & _FS_QUOTA_PDQ_ENFD)

    def read_quota(self, fd: int, project: int) -> ProjectQuota:
        """Return a project's limit and usage."""
        try:
            fields = _IF_DQBLK.unpack(_call_quotactl(fd, _Q_GETQUOTA, project, bytes(_IF_DQBLK.size)))
        except OSError as error:
            if error.errno != errno.ENOENT:  # XFS reports an unused project this way
                raise
            return ProjectQuota()
        return ProjectQuota(fields[0] * _QUOTA_BLOCK_BYTES, fields[2], fields[5])

    def set_limit(self, fd: int, project: int, limit_bytes: int) -> None:
        """Set a project's hard limit, rounded up to a block. 0 removes the limit."""
        blocks = -(-limit_bytes // _QUOTA_BLOCK_BYTES)
        _call_quotactl(fd, _Q_SETQUOTA, project, _IF_DQBLK.pack(blocks, 0, 0, 0, 0, 0, 0, 0, _QIF_BLIMITS))

    def read_inherited_project(self, fd: int) -> int:
        """Return the project that a directory's new entries get, or 0."""
        flags, _, _, project, _ = _read_attributes(fd)
        return project if flags & _FS_XFLAG_PROJINHERIT else 0

    def assign(self, fd: int, project: int, is_inherited: bool) -> None:
        """Move a file or directory into a project. With `is_inherited`, a directory's new entries join it too."""
        flags, extent_size, extents, current, cow_extent_size = _read_attributes(fd)
        new_flags = flags | _FS_XFLAG_PROJINHERIT if is_inherited else flags
        if (flags, current) != (new_flags, project):
            attributes = _FSXATTR.pack(new_flags, extent_size, extents, project, cow_extent_size)
            fcntl.ioctl(fd, _FS_IOC_FSSETXATTR, attributes)


def _read_attributes(fd: int) -> tuple[int, ...]:
    return _FSXATTR.unpack(fcntl.ioctl(fd, _FS_IOC_FSGETXATTR, bytes(_FSXATTR.size)))


def _call_quotactl(fd: int, command: int, project: int, data: bytes) -> bytes:
    buffer = ctypes.create_string_buffer(data, len(data))
    numbers = (_SYS_QUOTACTL_FD, fd, command << 8 | _PRJQUOTA, project)
    if _libc.syscall(*map(ctypes.c_long, numbers), buffer) < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return buffer.raw
