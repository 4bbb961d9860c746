"""Temporary network namespaces, in which tests run commands and the agent's real network code."""

import ctypes
import secrets
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

TIMEOUT_SECONDS = 60


@dataclass(frozen=True)
class Namespace:
    name: str

    @property
    def path(self):
        return Path("/run/netns", self.name)

    @property
    def prefix(self):
        return ("ip", "netns", "exec", self.name)

    def run(self, *argv, stdin=""):
        """Run a command in the namespace, and return its output."""
        command = (*self.prefix, *argv)
        result = subprocess.run(
            command, input=stdin, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False
        )
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout

    def shell(self, script):
        return self.run("sh", "-ec", script)

    def call(self, function):
        """Call a function in a thread that has entered the namespace. Its own threads and processes inherit that."""

        def enter_and_call():
            with self.path.open() as namespace:
                assert ctypes.CDLL(None).setns(namespace.fileno(), 0) == 0
            return function()

        with ThreadPoolExecutor(1) as thread:
            return thread.submit(enter_and_call).result(TIMEOUT_SECONDS)


@contextmanager
def create_namespace(pid=""):
    """Create a namespace whose loopback interface is up, or name that of a process. Delete the name afterward."""
    namespace = Namespace(f"fairlead-{secrets.token_hex(4)}")
    arguments = ("attach", namespace.name, pid) if pid else ("add", namespace.name)
    subprocess.run(("ip", "netns", *arguments), check=True, timeout=TIMEOUT_SECONDS)
    try:
        namespace.run("ip", "link", "set", "lo", "up")
        yield namespace
    finally:
        subprocess.run(("ip", "netns", "delete", namespace.name), check=True, timeout=TIMEOUT_SECONDS)
