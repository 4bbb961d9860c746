"""Creates a fleet and issues user certificates directly on the controller's machine."""

from __future__ import annotations

import json
from dataclasses import dataclass, replace
from pathlib import Path

from fairlead_controller.model.event import Event
from fairlead_controller.model.fleet import FLEET, CaRecord, FleetRecord
from fairlead_controller.model.user import validate_user_name
from fairlead_controller.pki.fleet_ca import generate_fleet_ca
from fairlead_controller.pki.signing import IssueStamp
from fairlead_controller.pki.users import certify_user
from fairlead_controller.store import opening
from fairlead_controller.store.key_sources import KEY_FILE, KeyKind, KeySource, ensure_key_file
from fairlead_controller.store.port import Repositories
from fairlead_controller.wiring.config import format_endpoint
from fairlead_controller.wiring.ports import Clock
from fairlead_wire.errors import Denied, FairleadError, Invalid, Missing, Refused
from fairlead_wire.security.audit_chain import OUTCOME_DONE, AuditLine
from fairlead_wire.security.identity import TENANT_ROLES, Principal, Role, encode_key_pem, generate_key
from fairlead_wire.security.renewal_policy import RENEWABLE_DAYS
from fairlead_wire.util.atomic_files import write_private

FLEET_ID_BYTES = 6


@dataclass(frozen=True)
class FleetEndpoints:
    """The address and ports at which servers and users reach the controller of a new fleet."""

    address: str
    enroll_port: int
    fleet_port: int


@dataclass(frozen=True)
class ContextRequest:
    """A request for a user certificate, with its lifetime and the context file to write it to."""

    principal: Principal
    context_file: Path
    context_name: str = ""
    days: int | None = None
    """A fixed lifetime. By default, the certificate is renewed while it is in use."""


def get_default_key_source(data_dir: Path) -> KeySource:
    """Return the default location of the encryption key, which is a file in the data directory."""
    return KeySource(KeyKind.FILE, str((data_dir / KEY_FILE).resolve()))


def parse_key_options(key_file: Path | None, passphrase_file: Path | None, credential: bool) -> KeySource | None:
    """Return the key source that the command-line options select, or None. Raises `Invalid` for more than one."""
    sources = [KeySource(KeyKind.FILE, str(key_file.resolve()))] if key_file else []
    sources += [KeySource(KeyKind.PASSPHRASE, str(passphrase_file.resolve()))] if passphrase_file else []
    sources += [KeySource(KeyKind.CREDENTIAL)] if credential else []
    if len(sources) > 1:
        raise Invalid(
            "More than one source for the encryption key was specified.",
            "Use only one of --key-file, --passphrase-file and --systemd-credential.",
        )
    return sources[0] if sources else None


def make_user_principal(name: str, role: str) -> Principal:
    """Return the principal for a user. Raises `Invalid` for a name that the event log could not display."""
    validate_user_name(name)
    if role in TENANT_ROLES:
        raise Invalid(f"The {role} role requires a tenant.", "Run `fairlead user invite NAME --tenant TENANT`.")
    return Principal(name, Role(role))


def has_database(data_dir: Path, url_file: Path | None = None) -> bool:
    """Return whether the database of a data directory was initialized. `url_file` selects PostgreSQL."""
    return opening.has_database(opening.DatabaseLocation(data_dir, url_file))


async def init_fleet(
    data_dir: Path,
    endpoints: FleetEndpoints,
    key: KeySource,
    admin: ContextRequest,
    clock: Clock,
    url_file: Path | None = None,
) -> FleetRecord:
    """Create a fleet and write the context of its first admin. `url_file` selects PostgreSQL.

    An interrupted call can be repeated. Raises `Refused` if the database contains a fleet, and `Invalid` for a bad
    address.
    """
    fleet = _build_fleet_record(endpoints, clock)
    create_data_dir(data_dir)
    if key.kind is KeyKind.FILE and not has_database(data_dir, url_file):
        _write_key_file(Path(key.path), clock)
    store = opening.create_store(opening.DatabaseLocation(data_dir, url_file), key, clock.random_bytes)
    try:
        await store.write(lambda repositories: _store_new_fleet(repositories, fleet, data_dir, clock))
        context = await store.write(lambda repositories: _make_context(repositories, data_dir, admin, clock))
    finally:
        await store.close()
    _write_context_file(admin, context)
    return fleet


async def issue_user_context(
    data_dir: Path, request: ContextRequest, clock: Clock, key: KeySource | None = None, url_file: Path | None = None
) -> FleetRecord:
    """Issue a certificate for a user or program and write its context file. Works while the controller runs."""
    if request.principal.role is Role.AGENT:
        raise Denied(
            "Agent certificates are issued only through enrollment.",
            "Run `fairlead node token create` to enroll a server.",
        )
    store = opening.open_shared(opening.DatabaseLocation(data_dir, url_file), key)
    try:
        fleet, context = await store.write(
            lambda repositories: _issue_context_with_event(repositories, data_dir, request, clock)
        )
    finally:
        await store.close()
    _write_context_file(request, context)
    return fleet


def _build_fleet_record(endpoints: FleetEndpoints, clock: Clock) -> FleetRecord:
    if endpoints.enroll_port == endpoints.fleet_port:
        raise Invalid("--enroll-port and --fleet-port must be different.", "Change one of the ports.")
    enrollment_endpoint = format_endpoint(endpoints.address, endpoints.enroll_port)
    fleet_endpoint = format_endpoint(endpoints.address, endpoints.fleet_port)
    return FleetRecord(clock.random_bytes(FLEET_ID_BYTES).hex(), 1, enrollment_endpoint, fleet_endpoint, clock.now())


def _store_new_fleet(repositories: Repositories, fleet: FleetRecord, data_dir: Path, clock: Clock) -> None:
    """Store the fleet record and a new fleet CA. Raises `Refused` if the database already has a fleet."""
    if (existing := repositories.fleets.get()) is not None:
        raise Refused(
            f"{data_dir} already contains a fleet ({existing.id}).",
            f"To use that fleet, run `fairlead-controller serve --data {data_dir}`. To get another admin "
            "certificate, run `fairlead-controller admin-cert`. To create a new fleet, use an empty directory for "
            "--data.",
        )
    ca = generate_fleet_ca(fleet.id, IssueStamp.generate(clock))
    repositories.fleets.put(fleet)
    repositories.cas.put(ca)
    repositories.events.append(Event("fleet-made", f"Created fleet {fleet.id}."), fleet.created_at)


def read_fleet_and_ca(repositories: Repositories, data_dir: Path) -> tuple[FleetRecord, CaRecord]:
    """Return the fleet record and the fleet CA. Raises `Missing` if `init` did not finish."""
    fleet = repositories.fleets.get()
    ca = repositories.cas.get(FLEET, FLEET)
    if fleet is None or ca is None:
        raise Missing(
            f"No fleet found in {data_dir}.",
            f"Create a fleet with `fairlead-controller init --data {data_dir} --address HOST`.",
        )
    return fleet, ca


def _issue_context_with_event(
    repositories: Repositories, data_dir: Path, request: ContextRequest, clock: Clock
) -> tuple[FleetRecord, dict[str, object]]:
    """Record a `certificate-issued` event, and return the fleet and the user's new context."""
    principal = request.principal
    message = f"Issued a certificate with the {principal.role.value} role to {principal.name} on the controller host."
    repositories.events.append(Event("certificate-issued", message), clock.now())
    return read_fleet_and_ca(repositories, data_dir)[0], _make_context(repositories, data_dir, request, clock)


def make_local_audit_line(command: str, subject: str) -> AuditLine:
    """Return the audit line for a command that ran on the controller's machine, without a client certificate."""
    return AuditLine(principal="(controller's machine)", method=command, subject=subject, outcome=OUTCOME_DONE)


def _make_context(
    repositories: Repositories, data_dir: Path, request: ContextRequest, clock: Clock
) -> dict[str, object]:
    """Issue a user certificate and return the content of its context file.

    The certificate is valid even if the name was revoked earlier, so that an admin can regain access.
    """
    fleet, ca = read_fleet_and_ca(repositories, data_dir)
    user = repositories.users.get(request.principal.name)
    key = generate_key()
    principal = replace(request.principal, epoch=user.epoch if user else 0, renewable=request.days is None)
    days = request.days or RENEWABLE_DAYS
    chain = certify_user(repositories, principal, key.public_key(), days, IssueStamp.generate(clock))
    repositories.audit.append(
        make_local_audit_line("admin-cert", f"people/{principal.name} role={principal.role}"), clock.now()
    )
    return {
        "name": request.context_name or request.context_file.stem,
        "endpoint": fleet.fleet_endpoint,
        **({"endpoints": [item.fleet for item in fleet.known_endpoints]} if fleet.has_endpoint_list else {}),
        "fleet_id": fleet.id,
        "authority": ca.certificate.decode(),
        "certificate": chain.decode(),
        "key": encode_key_pem(key).decode(),
    }


def _write_context_file(request: ContextRequest, context: dict[str, object]) -> None:
    try:
        write_private(request.context_file, json.dumps(context, indent=2).encode() + b"\n")
    except OSError as error:
        raise FairleadError(
            f"Cannot write the context to {request.context_file}: {error.strerror}.",
            "Run `fairlead-controller admin-cert` with a writable --context-file.",
        ) from None


def create_data_dir(data_dir: Path) -> None:
    """Create the data directory with mode 0700 if it is missing. Raises `FairleadError` on failure."""
    try:
        data_dir.mkdir(parents=True, exist_ok=True, mode=0o700)
    except OSError as error:
        raise FairleadError(
            f"Cannot create the data directory {data_dir}: {error.strerror}.", "Choose another directory with --data."
        ) from None


def _write_key_file(path: Path, clock: Clock) -> None:
    try:
        ensure_key_file(path, clock.random_bytes)
    except OSError as error:
        raise FairleadError(
            f"Cannot write the encryption key to {path}: {error.strerror}.", "Choose another path with --key-file."
        ) from None
