"""Generates the first-boot configuration (user data) with which a new server joins the fleet.

Every format installs the same two files. One is a script that only root can read, with the join command from `fairlead
node token create`. The other is a systemd unit that runs the script at each boot until the agent is running.
"""

from __future__ import annotations

import base64
from collections.abc import Mapping
from enum import StrEnum

from fairlead_cli.render.plain_values import format_json, format_yaml
from fairlead_cli.system import shipped_files
from fairlead_wire.images.proxy import DROP_IN, DROP_IN_FILE, ENVIRONMENT_FILE, ProxySettings, render_environment_file

HAND_OVER_COMMAND = f"rm -f {ENVIRONMENT_FILE} {DROP_IN_FILE}"
"""Runs once Docker has loaded the proxy. The agent then installs the same files, and so can remove them later."""

JOIN_SCRIPT_PATH = "/etc/fairlead/join.sh"
JOIN_UNIT = "fairlead-join.service"


class ProvisioningFormat(StrEnum):
    """The supported formats of first-boot configuration."""

    CLOUD_INIT = "cloud-init"
    IGNITION = "ignition"
    SCRIPT = "script"


def render_first_boot_config(config_format: ProvisioningFormat, join: str, proxy: ProxySettings | None = None) -> str:
    """Render the first-boot configuration that runs `join`, the command that `fairlead node token create` prints."""
    packages = (shipped_files.INSTALL / "packages.sh").read_text("utf-8")
    script = fill_template(
        shipped_files.JOIN.read_text("utf-8"),
        {"PACKAGES": packages, "JOIN": f"{HAND_OVER_COMMAND} && {join}" if proxy else join},
    )
    script = add_proxy_setup(script, proxy) if proxy else script
    unit = (shipped_files.UNITS / JOIN_UNIT).read_text("utf-8")
    return {
        ProvisioningFormat.CLOUD_INIT: _render_cloud_init,
        ProvisioningFormat.IGNITION: _render_ignition,
        ProvisioningFormat.SCRIPT: _render_shell_script,
    }[config_format](script, unit)


def fill_template(template: str, values: Mapping[str, str]) -> str:
    """Replace each @NAME@ in the template with its value."""
    for name, value in values.items():
        template = template.replace(f"@{name}@", value.rstrip())
    return template


def _render_cloud_init(script: str, unit: str) -> str:
    """Render a cloud-config document. See docs.cloud-init.io/en/latest/reference/modules.html."""
    files = [
        {"path": JOIN_SCRIPT_PATH, "permissions": "0600", "content": script},
        {"path": f"/etc/systemd/system/{JOIN_UNIT}", "permissions": "0644", "content": unit},
    ]
    start = [["systemctl", "enable", JOIN_UNIT], ["systemctl", "start", "--no-block", JOIN_UNIT]]
    return f"#cloud-config\n{format_yaml({'write_files': files, 'runcmd': start})}\n"


def _render_ignition(script: str, unit: str) -> str:
    """Render an Ignition 3.0.0 config. See coreos.github.io/ignition/configuration-v3_0.

    It enables docker.service because Flatcar starts Docker only on demand, and the agent must run after every boot.
    Since Flatcar 3761, Docker is a system extension that is not present when units are enabled, so that also requires
    the link.
    """
    content = base64.b64encode(script.encode()).decode()
    file = {"path": JOIN_SCRIPT_PATH, "mode": 0o600, "contents": {"source": f"data:;base64,{content}"}}
    units = [{"name": "docker.service", "enabled": True}, {"name": JOIN_UNIT, "enabled": True, "contents": unit}]
    link = {
        "path": "/etc/systemd/system/multi-user.target.wants/docker.service",
        "target": "/usr/lib/systemd/system/docker.service",
        "overwrite": True,
    }
    storage = {"files": [file], "links": [link]}
    config = {"ignition": {"version": "3.0.0"}, "storage": storage, "systemd": {"units": units}}
    return f"{format_json(config)}\n"


def _render_shell_script(script: str, unit: str) -> str:
    """Render a server's first-boot configuration as a shell script that embeds the join script and its systemd unit."""
    return fill_template(shipped_files.FIRST_BOOT.read_text("utf-8"), {"SCRIPT": script, "UNIT": unit})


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
