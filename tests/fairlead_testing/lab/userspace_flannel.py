"""Gives a lab server a flannel that needs no WireGuard module, because lab servers share this machine's kernel.

The program is the pinned flannel, except that it creates its interface with wireguard-go. It interoperates with nodes
that use the kernel module. `python -m fairlead_testing.lab.userspace_flannel` fills the cache.
"""

from __future__ import annotations

import base64
import re
import shutil
import time
import tomllib
from pathlib import Path

from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.builder.go.build import build_binaries
from fairlead_cli.builder.recipe import GoModule
from fairlead_cli.images.progress import StepReporter, ignore_progress
from fairlead_cli.lab.host import docker

NAME, PROGRAM = "userspace-flannel", "flanneld"
FLANNEL_MODULE = Path(__file__).parents[3] / "deploy/images/go/flannel"
SOURCE = Path(__file__).with_name(NAME) / "userspace.go"
SUBSTITUTION = """
[[trimmed.flannel.substitutions]]
file = "pkg/backend/wireguard/device.go"
old = "err := netlink.LinkAdd(wglan)"
new = "err := addUserspaceLink(wglan)"
"""
REPLACE_IMAGE_SCRIPT = """
docker create --name userspace {image}
docker cp /flanneld userspace:/opt/bin/flanneld
docker commit userspace {image}
docker rm userspace; rm /flanneld
"""
# Upstream's flannel image has no client for a Unix socket.
_QUERY_PEERS = """\
socket=/proc/$(docker inspect -f '{{.State.Pid}}' fairlead-flannel)/root/run/wireguard/flannel-wg.sock
docker exec -i fairlead-agent socat -t5 - UNIX-CONNECT:$socket"""


def ensure_program() -> Path:
    """Return the path of the modified flanneld, compiling it if it is not cached."""
    builder, step = ImageBuilder(), StepReporter(NAME, ignore_progress, time.monotonic)
    with builder.cache.create_scratch_dir() as scratch:
        directory = shutil.copytree(FLANNEL_MODULE, scratch / NAME)
        package = directory / "_instead/flannel/pkg/backend/wireguard"
        package.mkdir()
        shutil.copy(SOURCE, package)
        settings = directory / "module.toml"
        settings.write_text(settings.read_text() + SUBSTITUTION)
        module = GoModule.model_validate(tomllib.loads(settings.read_text()))
        return build_binaries(NAME, module, directory, [PROGRAM], builder.ensure_toolchain(), builder.cache, step)[
            PROGRAM
        ]


def install(node: str) -> None:
    """Replace the program in the flannel image of a lab server."""
    [image] = ImageBuilder().recipes.recipes["flannel"].images
    docker.run("cp", str(ensure_program()), f"{node}:/flanneld")
    docker.run("exec", node, "sh", "-ec", REPLACE_IMAGE_SCRIPT.format(image=image), timeout=120)


def list_peers(node: str) -> dict[str, list[str]]:
    """Return the allowed CIDRs of each peer by public key, or no peers while flannel is not running."""
    result = docker.run_on_node(node, _QUERY_PEERS, stdin="get=1\n\n")
    return {
        base64.b64encode(bytes.fromhex(peer[:64])).decode(): re.findall(r"allowed_ip=(\S+)", peer)
        for peer in result.output.split("public_key=")[1:]
    }


if __name__ == "__main__":
    print(ensure_program())
