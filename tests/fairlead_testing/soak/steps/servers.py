"""The replacement of a running server, the loss of the controller's server, and the images that must survive it."""

from __future__ import annotations

import re
import time

from fairlead_testing.install_servers import parse_firewall_advice
from fairlead_testing.lab.installed_cluster import INSTALL_OPTIONS
from fairlead_testing.lab.lost_server import SSH_OPTIONS, can_take_over
from fairlead_testing.lab.systemd_servers import enable_ufw, get_server_address, run_on_server
from fairlead_testing.soak.application import CLAIM
from fairlead_testing.soak.checks import assert_cluster_is_settled
from fairlead_testing.soak.cluster import CLUSTER, LAB, Soak
from fairlead_testing.soak.history import Probe
from fairlead_testing.soak.pushed_images import push_new_image, run_image
from fairlead_testing.soak.step import Step

REPOSITORY = "fairlead-test/page"


def push_and_run(soak: Soak) -> None:
    """Start pods right after a push, as a CI job does. The second push replaces the image of the same tag."""
    reference = f"{REPOSITORY}:{time.time_ns()}"
    for _ in range(2):
        page = push_new_image(soak, reference)
        assert run_image(soak, reference, soak.model.members) == dict.fromkeys(soak.model.members, page)


def replace_running_node(soak: Soak) -> None:
    """Replace the controller's server, which also has the volume, with one command."""
    old = soak.model.controller
    if soak.find_volume_node() != old:
        soak.move_volume(old)
    soak.wait_for(
        "the other servers can take over",
        lambda: all(can_take_over(node) for node in soak.model.members if node != old),
    )
    new = _add_spare_server(soak)
    command = f"fairlead node replace {old} --with {new} {SSH_OPTIONS}"
    for node, rules in parse_firewall_advice(soak.user.read_output(f"{command} --dry-run"), "ufw").items():
        run_on_server(node, "\n".join(rules))
    preview = soak.user.json(f"{command} --dry-run")
    assert any(CLAIM in step for step in preview["first_steps"])
    _open_control_plane_ports("\n".join(preview["impact"]["warnings"]))
    image = f"{REPOSITORY}:before-handover"
    page = push_new_image(soak, image)
    soak.swap_member(old, new)
    soak.workload.history.problems += soak.check_leaks()
    old_pods = soak.workload.request_api("GET", f"/api/v1/nodes/{old}")["spec"]["podCIDR"]
    soak.user.run(command)
    soak.model.controller = preview["controller_successor"].removeprefix("nodes/")
    assert run_on_server(old, "cat /var/lib/fairlead-controller/replaced-by") == soak.get_address(soak.model.controller)
    assert soak.find_volume_node() == new
    assert run_image(soak, image, [new]) == {new: page}
    soak.remove_from_proxy(old)
    assert_cluster_is_settled(soak)
    soak.reinstall_server(old)
    # A removed server has no leak guard, and its kernel still handles the last packets of its connections.
    soak.workload.history.problems += soak.check_leaks(ignored=(get_server_address(LAB, old), old_pods))
    soak.user.run(f"fairlead kubeconfig {CLUSTER} --merge")


def _add_spare_server(soak: Soak) -> str:
    node = soak.model.spare
    enable_ufw(node)
    command = f"fairlead node add {node} --cluster {CLUSTER} {INSTALL_OPTIONS}"
    soak.installed.follow_firewall_advice(command)
    soak.user.run(command)
    soak.add_to_proxy(node)
    return node


def _open_control_plane_ports(preview: str) -> None:
    """Follow the warnings of a preview, because ufw has only the rules of a worker for the new server."""
    advice = re.findall(r"will wait for (\S+)\. .*?Run `(.*?)`", preview)
    assert advice, preview
    for node, script in advice:
        run_on_server(node, script)


STEPS = [
    Step("replace-node", replace_running_node, {Probe.VOLUME: 180}),
    Step("push", push_and_run),
]
