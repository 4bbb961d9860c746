"""A developer's machine with Docker, Docker Compose and the CLI, and visitors who count what a site returns."""

from __future__ import annotations

import json
import os
import shlex
import socket
import ssl
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from uuid import uuid4

from fairlead_cli.bringup.kubectl import find_kubectl
from fairlead_cli.lab import product_cli
from fairlead_testing import programs
from fairlead_testing.images.engine_image import get_docker_socket
from fairlead_wire.protocol.holding import HOLD_SECONDS

TIMEOUT_SECONDS = 900
REQUESTS_PER_SECOND = 20


@dataclass(frozen=True)
class Developer:
    """Runs commands in `home`/`project`, with the contexts in `home` and these additional variables."""

    home: Path
    project: str
    variables: Mapping[str, str] = field(default_factory=dict)

    @property
    def directory(self) -> Path:
        return self.home / self.project

    def write(self, files: Mapping[str, str]) -> None:
        for name, text in files.items():
            path = self.directory / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
            path.chmod(0o755 if text.startswith("#!") else 0o644)

    def start(self, line, **options):
        plugin = self.home / ".docker/cli-plugins/docker-compose"
        if not plugin.exists():
            plugin.parent.mkdir(parents=True, exist_ok=True)
            plugin.symlink_to(programs.ensure_compose())
        self.directory.mkdir(parents=True, exist_ok=True)
        tools = filter(None, (product_cli.find_executable("fairlead"), find_kubectl()))
        environment = {
            "HOME": str(self.home),
            "PATH": os.pathsep.join((*(str(Path(tool).parent) for tool in tools), os.environ["PATH"])),
            "DOCKER_HOST": f"unix://{get_docker_socket()}",
            "FAIRLEAD_DEBUG": "1",
            **self.variables,
        }
        print(f"{time.strftime('%X')} {self.home.name}$ {line}", flush=True)
        streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        arguments = ["env", "--default-signal", *shlex.split(line)]
        return subprocess.Popen(arguments, cwd=self.directory, env=environment, text=True, **(streams | options))

    def run(self, line, code=0, stdin=""):
        """Run a command, check its exit code, and return its output."""
        with self.start(line, stdin=subprocess.PIPE) as process:
            try:
                output, errors = process.communicate(stdin, timeout=TIMEOUT_SECONDS)
            finally:
                process.kill()
        print(errors, end="", flush=True)
        assert process.returncode == code, errors or output
        return output

    def succeeds(self, line):
        with self.start(line) as process:
            process.communicate(timeout=TIMEOUT_SECONDS)
        return process.returncode == 0

    def json(self, line, code=0):
        return json.loads(self.run(f"{line} -o json", code))

    def interrupt(self, line, text, number):
        """Send a signal to a command once it has printed `text`, and return its exit code."""
        with self.start(line) as process:
            deadline = threading.Timer(TIMEOUT_SECONDS, process.kill)
            deadline.start()
            try:
                assert any(text in progress for progress in process.stderr), f"`{line}` never printed {text!r}"
                process.send_signal(number)
                return process.wait(60)
            finally:
                deadline.cancel()


def request_page(hostname, address, ca, path="/", headers=None, body=None):
    """Return the status and the body of an HTTPS request. A request with a body is a POST."""
    tls = ssl.create_default_context(cafile=ca)
    with (
        socket.create_connection((address, 443), 2 * HOLD_SECONDS) as plain,
        closing(HTTPConnection(hostname)) as connection,
    ):
        connection.sock = tls.wrap_socket(plain, server_hostname=hostname)
        connection.request("POST" if body else "GET", path, body, headers or {})
        response = connection.getresponse()
        return response.status, response.read().decode()


@contextmanager
def count_pages(hostname, addresses, ca, post_path="", rate=REQUESTS_PER_SECOND):
    """Visit a site through all addresses during the block. Yield a counter of the pages and errors, for afterward.

    With `post_path`, each visitor posts a unique text instead.
    """
    results = []
    is_over = threading.Event()

    def visit(address):
        try:
            status, body = request_page(
                hostname, address, ca, post_path or "/", body=uuid4().hex if post_path else None
            )
            results.append(body if status == 200 else f"status {status}")
        except (OSError, HTTPException) as error:
            results.append(repr(error))

    def keep_visiting():
        with ThreadPoolExecutor(rate * HOLD_SECONDS) as pool:
            count = 0
            while not is_over.wait(1 / rate):
                count += 1
                pool.submit(visit, addresses[count % len(addresses)])

    thread = threading.Thread(target=keep_visiting)
    thread.start()
    pages = Counter()
    try:
        yield pages
    finally:
        is_over.set()
        thread.join()
        pages.update(results)
