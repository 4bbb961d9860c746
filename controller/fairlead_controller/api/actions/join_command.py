"""Builds the shell command that installs the agent on a server and joins it to the fleet. No I/O.

The long command needs only a shell and Docker. The short one also needs curl.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from dataclasses import dataclass

from fairlead_controller.model.fleet_image import PlatformImages
from fairlead_controller.wiring.ports import FleetImages
from fairlead_wire.images.platforms import KERNEL_ARCHITECTURES, SUPPORTED_PLATFORMS, get_architecture
from fairlead_wire.images.references import get_repository, normalize_reference
from fairlead_wire.util.hosts import join_address, split_address

DOCKER_CERTS_DIR = "/etc/docker/certs.d"
"""Docker reads trusted CAs from here on every pull. See docs.docker.com/engine/security/certificates."""
LOAD_IMAGE_COMMAND = "`fairlead images bundle load FILE agent --to ssh://root@SERVER`"
PERMANENT_FAILURE_EXIT_CODE = 78
"""EX_CONFIG from sysexits.h. Running the same command again cannot succeed, so deploy/systemd/join.sh stops."""
_DEFINE_FAIL = f'fail() {{ echo "Cannot join: $1." >&2; exit {PERMANENT_FAILURE_EXIT_CODE}; }}'
_CHECK_SNAP = (
    "case $(docker info --format '{{.DockerRootDir}}') in /var/snap/*) "
    'fail \'the Docker snap is not supported. Run "snap remove docker", then install the docker.io or docker-ce '
    "package' ;; esac"
)
"""The snap does not read /etc/docker/certs.d, and it cannot mount the host's directories."""


@dataclass(frozen=True)
class AgentImageSource:
    """The location of the agent's image in the fleet's registry.

    `registry` is "HOST:PORT". `ca_certificate` is the fleet's CA certificate in PEM format. `fallbacks` are the
    registry's other addresses, which may lead to another controller by the time the command runs.
    """

    registry: str
    ca_certificate: bytes
    images: PlatformImages
    fallbacks: tuple[str, ...] = ()

    @property
    def repository(self) -> str:
        """The name of the agent's image in the fleet's registry, without a tag or digest."""
        return f"{self.registry}/{get_repository(next(iter(self.images.values())).reference)}"

    @property
    def pull_reference(self) -> str:
        """The reference by digest of the image for the first platform in alphabetical order."""
        return f"{self.repository}@{self.images[min(self.images)].digest}"


def find_agent_image_source(
    images: FleetImages, reference: str, ca_certificate: bytes, hosts: Sequence[str] = ()
) -> AgentImageSource | None:
    """Return where a joining server can pull the agent's image, or None if the fleet cannot serve it.

    `hosts` are all hosts of the controllers.
    """
    by_platform = images.get_platform_images(reference)
    is_served = images.registry and images.allows_anonymous_pulls
    if not by_platform or not is_served:
        return None
    addresses = dict.fromkeys(join_address(host, split_address(images.registry)[1]) for host in hosts)
    fallbacks = tuple(address for address in addresses if address != images.registry)
    return AgentImageSource(images.registry, ca_certificate, by_platform, fallbacks)


def explain_missing_agent_image(images: FleetImages, reference: str) -> str:
    """Explain why the fleet cannot serve the agent's image, and how to get it onto the server."""
    if not images.registry:
        return (
            f"This controller runs no image registry, so the server cannot pull {reference}. Load the image onto the "
            f"server with {LOAD_IMAGE_COMMAND}."
        )
    if not images.allows_anonymous_pulls:
        return (
            "The controller's registry binary was not built by Fairlead, so only enrolled nodes can pull "
            f"{reference}. This server is not enrolled yet. Load the image onto the server with {LOAD_IMAGE_COMMAND}."
        )
    if normalize_reference(reference) in images.recovering:
        return f"The controller is recovering {reference} from the nodes. Create a new token in a minute."
    return (
        f"The fleet's registry does not have {reference} yet. Import the image bundle for this Fairlead version with "
        "`fairlead images bundle import FILE`, then create a new token. Alternatively, load the image onto the server "
        f"with {LOAD_IMAGE_COMMAND}."
    )


def build_join_command(token: str | None, endpoint: str, image: str, source: AgentImageSource | None = None) -> str:
    """Build the one-line shell command that starts the agent on a server and joins the fleet.

    `endpoint` is one or more enrollment listeners, separated by commas. The first becomes the last `--controller`
    option, which is the one that older agents use.

    The token is written to a file that only root can read, never to arguments or the environment. If it
    is None, the command uses the shell variable `token`.

    Docker never pulls the agent from a public registry, where anyone could own its name. Without a `source`, the image
    must already be on the server.

    The checks run before anything is changed. A subshell keeps a failure from closing the user's shell.
    """
    token_word = '"$token"' if token is None else f"'{token}'"
    save_token = f"(umask 077; mkdir -p /var/lib/fairlead && echo {token_word} > /var/lib/fairlead/join)"
    options = (
        "--name fairlead-agent --pull never --restart always --privileged --network host --pid host --uts host "
        "--log-driver json-file --log-opt max-size=10m --log-opt max-file=3 "
        "--label fairlead.agent=true -v /var/run/docker.sock:/var/run/docker.sock -v /:/host:rslave "
        "-v /var/lib/fairlead:/var/lib/fairlead"
    )
    controllers = " ".join(f"--controller {address}" for address in reversed(endpoint.split(",")))
    run_agent = f"docker run -d {options} {image} run {controllers}"
    steps = (
        (_build_image_selection(source), save_token, _build_pull_command(source, image)) if source else (save_token,)
    )
    return f"({_DEFINE_FAIL}; {_CHECK_SNAP}; {' && '.join(steps)}) && {run_agent}"


def build_join_script(endpoint: str, image: str, source: AgentImageSource) -> bytes:
    """Build the script that the short join command downloads. It has no secret, and reads the token from stdin."""
    return f"read -r token && {build_join_command(None, endpoint, image, source)}".encode()


def build_short_command(token: str, source: AgentImageSource, digest: str) -> str:
    """Build a join command that downloads the script from the fleet's registry, and runs it if it has the digest.

    The server does not have the fleet's CA yet, so the digest replaces the verification of the TLS certificate.
    """
    url = f"https://{source.repository.replace('/', '/v2/', 1)}/blobs/sha256:$d"
    return (
        f'(d={digest.removeprefix("sha256:")};s=$(curl -fsSkgm60 --noproxy \\* "{url}")&&'
        f'[ "$(printf %s "$s"|sha256sum)" = "$d  -" ]||s="echo Bad download;exit 1";'
        f'echo {token}|sh -c "$s")'
    )


def _build_image_selection(source: AgentImageSource) -> str:
    """Build the shell command that sets $m and $i to the manifest digest and ID of the server's agent image."""
    branches = []
    for platform in sorted({*SUPPORTED_PLATFORMS, *source.images}):
        machine = KERNEL_ARCHITECTURES.get(platform, get_architecture(platform))
        if (image := source.images.get(platform)) is None:
            branches.append(
                f"{machine}) fail 'the fleet has no agent image for {platform}. Import a bundle from \"fairlead images "
                f"bundle create --platform {platform}\", then create a new token' ;;"
            )
        elif platform.startswith("linux/"):
            branches.append(f"{machine}) m={image.digest} i={image.image_id} ;;")
    unsupported = f'*) fail "Fairlead supports {" and ".join(KERNEL_ARCHITECTURES.values())}, not $(uname -m)" ;;'
    return f"case $(uname -m) in {' '.join(branches)} {unsupported} esac"


def _build_pull_command(source: AgentImageSource, image: str) -> str:
    """Build the shell command that pulls and tags the agent's image, unless the server already has the same image.

    The pull is by digest, so that no other image can be substituted.

    Docker's image ID is the digest of the configuration or of the manifest, depending on its image store. The CA is
    trusted only for this pull, through a separate file, because other files in that directory belong to an agent or to
    users.
    """
    repository = shlex.quote(source.repository)
    directory = shlex.quote(f"{DOCKER_CERTS_DIR}/{source.registry}")
    if source.fallbacks:
        repository = f'"$r"{shlex.quote(source.repository.removeprefix(source.registry))}'
        directory = f"{DOCKER_CERTS_DIR}/$r"
    name = f"{repository}@$m"
    steps = (
        f"d={directory}",
        'mkdir -p "$d"',
        'trap \'rm -f "$d/joining.crt"; rmdir "$d" "${d%/*}" 2>/dev/null\' EXIT',
        f"printf '%s\\n' {shlex.join(source.ca_certificate.decode().splitlines())} > \"$d/joining.crt\"",
        f"docker pull {name}",
        f"docker tag {name} {image}",
        f"docker rmi {name}",
    )
    local_image_id = f'"$(docker image inspect --format "{{{{.Id}}}}" {image} 2>/dev/null)"'
    pull = f"({' && '.join(steps)})"
    if source.fallbacks:
        pull = f"(for r in {shlex.join((source.registry, *source.fallbacks))}; do {pull} && exit; done; exit 1)"
    return f"case {local_image_id} in $i|$m) ;; *) {pull} ;; esac"
