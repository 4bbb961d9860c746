"""Adds the fleet's HTTP proxy to the script that joins a server at first boot."""

from __future__ import annotations

from fairlead_wire.images.proxy import DROP_IN, DROP_IN_FILE, ENVIRONMENT_FILE, ProxySettings, render_environment_file

HAND_OVER_COMMAND = f"rm -f {ENVIRONMENT_FILE} {DROP_IN_FILE}"
"""Runs once Docker has loaded the proxy. The agent then installs the same files, and so can remove them later."""


def add_proxy_setup(script: str, proxy: ProxySettings) -> str:
    """Return a join script that first configures the proxy for apt and Docker. `proxy` must have no credentials.

    The script restarts Docker only if Docker runs no containers.
    """
    shebang, _, body = script.partition("\n")
    return f"""{shebang}
# Use the fleet's HTTP proxy for apt and Docker. Docker reads proxy settings only at startup.
export http_proxy='{proxy.url}' https_proxy='{proxy.url}' no_proxy='{",".join(proxy.no_proxy)}'
if [ ! -e /var/lib/fairlead/ledger ]; then
  mkdir -p {ENVIRONMENT_FILE.rpartition("/")[0]} {DROP_IN_FILE.rpartition("/")[0]}
  printf '%s' '{render_environment_file(proxy)}' >{ENVIRONMENT_FILE}
  printf '%s' '{DROP_IN}' >{DROP_IN_FILE}
  if [ -d /run/systemd/system ] && systemctl daemon-reload && command -v docker >/dev/null; then
    if running=$(docker ps -q) && [ -z "$running" ]; then
      echo "Restarting Docker to load the HTTP proxy settings."
      systemctl try-restart docker
    fi
  fi
fi

{body}"""
