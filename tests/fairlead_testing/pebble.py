"""Runs Pebble, Let's Encrypt's ACME server for tests. It resolves only the names that a test gives it. Needs root."""

import json
import ssl
import subprocess
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from fairlead_testing.agent.http_server import DirectoryCa
from fairlead_testing.lab.workloads import eventually
from fairlead_testing.ports import reserve_port
from fairlead_testing.programs import ensure_pebble

_MOUNT_SCRIPT = 'mount --bind "$0/hosts" /etc/hosts; mount --bind "$0/nsswitch.conf" /etc/nsswitch.conf; exec "$@"'


class PrivateHosts:
    """A hosts file that replaces DNS for the programs that start with `prefix`."""

    def __init__(self, directory: Path) -> None:
        directory.mkdir()
        (directory / "nsswitch.conf").write_text("hosts: files\n")
        self._path = directory / "hosts"
        self._path.touch()
        self._addresses = {}
        self.prefix = ("unshare", "--mount", "sh", "-ec", _MOUNT_SCRIPT, str(directory))

    def set(self, name: str, *addresses: str) -> None:
        self._addresses[name] = addresses
        lines = (f"{address} {host}\n" for host, values in self._addresses.items() for address in values)
        self._path.write_text("".join(lines))


@dataclass(frozen=True)
class Pebble:
    """A running server. `server_ca` verifies its API, and `root` the certificates that it issues."""

    url: str
    server_ca: Path
    root: Path
    hosts: PrivateHosts
    log: Path

    @property
    def settings(self):
        """The value of `spec.addons.ingress.acme` for this server."""
        return {"email": "ops@example.test", "directory": self.url, "certificateAuthority": self.server_ca.read_text()}

    def count_orders(self) -> int:
        return self.log.read_text().count("Added order")

    def count_validations(self, name: str) -> int:
        return self.log.read_text().count(f"Attempting to validate w/ HTTP: http://{name}:")


@contextmanager
def run_process(command, log: Path, **options):
    """Run a program until the end of the block, and append its output to `log`."""
    with log.open("a") as output, subprocess.Popen(command, stdout=output, stderr=output, **options) as process:
        try:
            yield process
        finally:
            process.kill()


@contextmanager
def run_pebble(directory: Path, address: str, lifetime_seconds: int, prefix=(), reuses_authorizations=False):
    """Provide a Pebble server at `address`. `prefix` is the command that enters its network namespace."""
    directory.mkdir()
    ca, hosts = DirectoryCa(directory), PrivateHosts(directory / "etc")
    certificate = ca.issue_leaf("pebble", address)
    api, management = (f"{address}:{reserve_port()}" for _ in range(2))
    config = {
        "listenAddress": api,
        "managementListenAddress": management,
        "certificate": str(certificate),
        "privateKey": str(certificate.with_suffix(".key")),
        "httpPort": 80,
        "keyAlgorithm": "ecdsa",
        "profiles": {"default": {"validityPeriod": lifetime_seconds}},
    }
    (directory / "config.json").write_text(json.dumps({"pebble": config}))
    variables = ("PEBBLE_VA_NOSLEEP=1", f"PEBBLE_AUTHZREUSE={100 if reuses_authorizations else 0}")
    command = (*prefix, *hosts.prefix, "env", *variables, ensure_pebble(), f"-config={directory}/config.json")
    pebble = Pebble(f"https://{api}/dir", ca.path, directory / "root.crt", hosts, directory / "log")
    fetch_root = (*prefix, *build_curl(ca.path), "--fail", "--output", pebble.root, f"https://{management}/roots/0")
    with run_process(command, pebble.log):
        eventually(lambda: subprocess.call(fetch_root, timeout=30) == 0, "Pebble responds")
        yield pebble


def build_curl(ca: Path):
    return ("curl", "--silent", "--noproxy", "*", "--max-time", "5", "--cacert", str(ca))


def fetch_https(name: str, address: str, ca: Path, prefix=()):
    """Return the page and the certificate's DER encoding if curl verifies the certificate, and otherwise None."""
    options = ("--fail", "--resolve", f"{name}:443:{address}", "--write-out", "\n\n%{certs}", f"https://{name}/")
    result = subprocess.run((*prefix, *build_curl(ca), *options), capture_output=True, text=True, timeout=30)
    if result.returncode:
        return None
    page, _, chain = result.stdout.partition("\n\n")
    leaf = chain[chain.index(ssl.PEM_HEADER) : chain.index(ssl.PEM_FOOTER)] + ssl.PEM_FOOTER
    return page.strip(), ssl.PEM_cert_to_DER_cert(leaf)


def fetch_http(name: str, address: str, path: str = "/", prefix=(), options=()) -> str:
    """Return the status of a plain HTTP request, followed by the target of a redirect."""
    options += ("--resolve", f"{name}:80:{address}", "--output", "/dev/null", "-w", "%{http_code} %{redirect_url}")
    command = (*prefix, "curl", "--silent", "--noproxy", "*", "--max-time", "5", *options, f"http://{name}{path}")
    return subprocess.run(command, capture_output=True, text=True, timeout=30).stdout.strip()
