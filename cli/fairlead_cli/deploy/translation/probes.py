"""Decides how Kubernetes learns that a container is ready.

A startup probe repeats a check quickly until it first passes, so that a release does not wait for a long interval.
Its limit is high, and there is no liveness probe, because Docker does not restart an unhealthy container either.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

from fairlead_cli.deploy.translation.inputs import Document
from fairlead_cli.deploy.translation.process import escape_arguments
from fairlead_cli.deploy.translation.services import Service, parse_seconds, select_tcp
from fairlead_wire.kubernetes.object_fields import get_map

MAX_START_SECONDS = 3600
MAX_PERIOD_SECONDS = 10
PORT_PERIOD_SECONDS = 2
_DOCKER_DEFAULT_SECONDS = 30.0
_DOCKER_DEFAULT_RETRIES = 3
_HTTP_CHECK = """\
read -r host </etc/hostname
for port; do
  if command -v bash >/dev/null; then
    response=$(bash -c 'exec 3<>"/dev/tcp/$0/$1" && printf "GET / HTTP/1.0\\r\\nHost: localhost\\r\\n\\r\\n" >&3 &&
      read -r line <&3 && echo "$line"' "$host" "$port")
  elif command -v wget >/dev/null; then
    response=$(http_proxy= wget -S -T 20 -O /dev/null --header "Host: localhost" "http://$host:$port/" 2>&1)
  else
    exit 0
  fi
  case $response in *HTTP/1.?\\ [1-4]*) ;; *) echo "$response"; exit 1; esac
done
"""
"""Passes when each port returns an HTTP status below 500. Kubernetes' own HTTP probe also rejects 401 and 404.

An open port is not enough for a site. A server such as gunicorn opens its port before it loads the application, so
visitors would wait for a slow release, and get errors from a broken one.
"""


def build_probes(service: Service, site_ports: Sequence[int], mentioned_ports: Sequence[int]) -> Document:
    """Return a container's probes: its health check, or else a check of its port, or else none."""
    if command := find_health_command(service):
        probes = _build_health_probes(service, command)
        if site_ports:  # A health check also passes if the hostname has the wrong port, or the port is on localhost.
            probes["startupProbe"] = _build_startup_probe(
                {"tcpSocket": {"port": site_ports[0]}}, 1, PORT_PERIOD_SECONDS
            )
        return probes
    is_disabled = get_map(service.spec, "healthcheck").get("disable") or _get_test(service)[:1] == ["NONE"]
    ports = site_ports or ([] if is_disabled else _guess_ports(service, mentioned_ports))
    if not ports:
        return {}
    connect = {"tcpSocket": {"port": ports[0]}}
    first_check: Document = connect
    if site_ports and service.image.has_shell:
        first_check = {"exec": {"command": escape_arguments(["/bin/sh", "-c", _HTTP_CHECK, "sh", *map(str, ports)])}}
    return {
        "startupProbe": _build_startup_probe(first_check, 1, _DOCKER_DEFAULT_SECONDS),
        "readinessProbe": {**connect, "periodSeconds": PORT_PERIOD_SECONDS, "timeoutSeconds": PORT_PERIOD_SECONDS},
    }


def find_health_command(service: Service) -> list[str]:
    """Return the command of the health check from Compose or from the image, or an empty list."""
    kind, *arguments = _get_test(service) or ["NONE"]
    if kind == "NONE" or get_map(service.spec, "healthcheck").get("disable"):
        return []
    if kind == "CMD-SHELL":
        return [*(service.image.config.get("Shell") or ("/bin/sh", "-c")), *arguments]
    return arguments


def _get_test(service: Service) -> list[str]:
    own = get_map(service.spec, "healthcheck").get("test")
    return list(own or get_map(service.image.config, "Healthcheck").get("Test") or ())


def _build_health_probes(service: Service, command: list[str]) -> Document:
    own = get_map(service.spec, "healthcheck")
    inherited = get_map(service.image.config, "Healthcheck")

    def read_seconds(key: str) -> float:
        nanoseconds = inherited.get(key.title(), 0)
        return parse_seconds(own.get(key, "")) or nanoseconds / 1e9 or _DOCKER_DEFAULT_SECONDS

    retries = own.get("retries") or inherited.get("Retries") or _DOCKER_DEFAULT_RETRIES
    period = min(math.ceil(read_seconds("interval")), MAX_PERIOD_SECONDS)
    check = {"exec": {"command": escape_arguments(command)}}
    readiness = {
        **check,
        "periodSeconds": period,
        "timeoutSeconds": math.ceil(read_seconds("timeout")),
        # A container may fail its check for as long as in Docker.
        "failureThreshold": min(math.ceil(read_seconds("interval") * retries / period), MAX_START_SECONDS),
    }
    return {"startupProbe": _build_startup_probe(check, 2, read_seconds("timeout")), "readinessProbe": readiness}


def _build_startup_probe(check: Document, period: int, timeout: float) -> Document:
    limits = {"timeoutSeconds": math.ceil(timeout), "failureThreshold": MAX_START_SECONDS // period}
    return {**check, "periodSeconds": period, **limits}


def _guess_ports(service: Service, mentioned: Sequence[int]) -> list[int]:
    """Return the ports on which an unpublished service should listen, most certain first.

    A worker often shares the image of a web server, so the image's port counts only for a dependency that runs the
    image's own command.
    """
    exposed = select_tcp(service.image_ports)
    if declared := select_tcp(service.declared_ports):
        return sorted(declared, key=lambda port: (port not in mentioned, port not in exposed))
    if len(mentioned) == 1:
        return list(mentioned)
    return exposed if len(exposed) == 1 and service.needed_by and not service.has_own_command else []
