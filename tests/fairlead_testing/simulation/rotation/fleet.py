"""A simulated fleet that checks, whenever a container starts or the database changes, that no party is locked out."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from functools import cache

import yaml
from cryptography import x509

from fairlead_agent.runtime.port import ContainerStatus
from fairlead_controller.model.security.keys import IDENTITY
from fairlead_controller.pki.signing import encode_public_key
from fairlead_controller.plan import paths
from fairlead_controller.plan.catalog import APISERVER, CONTROLLER_MANAGER, ETCD, KUBELET
from fairlead_controller.plan.desired.components.kube_apiserver import SIGNING_KEY, VERIFYING_KEY
from fairlead_testing.agent.fake_runtime import FakeContainer
from fairlead_testing.simulation.server import SimulatedServer
from fairlead_testing.simulation.upgrade.fleet import UpgradeFleet
from fairlead_wire.protocol.actions import Action, ActionKind
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.security.identity import load_key

Files = dict[str, bytes]
_ENCRYPTION_FLAG = "--encryption-provider-config="
_READS_CA_AT_STARTUP = {ETCD: "etcd", APISERVER: "etcd", CONTROLLER_MANAGER: "cluster"}


@dataclass
class RotationFleet(UpgradeFleet):
    """A fleet whose components keep the files that they read at startup.

    `stored_keys` has the IDs of the keys that Secrets in etcd may be encrypted with. `pod_token_keys` has, by node, the
    public keys that may have signed the tokens of its pods.
    """

    stored_keys: set[str] = field(default_factory=set)
    pod_token_keys: dict[str, set[bytes]] = field(default_factory=dict)
    _loaded: dict[tuple[str, str], Files] = field(default_factory=dict)

    def list_encryption_keys(self) -> list[list[str]]:
        """Return the key IDs of each running API server. The first one encrypts."""
        return [_list_key_ids(container, files) for container, files in self._list_running(APISERVER)]

    def read_files(self, path: str) -> set[bytes]:
        """Return the different contents that a file has on the servers."""
        return {server.host.files[path].content for server in self._list_members() if path in server.host.files}

    def _create_server(self, number: int) -> SimulatedServer:
        server = super()._create_server(number)
        capabilities = (*server.facts.capabilities, Capability.ROTATION.value, Capability.SECURE_DEFAULTS.value)
        server.facts = server.host.host_facts = replace(server.facts, capabilities=capabilities)
        on_start = server.engine.on_start

        def load_files(container: FakeContainer) -> None:
            on_start(container)
            self._loaded[server.name, container.id] = {path: file.content for path, file in server.host.files.items()}
            if container.component == KUBELET:
                self.pod_token_keys[server.name] = set()
            self._check_keys()

        server.engine.on_start, server.on_rewrite = load_files, self._rewrite_secrets
        return server

    def _track_phase(self) -> None:
        super()._track_phase()
        self._check_keys()

    def _rewrite_secrets(self, action: Action) -> None:
        if action.kind is ActionKind.REWRITE_SECRETS:
            self.stored_keys = {key_ids[0] for key_ids in self.list_encryption_keys()}

    def _list_members(self) -> list[SimulatedServer]:
        """Return the servers to which the invariants apply."""
        return [node.server for node in self.nodes if node.is_powered]

    def _list_running(self, component: str) -> Iterator[tuple[FakeContainer, Files]]:
        for server in self._list_members():
            for container in server.engine.all():
                files = self._loaded.get((server.name, container.id))
                if container.component == component and container.status is ContainerStatus.RUNNING and files:
                    yield container, files

    # Invariants

    def _check_keys(self) -> None:
        for violation in (*self._check_encryption(), *self._check_tokens(), *self._check_certificates()):
            self.record_violation(violation)

    def _check_encryption(self) -> Iterator[str]:
        key_lists = self.list_encryption_keys()
        self.stored_keys |= {key_ids[0] for key_ids in key_lists}
        for key_ids in key_lists:
            if missing := self.stored_keys - set(key_ids):
                yield f"an API server with the keys {key_ids} cannot read Secrets that have {missing}"

    def _check_tokens(self) -> Iterator[str]:
        apiservers = [files for _, files in self._list_running(APISERVER)]
        signers = {_derive_public_key(files[SIGNING_KEY]) for files in apiservers}
        for node, keys in self.pod_token_keys.items():
            keys |= signers
            if any(key not in files[VERIFYING_KEY] for key in keys for files in apiservers):
                yield f"an API server refuses tokens that pods on {node} may have"

    def _check_certificates(self) -> Iterator[str]:
        for name, path in paths.CA_FILES.items():
            readers = (component for component, ca in _READS_CA_AT_STARTUP.items() if ca == name)
            loaded = {files[path] for component in readers for _, files in self._list_running(component)}
            for server in self._list_members():
                for spec in server.loop.view.assignment.certificates if hasattr(server, "loop") else ():
                    file = server.host.files.get(spec.path) if spec.authority == name else None
                    bundles = self.read_files(path) | loaded if file and file.content else ()
                    if any(not _is_trusted(file.content, bundle) for bundle in bundles):
                        yield f"{spec.path} on {server.name} is not trusted everywhere"


def _list_key_ids(container: FakeContainer, files: Files) -> list[str]:
    flag = next((flag for flag in container.spec.args if flag.startswith(_ENCRYPTION_FLAG)), None)
    return _parse_key_ids(files[flag.removeprefix(_ENCRYPTION_FLAG)]) if flag else [IDENTITY.id]


@cache
def _parse_key_ids(configuration: bytes) -> list[str]:
    [resource] = yaml.safe_load(configuration)["resources"]
    providers = (next(iter(provider.values())) for provider in resource["providers"])
    return [key["name"] for provider in providers for key in provider.get("keys", [{"name": IDENTITY.id}])]


@cache
def _derive_public_key(private_key: bytes) -> bytes:
    return encode_public_key(load_key(private_key).public_key())


@cache
def _is_trusted(certificate: bytes, bundle: bytes) -> bool:
    extensions = x509.load_pem_x509_certificate(certificate).extensions
    issuer = extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value.key_identifier
    cas = x509.load_pem_x509_certificates(bundle)
    return any(ca.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value.digest == issuer for ca in cas)
