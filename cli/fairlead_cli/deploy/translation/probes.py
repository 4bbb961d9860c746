"""Decides how Kubernetes learns that a container is ready.

A startup probe repeats a check quickly until it first passes, so that a release does not wait for a long interval.
Its limit is high, and there is no liveness probe, because Docker does not restart an unhealthy container either.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from itertools import chain

from fairlead_cli.deploy.translation.inputs import Document
from fairlead_cli.deploy.translation.process import escape_arguments
from fairlead_cli.deploy.translation.services import Role, Service, select_tcp
from fairlead_cli.deploy.translation.sites import Site
from fairlead_wire.kubernetes.object_fields import get_map
from fairlead_wire.util.durations import to_seconds

MAX_START_SECONDS = 3600
MAX_PERIOD_SECONDS = 10
PORT_PERIOD_SECONDS = 2
MAX_AWAITED_PORTS = 20
_DOCKER_DEFAULT_SECONDS = 30.0
_DOCKER_DEFAULT_RETRIES = 3
LISTEN_SECONDS = 60
STORE_LISTEN_SECONDS = 180
"""A database can take minutes to initialize its volume."""
_HTTP_CHECK_SECONDS = 60
_HTTP_CHECK = """\
read -r host </etc/hostname
request() {
  if command -v bash >/dev/null; then
    bash -c 'exec 3<>"/dev/tcp/$0/$1" &&
      printf "GET %s HTTP/1.0\\r\\nHost: %s\\r\\nX-Forwarded-Proto: %s\\r\\n\\r\\n" "$4" "$3" "$2" >&3 &&
      read -r line <&3 && echo "$line"' "$host" "$@"
  elif command -v wget >/dev/null; then
    http_proxy= wget -S -T 10 -O /dev/null --header "Host: $3" --header "X-Forwarded-Proto: $2" "http://$host:$1$4"
  else
    echo "HTTP/1.0 200"
  fi 2>&1
}
tries=0
while [ $# -gt 0 ]; do
  response=$(request "$@")
  status=${response#*HTTP/1.? }
  case $response in
    *HTTP/1.?\\ [1-4]*) shift 4; continue ;;
    *HTTP/1.?\\ 500*) tries=$((tries + 4)) ;;
    *HTTP/1.?\\ *) tries=$((tries + 1)) ;;
    *) tries=$((tries + 1)); status= ;;
  esac
  if [ $tries -ge 20 ]; then echo "${status:+statuscode: }${status:-$response}"; exit 1; fi
  sleep 1
done
"""
"""Passes when each site returns a status below 500. Kubernetes' own HTTP probe also rejects 401 and 404.

An open port is not enough for a site. A server such as gunicorn opens its port before it loads the application, so
visitors would wait for a slow release, and get errors from a broken one. The script repeats its request, because the
kubelet reports only the first 25 failures, and a release must see the one with status 500.
"""
_LISTEN_CHECK = """\
seconds=$1
shift
while [ $seconds -gt 0 ]; do
  for table in /proc/net/tcp /proc/net/tcp6; do
    [ -r $table ] && while read -r _ address _ state _; do
      case $state:$address in 0A:??????7F:* | 0A:00000000000000000000000001000000:*) continue ;; esac
      case $state:${*:-${address#*:}} in 0A:*${address#*:}*) exit 0 ;; esac
    done <$table
  done
  seconds=$((seconds - 1))
  sleep 1
done
exit 0
"""
"""Waits until the pod listens on one of the given ports, or on any if none is given. Loopback does not count.

The check always passes in the end, because a worker can inherit `expose`, or be a dependency, without listening.
"""


def build_probes(service: Service, role: Role, sites: Sequence[Site]) -> Document:
    """Return a container's probes: its health check, or else a request for its sites, or else a wait for a port."""
    first_sites = {site.port: site for site in reversed(sites)}
    connect = {"tcpSocket": {"port": min(first_sites, default=0)}}
    if command := find_health_command(service):
        probes = _build_health_probes(service, command)
        if sites:  # A health check also passes if the hostname has the wrong port, or the port is on localhost.
            probes["startupProbe"] = _build_startup_probe(connect, 1, PORT_PERIOD_SECONDS)
        return probes
    if not sites:
        return _build_listen_probe(service, role)
    first_check: Document = connect
    if service.image.has_shell:
        requests = ((str(port), site.scheme, site.hostname, site.check_path) for port, site in first_sites.items())
        first_check = _build_script_check(_HTTP_CHECK, *chain.from_iterable(sorted(requests)))
    return {
        "startupProbe": _build_startup_probe(first_check, 1, _HTTP_CHECK_SECONDS),
        "readinessProbe": {**connect, "periodSeconds": PORT_PERIOD_SECONDS, "timeoutSeconds": PORT_PERIOD_SECONDS},
    }


def _build_listen_probe(service: Service, role: Role) -> Document:
    """Return the probe of an unpublished service to which others may connect. No port that it waits for is a guess."""
    ports = select_tcp(service.declared_ports)
    has_port = ports or (select_tcp(service.image_ports) and (role is Role.STORE or not service.has_own_command))
    is_disabled = get_map(service.spec, "healthcheck").get("disable") or _get_test(service)[:1] == ["NONE"]
    if is_disabled or not (has_port or service.needed_by):
        return {}
    if not service.image.has_shell:
        connect = {"tcpSocket": {"port": min(ports, default=0)}}
        return {"startupProbe": _build_startup_probe(connect, 1, PORT_PERIOD_SECONDS)} if len(ports) == 1 else {}
    seconds = STORE_LISTEN_SECONDS if role is Role.STORE and has_port else LISTEN_SECONDS
    numbers = [f"{port:04X}" for port in ports] if len(ports) <= MAX_AWAITED_PORTS else []
    check = _build_script_check(_LISTEN_CHECK, str(seconds), *numbers)
    return {"startupProbe": _build_startup_probe(check, 1, 2 * seconds)}


def _build_script_check(script: str, *arguments: str) -> Document:
    return {"exec": {"command": escape_arguments(["/bin/sh", "-c", script, "sh", *arguments])}}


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
        return to_seconds(own.get(key, "")) or nanoseconds / 1e9 or _DOCKER_DEFAULT_SECONDS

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
