"""The preflight check of Docker's HTTP proxy settings."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.plan.validation.preflight.context import PreflightContext, PreflightIssue, build_warning
from fairlead_wire.images.proxy import ALL_IPV4_ADDRESSES, RESTART_COMMAND, is_bypassed, is_ipv4_address

REGISTRY_PORT, SEED_PORT = 7072, 7073


def check_proxy(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Warn if Docker does not use the fleet's proxy, or if it sends pulls from the fleet to any proxy."""
    engine, proxy = context.inspection.engine, context.proxy
    if not engine.answers:
        return
    if engine.proxy_restart_pending:
        yield build_warning(
            "Docker has not loaded the change to the fleet's HTTP proxy, because it reads proxy settings only at "
            "startup.",
            _format_restart_remedy(context),
        )
    elif proxy is not None and engine.proxy_installed:
        if (engine.https_proxy, engine.no_proxy) != (proxy.url, ",".join(proxy.no_proxy)):
            yield build_warning(
                f"Docker's own configuration overrides the fleet's HTTP proxy {proxy.url}. Docker uses "
                f"{engine.https_proxy or 'no proxy'} with NO_PROXY={engine.no_proxy}.",
                'Remove "proxies" from /etc/docker/daemon.json, and any proxy flags from dockerd. '
                f"{_format_restart_remedy(context)}",
            )
    else:
        if proxy is not None and engine.https_proxy.removesuffix("/") != proxy.url:
            yield build_warning(
                f"The agent has not installed the fleet's HTTP proxy {proxy.url}.",
                'Upgrade the agent, and check that the node policy does not set "fleet_images" to false. Run '
                "`fairlead cluster events --kind registry-not-trusted` to see write errors.",
            )
        yield from _check_fleet_is_bypassed(context)


def _check_fleet_is_bypassed(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Warn if Docker's own proxy settings also apply to the fleet's registry or to nodes, which may run a seed."""
    engine = context.inspection.engine
    if not engine.https_proxy:
        return
    no_proxy = engine.no_proxy.split(",")
    # Without the entries that are specific to this server, all servers share one scan of the fleet.
    own_names = (context.node.address, context.facts.hostname)
    others = context.fleet.list_proxied_addresses(
        SEED_PORT, (entry for entry in no_proxy if entry.strip() not in own_names)
    )
    targets = (
        *((host, REGISTRY_PORT) for host in context.controllers),
        *((host, SEED_PORT) for host in (context.node.address, *others)),
    )
    if proxied := [host for host, port in targets if host and not is_bypassed(host, port, no_proxy)]:
        entries = dict.fromkeys(ALL_IPV4_ADDRESSES if is_ipv4_address(host) else host for host in proxied)
        yield build_warning(
            f"Docker sends pulls from the fleet (such as from {proxied[0]}) through the HTTP proxy "
            f"{engine.https_proxy}. These pulls fail if the proxy refuses or cannot reach that address.",
            f"Add {','.join(entries)} to Docker's NO_PROXY, or run `fairlead images proxy set` to let Fairlead manage "
            f"the proxy. {_format_restart_remedy(context)}",
        )


def _format_restart_remedy(context: PreflightContext) -> str:
    """Return how to restart Docker on a node, and what that does to its containers."""
    restart = f"Run `{RESTART_COMMAND}` on the server."
    if context.facts.live_restore:
        return f"{restart} Containers keep running, because live-restore is enabled."
    if not context.claimed:
        return f"{restart} The restart stops all containers on the server, because live-restore is disabled."
    return (
        f"{restart} The restart stops all pods on the node, because live-restore is disabled. First enable "
        f"live-restore, or run `fairlead node drain {context.node.name}`."
    )
