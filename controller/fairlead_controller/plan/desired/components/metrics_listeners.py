"""The addresses at which components serve Prometheus metrics. Health probes use some of them, at 127.0.0.1."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from fairlead_controller.model.spec_sections.nodes import ComponentOptions
from fairlead_controller.plan import ports
from fairlead_controller.plan.component_ports import PORTS
from fairlead_controller.plan.desired.context import NodeContext


@dataclass(frozen=True)
class BindSetting:
    """A component's flag or configuration field for its metrics address. The first of the `formats` is the default."""

    section: str
    name: str
    formats: tuple[str, ...] = ("{}",)

    def build_default(self, node: NodeContext) -> dict[str, str]:
        """Return the setting with the value that applies unless the user overrides it."""
        host = ports.ANY_ADDRESS if node.cluster.spec.spec.monitoring.expose_components else ports.LOCALHOST
        return {self.name: self.formats[0].format(host)}

    def validate_options(self, options: ComponentOptions) -> Iterator[tuple[str, str]]:
        """Yield the spec path and message of a value that changes the port or excludes 127.0.0.1."""
        allowed = [form.format(host) for form in self.formats for host in (ports.ANY_ADDRESS, ports.LOCALHOST)]
        for name, value in getattr(options, self.section).items():
            if name.replace("_", "-") == self.name and value not in allowed:
                yield (
                    f"{self.section}.{name}",
                    f"{value!r} is not supported, because the component must listen on its default port at 127.0.0.1 "
                    f"on every node (use {allowed[0]} or {allowed[1]}, or set spec.monitoring.exposeComponents)",
                )


BIND_ADDRESS = BindSetting("args", "bind-address")
ETCD_METRICS_URLS = BindSetting("args", "listen-metrics-urls", (f"http://{{}}:{ports.ETCD_METRICS}",))
KUBE_PROXY_METRICS_ADDRESS = BindSetting("config", "metricsBindAddress", (f"{{}}:{ports.KUBE_PROXY_METRICS}", "{}"))

METRICS_PORTS: Mapping[str, int] = {
    owner: port.number
    for owner, declared in PORTS.items()
    for port in declared
    if port.monitoring_bind not in (None, port.bind)
}
"""The ports that `monitoring.exposeComponents` opens, by component."""
