"""The table of Compose keys. The translation checks every key against it, and docs/reference/compose-keys.md lists it.

A row names one or more paths. `*` stands for a name, and the items of a list have the list's path. A path with
`=VALUE` takes precedence for that value. A key that is in no row is refused.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from difflib import SequenceMatcher
from enum import StrEnum

from fairlead_cli.deploy.translation.findings import Findings
from fairlead_cli.deploy.translation.inputs import Project
from fairlead_wire.kubernetes.object_fields import get_map


class Support(StrEnum):
    """The treatment of a key."""

    SUPPORTED = "Supported"
    NO_EFFECT = "No effect"
    REFUSED = "Refused"


@dataclass(frozen=True)
class KeyRule:
    """The treatment of the keys in `paths`, which are separated by spaces."""

    support: Support
    paths: str
    text: str


def _build_rules(support: Support, texts: Mapping[str, str]) -> list[KeyRule]:
    return [KeyRule(support, paths, text) for paths, text in texts.items()]


_USE_MANIFESTS = "Run this service from a Kubernetes manifest."
_SUPPORTED_SERVICE_KEYS = {
    "build image platform profiles extends env_file label_file": "Docker Compose evaluates these.",
    "pull_policy=always pull_policy=never pull_policy=missing pull_policy=if_not_present pull_policy=build": "`always` "
    "also updates the image of a `store`, and `never` requires a local image.",
    "command entrypoint environment working_dir user group_add tty stdin_open read_only init stop_grace_period "
    "cap_add cap_drop extra_hosts dns_opt dns_search shm_size tmpfs": "As in Docker.",
    "container_name hostname links networks.*.aliases": "Other services can resolve these names.",
    "depends_on.*.condition depends_on.*.required depends_on.*.restart": "A service starts when its dependencies are "
    "ready. A dependency with `service_completed_successfully` runs once in each release.",
    "restart deploy.restart_policy.condition": '`"no"` makes a service without ports or a health check run once in '
    "each release. Long-running services always restart.",
    "healthcheck": "Becomes the readiness probe.",
    "expose ports": "The ports at which other services connect. Only a hostname publishes a port.",
    "deploy.endpoint_mode": "With `dnsrr`, the service's name resolves to its containers, on all ports.",
    "scale deploy.replicas deploy.mode=replicated": "The number of containers. Default: 1.",
    "deploy.update_config.order": "`stop-first` stops the old containers before the new ones start. `start-first` "
    "lets both versions of an `app` use its volume.",
    "cpus mem_limit mem_reservation deploy.resources.limits.cpus deploy.resources.limits.memory "
    "deploy.resources.reservations.cpus deploy.resources.reservations.memory": "Resource limits and requests.",
    "volumes.type=volume volumes.type=bind volumes.type=tmpfs volumes.source volumes.target volumes.read_only "
    "volumes.volume.nocopy volumes.volume.subpath volumes.bind.create_host_path volumes.tmpfs.size": "A volume "
    "becomes a PersistentVolumeClaim. A mounted file becomes a read-only copy.",
    "configs.source configs.target configs.mode secrets.source secrets.target secrets.mode": "Read-only files.",
    "security_opt=no-new-privileges security_opt=no-new-privileges:true security_opt=no-new-privileges=true "
    "stop_signal=SIGTERM": "As in Docker.",
    "x-ports": "Publishes a port at a hostname, as in `shop.example.com:8000/https`.",
    "x-fairlead.role": "Overrides the service's role: `app`, `store`, `job` or `cron`.",
    "x-fairlead.check_path": "The path that a release requests from the service's hostnames. Default: `/`.",
    "x-fairlead.schedule x-fairlead.time_zone": "Runs the service on a cron schedule. The default time zone is UTC.",
    "x-fairlead.password x-fairlead.user": "Protects the service's hostnames with HTTP basic authentication. The "
    "default user is `staging`.",
}
_INEFFECTIVE_SERVICE_KEYS = {
    "labels annotations deploy.labels": "Labels do not configure the ingress or any other program. A label "
    "that restricts access to a site is refused.",
    "logging attach": "Kubernetes stores and rotates the logs.",
    "develop pull_refresh_after": "It applies only to Docker Compose.",
    "pull_policy": "Each deployment pulls the images, except those of stores.",
    "stop_signal": "Containers get the image's STOPSIGNAL, or SIGTERM.",
    "ulimits sysctls pids_limit deploy.resources.limits.pids oom_kill_disable oom_score_adj mem_swappiness "
    "memswap_limit storage_opt blkio_config cgroup cgroup_parent cpu_count cpu_percent cpu_period cpu_quota "
    "cpu_rt_period cpu_rt_runtime cpu_shares cpuset isolation security_opt": "The cluster's defaults apply.",
    "dns domainname mac_address network_mode=bridge network_mode=default ipc=private ipc=shareable "
    "networks.*.ipv4_address networks.*.ipv6_address networks.*.link_local_ips networks.*.mac_address "
    "networks.*.priority networks.*.gw_priority networks.*.driver_opts networks.*.interface_name": "The cluster "
    "configures the network. Connect to services by name.",
    "deploy.update_config.parallelism deploy.update_config.delay deploy.update_config.failure_action "
    "deploy.update_config.monitor deploy.update_config.max_failure_ratio deploy.rollback_config "
    "deploy.restart_policy.delay deploy.restart_policy.max_attempts deploy.restart_policy.window": "A failed release "
    "is always undone, and a failed container always restarts.",
    "volumes.consistency volumes.bind.propagation volumes.bind.recursive volumes.bind.selinux volumes.volume.labels "
    "volumes.tmpfs.mode configs.uid configs.gid secrets.uid secrets.gid": "Mounts have no such option, and root owns "
    "the copied files.",
}
_REFUSED_SERVICE_KEYS = {
    "privileged pid ipc uts userns_mode devices device_cgroup_rules use_api_socket": "Services get no access to "
    f"their server. Remove the key if the service works without it. {_USE_MANIFESTS}",
    "network_mode": "Each service has its own IP address. Remove the key, and connect to services by name.",
    "gpus runtime deploy.resources.reservations.devices deploy.resources.reservations.generic_resources "
    "deploy.placement deploy.mode credential_spec": f"Services cannot select servers or hardware. {_USE_MANIFESTS}",
    "volumes_from": "List the named volumes in each service instead.",
    "volumes.type volumes.image": "Use the type `volume`, `bind` or `tmpfs`.",
    "external_links": "Add both services to an external network, and connect to SERVICE.PROJECT.",
    "pre_start post_start pre_stop": "Move the command to the entrypoint, or to a service that runs once.",
    "provider models": "Docker's plugins do not run in a cluster. Add a service with an image instead.",
}
SERVICE_RULES = (
    *_build_rules(Support.SUPPORTED, _SUPPORTED_SERVICE_KEYS),
    *_build_rules(Support.NO_EFFECT, _INEFFECTIVE_SERVICE_KEYS),
    *_build_rules(Support.REFUSED, _REFUSED_SERVICE_KEYS),
)
_SUPPORTED_PROJECT_KEYS = {
    "name services include version": "The project's name is the namespace.",
    "networks.*.name networks.*.external networks.*.driver=bridge": "Only services with a common network can connect "
    "to each other. Projects share a network of the same name.",
    "networks.*.internal": "A service that has only internal networks cannot connect to the internet.",
    "volumes.*.name volumes.*.external volumes.*.driver=local": "An external volume must exist as a "
    "PersistentVolumeClaim.",
    "volumes.*.x-fairlead.size volumes.*.x-fairlead.storage_class": "The size and the StorageClass of a new volume.",
    "configs.*.name configs.*.file configs.*.content configs.*.environment secrets.*.name secrets.*.file "
    "secrets.*.environment": "The content is stored in a Secret.",
    "x-fairlead.directories": "Classifies each mounted directory as `volume`, `files` or `image`.",
}
_INEFFECTIVE_PROJECT_KEYS = {
    "networks.*.driver networks.*.driver_opts networks.*.ipam networks.*.attachable networks.*.enable_ipv4 "
    "networks.*.enable_ipv6 networks.*.labels": "The cluster configures the network.",
    "volumes.*.labels configs.*.labels secrets.*.labels": "No program reads these labels.",
}
_REFUSED_PROJECT_KEYS = {
    "volumes.*.driver volumes.*.driver_opts": "Remove the key, or set the volume's `x-fairlead.storage_class`.",
    "configs.*.external configs.*.template_driver secrets.*.external secrets.*.driver secrets.*.driver_opts "
    "secrets.*.template_driver": "Use `file` or `environment`.",
    "models": "Docker's plugins do not run in a cluster. Add a service with an image instead.",
}
PROJECT_RULES = (
    *_build_rules(Support.SUPPORTED, _SUPPORTED_PROJECT_KEYS),
    *_build_rules(Support.NO_EFFECT, _INEFFECTIVE_PROJECT_KEYS),
    *_build_rules(Support.REFUSED, _REFUSED_PROJECT_KEYS),
)
_UNKNOWN = KeyRule(Support.REFUSED, "", "Fairlead does not know this key or its value. Correct or remove it.")
_OTHER_EXTENSION = KeyRule(Support.NO_EFFECT, "", "It belongs to another program.")
_EXTENSION = "x-fairlead"
_MIN_TYPO_SIMILARITY = 0.85


class _KeyTable:
    def __init__(self, rules: tuple[KeyRule, ...]) -> None:
        self._rules = {path: rule for rule in rules for path in rule.paths.split()}
        keys = [path.partition("=")[0] for path in self._rules]
        self._parents = {key[:index] for key in keys for index, character in enumerate(key) if character == "."}

    def match(self, value: object, pattern: str = "", path: str = "") -> Iterator[tuple[str, KeyRule]]:
        """Yield the path and the rule of each key that is set. `pattern` is the path with `*` for names."""
        if value in (None, False, {}, []):
            return
        if isinstance(value, list):
            for item in value:
                yield from self.match(item, pattern, path)
        elif rule := self._find_rule(pattern, value):
            yield path, rule
        elif isinstance(value, dict) and (not pattern or pattern in self._parents):
            has_names = f"{pattern}.*" in self._parents
            for key, item in value.items():
                yield from self.match(item, _join(pattern, "*" if has_names else key), _join(path, key))
        else:
            yield path, _OTHER_EXTENSION if _is_other_extension(pattern) else _UNKNOWN

    def _find_rule(self, pattern: str, value: object) -> KeyRule | None:
        for_value = self._rules.get(f"{pattern}={value}") if isinstance(value, str) else None
        return for_value or self._rules.get(pattern)


def _is_other_extension(path: str) -> bool:
    """Return whether a key is another program's. A misspelled `x-fairlead` is not, because it can have a password."""
    keys = path.lower().split(".")
    is_own = any(SequenceMatcher(None, key, _EXTENSION).ratio() >= _MIN_TYPO_SIMILARITY for key in keys)
    return keys[-1].startswith("x-") and not is_own


def _join(parent: str, key: str) -> str:
    return f"{parent}.{key}" if parent else key


_SERVICE_TABLE = _KeyTable(SERVICE_RULES)
_PROJECT_TABLE = _KeyTable(PROJECT_RULES)


def check_keys(project: Project, findings: Findings) -> None:
    """Report each key of a project that is not supported."""
    # Other extensions at the top level usually contain YAML anchors, which have taken effect.
    document = {key: value for key, value in project.document.items() if not _is_other_extension(key.replace(".", "-"))}
    matches = [("", path, rule) for path, rule in _PROJECT_TABLE.match(document)]
    for service, spec in project.services.items():
        matches += ((service, path, rule) for path, rule in _SERVICE_TABLE.match(spec))
    for service, path, rule in matches:
        if rule.support is Support.NO_EFFECT:
            findings.add_note("no-effect", service, f"`{path}` has no effect. {rule.text}")
        elif rule.support is Support.REFUSED:
            findings.refuse(f"services.{service}.{path}" if service else path, rule.text)
    _check_extension_types(project, findings)


def _check_extension_types(project: Project, findings: Findings) -> None:
    """Refuse settings that are not text. Compose checks no extension, and reads the password 0123 as 83."""
    sections = {"x-fairlead.directories": get_map(project.document, _EXTENSION).get("directories")}
    for section in ("services", "volumes"):
        for name, spec in get_map(project.document, section).items():
            sections[f"{section}.{name}.{_EXTENSION}"] = get_map(spec).get(_EXTENSION)
    for path, settings in {_EXTENSION: project.document.get(_EXTENSION), **sections}.items():
        if not isinstance(settings, dict | None):
            findings.refuse(path, "It must be a mapping. Write each setting as `KEY: VALUE`, without a dash.")
    for path, settings in sections.items():
        for key, value in get_map(settings).items():
            if not isinstance(value, str):
                findings.refuse(f"{path}.{key}", "It must be a string. Write a value in quotes, or remove the key.")
