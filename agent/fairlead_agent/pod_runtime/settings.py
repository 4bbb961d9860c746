"""Translates Docker's mirrors, insecure registries, proxy and OCI runtimes into files for containerd. No I/O."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import PurePosixPath
from typing import Any
from urllib.parse import urlsplit

from fairlead_wire.protocol.pod_runtimes import (
    CONTAINERD_CONFIG_VERSION,
    CONTAINERD_ENVIRONMENT,
    CONTAINERD_HANDLERS,
    CONTAINERD_HOME,
    CONTAINERD_HOSTS,
    CONTAINERD_STATE,
    CRI_RUNTIME_PLUGIN,
    build_runc_handler,
)
from fairlead_wire.util.toml import render_toml

HANDLER_DIRECTORY = f"{CONTAINERD_HOME}/handlers"
_PROXY_KEYS = {"HTTP_PROXY": "http-proxy", "HTTPS_PROXY": "https-proxy", "NO_PROXY": "no-proxy"}
_HANDLER_NAME = re.compile("(?!runc$)[a-z0-9-]+")


@dataclass(frozen=True)
class DockerSettings:
    """Docker's response to GET /info, its daemon.json, its environment, and its certificate files by registry."""

    info: Mapping[str, Any]
    config: Mapping[str, Any] = field(default_factory=dict, repr=False)
    environment: Mapping[str, str] = field(default_factory=dict, repr=False)
    certificates: Mapping[str, Sequence[str]] = field(default_factory=dict)


def render_files(docker: DockerSettings) -> dict[str, str]:
    """Return the content of each file by its path on the host."""
    return dict(
        (*_render_registries(docker), *_render_handlers(docker), (CONTAINERD_ENVIRONMENT, _render_proxy(docker)))
    )


def _render_registries(docker: DockerSettings) -> Iterator[tuple[str, str]]:
    """Yield a hosts.toml for Docker Hub's mirrors and for each insecure registry."""
    config = docker.info.get("RegistryConfig") or {}
    insecure = [name for name, index in (config.get("IndexConfigs") or {}).items() if not index.get("Secure", True)]
    urls_by_registry = {name: [f"https://{name}", f"http://{name}"] for name in insecure if "/" not in name}
    for registry, urls in (urls_by_registry | {"docker.io": config.get("Mirrors") or []}).items():
        if hosts := {url: _build_host(docker, urlsplit(url).netloc, insecure) for url in urls}:
            yield f"{CONTAINERD_HOSTS}/{registry}/hosts.toml", render_toml({"host": hosts})


def _build_host(docker: DockerSettings, host: str, insecure: Sequence[str]) -> dict[str, object]:
    files = docker.certificates.get(host, ())
    return {
        "capabilities": ["pull", "resolve"],
        "skip_verify": host in insecure or None,
        "ca": [path for path in files if path.endswith(".crt")] or None,
        "client": [[path, f"{path.removesuffix('.cert')}.key"] for path in files if path.endswith(".cert")] or None,
    }


def _render_proxy(docker: DockerSettings) -> str:
    """Return the proxy variables. As in Docker, daemon.json takes precedence over the environment."""
    configured, inherited = docker.config.get("proxies") or {}, docker.environment
    values = {
        name: configured.get(key) or inherited.get(name) or inherited.get(name.lower())
        for name, key in _PROXY_KEYS.items()
    }
    return "".join(f"{name}={value}\n" for name, value in values.items() if value and value.isprintable())


def _render_handlers(docker: DockerSettings) -> Iterator[tuple[str, str]]:
    """Yield the files that make each of Docker's additional runtimes available to RuntimeClasses."""
    handlers: dict[str, object] = {}
    driver = docker.info.get("CgroupDriver", "")
    for name in sorted(filter(_HANDLER_NAME.fullmatch, docker.info.get("Runtimes") or ())):
        # Docker does not report a shim's type and options.
        runtime = docker.info["Runtimes"][name] | (docker.config.get("runtimes") or {}).get(name, {})
        program, arguments = runtime.get("path") or name, runtime.get("runtimeArgs") or ()
        path = f"{HANDLER_DIRECTORY}/{name}"
        if shim := runtime.get("runtimeType"):
            handlers[name] = {"runtime_type": shim, "options": runtime.get("options")}
            continue
        yield path, f'#!/bin/sh\nexec {shlex.join((program, *arguments))} "$@"\n'
        handlers[name] = build_runc_handler(path, driver)
        if PurePosixPath(program).name == "runsc":  # gVisor does not start under the runc shim
            yield f"{path}.toml", render_toml({"binary_name": path, "root": f"{CONTAINERD_STATE}/runsc"})
            options = {"TypeUrl": "io.containerd.runsc.v1.options", "ConfigPath": f"{path}.toml"}
            handlers[name] = {"runtime_type": "io.containerd.runsc.v1", "options": options}
    default = docker.info.get("DefaultRuntime")
    section = {"default_runtime_name": default if default in handlers else None, "runtimes": handlers}
    plugins = {CRI_RUNTIME_PLUGIN: {"containerd": section}} if handlers else None
    yield CONTAINERD_HANDLERS, render_toml({"version": CONTAINERD_CONFIG_VERSION, "plugins": plugins})
