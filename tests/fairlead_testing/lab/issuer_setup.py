"""Runs the ACME issuer and Pebble beside an `IngressSetup`. The issuer gets the planner's flags and permissions."""

import json
import re
import sys
from contextlib import ExitStack, contextmanager
from pathlib import Path

from fairlead_testing.lab.ingress_setup import API_PORT, INGRESS, IngressSetup, get_container
from fairlead_testing.lab.workloads import build_ingress, eventually
from fairlead_testing.network_namespace import Namespace, create_namespace
from fairlead_testing.pebble import Pebble, PrivateHosts, fetch_http, fetch_https, run_pebble, run_process
from fairlead_testing.programs import extract_program
from fairlead_wire.protocol import acme

SILENT, FOREIGN = "192.0.2.7", "192.0.2.9"
"""The addresses of no server, and of another web server."""
OWN_SECRETS = f"/api/v1/namespaces/{acme.NAMESPACE}/secrets"
YEAR_SECONDS = 365 * 86400
_APP_PORT = 8000


class IssuerSetup(IngressSetup):
    """`hosts` is the DNS of the issuer, and `pebble.hosts` that of the ACME server."""

    def __init__(self, stack: ExitStack, network: Namespace, directory: Path, lifetime_seconds: int, ingress) -> None:
        super().__init__(stack, network, directory)
        self._issuer_stack = stack.enter_context(ExitStack())
        self.hosts = PrivateHosts(directory / "etc")
        self.hosts.set("traefik.fairlead-ingress", INGRESS)
        self.pebble = self.start_pebble("pebble", lifetime_seconds)
        self._start_web_servers()
        self.ingress_settings = ingress
        self.traefik_objects = self.apply_objects({**ingress, "acme": self.pebble.settings})
        self.start_traefik(self.traefik_objects, INGRESS)

    def start_pebble(self, name: str, lifetime_seconds: int = YEAR_SECONDS, **options) -> Pebble:
        server = run_pebble(self.directory / name, "127.0.0.1", lifetime_seconds, self.network.prefix, **options)
        return self.stack.enter_context(server)

    def start_issuer(self, **settings) -> None:
        """Start the issuer in place of a running one. `settings` override those for `pebble`."""
        self.stop_issuer()
        settings = self.pebble.settings | settings
        objects = self.apply_objects({**self.ingress_settings, "acme": settings})
        container = get_container(objects, "deployment/fairlead-acme/acme-issuer")
        credentials = self.directory / "serviceaccount"
        credentials.mkdir(exist_ok=True)
        (credentials / "token").write_text(self.create_token(acme.NAMESPACE, "acme-issuer"))
        (credentials / "ca.crt").write_text(self.ca.path.read_text())
        (self.directory / "acme-ca.crt").write_text(settings["certificateAuthority"])
        variables = [f"{variable['name']}={variable['value']}" for variable in container["env"]]
        command = (
            *(*self.network.prefix, *self.hosts.prefix, "env", "-i", *variables),
            *("KUBERNETES_SERVICE_HOST=127.0.0.1", f"KUBERNETES_SERVICE_PORT={API_PORT}"),
            extract_program("acme-issuer", "usr/local/bin/acme-issuer"),
            *(*container["args"], f"--service-account={credentials}", f"--ca-file={self.directory}/acme-ca.crt"),
        )
        self.issuer = self._issuer_stack.enter_context(run_process(command, self.directory / "issuer.log"))

    def stop_issuer(self) -> None:
        self._issuer_stack.close()

    def read_peak_memory_mib(self) -> float:
        return int(re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{self.issuer.pid}/status").read_text())[0]) / 1024

    def point_dns(self, name: str, address: str = INGRESS) -> None:
        self.hosts.set(name, address)
        self.pebble.hosts.set(name, address)

    def create_ingress(self, name: str, *hosts: str, namespace="default", path="/", annotations=None, **spec) -> None:
        """Create an Ingress for a web server that responds with "app"."""
        document = build_ingress(name, dict.fromkeys(hosts, "app"))
        document["metadata"]["annotations"] = annotations
        document["spec"] |= spec
        for rule in document["spec"]["rules"]:
            rule["http"]["paths"][0]["path"] = path
        self.request("POST", f"/apis/networking.k8s.io/v1/namespaces/{namespace}/ingresses", document)

    def delete_ingress(self, name: str) -> None:
        self.request("DELETE", f"/apis/networking.k8s.io/v1/namespaces/default/ingresses/{name}")

    def read_report(self):
        text = self.request("GET", acme.STATUS_PATH).get("data", {}).get(acme.REPORT_KEY)
        return json.loads(text) if text else {"total": 0, "problems": []}

    def read_reasons(self) -> dict[str, str]:
        """Return the reported reason codes by hostname."""
        return {problem["host"]: problem["reason"] for problem in self.read_report()["problems"]}

    def fetch_http(self, name: str, path: str = "/", *curl_options: str) -> str:
        return fetch_http(name, INGRESS, path, self.network.prefix, curl_options)

    def fetch_certificate(self, name: str, pebble: Pebble | None = None) -> bytes | None:
        """Return the served certificate if it is from this ACME server and valid."""
        response = fetch_https(name, INGRESS, (pebble or self.pebble).root, self.network.prefix)
        return response and response[1]

    def wait_for_certificate(self, name: str, pebble: Pebble | None = None) -> bytes:
        return eventually(lambda: self.fetch_certificate(name, pebble), f"{name} has a certificate")

    def _start_web_servers(self) -> None:
        (self.directory / "site").mkdir()
        (self.directory / "site/index.html").write_text("app")
        for name, address, port in (("app", "0.0.0.0", _APP_PORT), ("foreign", FOREIGN, 80)):
            self.start(name, sys.executable, "-m", "http.server", "--directory=site", f"--bind={address}", str(port))
        self.create_service("app", _APP_PORT, FOREIGN)


@contextmanager
def run_issuer_setup(directory: Path, lifetime_seconds: int = YEAR_SECONDS, **ingress):
    """Provide an `IssuerSetup` whose issuer has not started yet. `ingress` has other settings of the add-on."""
    with create_namespace() as network, ExitStack() as stack:
        try:
            yield IssuerSetup(stack, network, directory, lifetime_seconds, ingress)
        finally:
            for log in (directory / "issuer.log", directory / "traefik.log"):
                print(log.read_text()[-4000:] if log.exists() else "")
