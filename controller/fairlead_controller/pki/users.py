"""Issues user certificates and records their holders."""

from __future__ import annotations

from dataclasses import replace

from cryptography import x509

from fairlead_controller.model.fleet import FLEET, CaRecord, FleetRecord
from fairlead_controller.model.security.credentials import HeldCertificate, track_certificate
from fairlead_controller.model.security.fleet_ca import format_user_holder
from fairlead_controller.model.user import User
from fairlead_controller.pki.fleet_ca import issue_user_certificate
from fairlead_controller.pki.fleet_trust import read_trust, record_issuance
from fairlead_controller.pki.signing import IssueStamp, PublicKey
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import Missing
from fairlead_wire.security.identity import RANKED_ROLES, Principal, Role


def read_issuer(repositories: Repositories) -> tuple[FleetRecord, CaRecord]:
    """Return the fleet record and the fleet CA. Raises `Missing` if `init` did not finish."""
    fleet = repositories.fleets.get()
    ca = repositories.cas.get(FLEET, FLEET)
    if fleet is None or ca is None:
        raise Missing("The controller is not initialized.", "Run `fairlead-controller init` on the controller host.")
    return fleet, ca


def certify_user(
    repositories: Repositories,
    principal: Principal,
    key: PublicKey,
    days: float,
    stamp: IssueStamp,
    issuer_id: str = "",
) -> bytes:
    """Sign a user's certificate, update the user's record, and return the PEM chain.

    A renewal passes the `issuer_id` of the old certificate, so that it keeps its CA during a fleet CA rotation.
    """
    ca = read_trust(repositories).get_ca(issuer_id)
    chain = issue_user_certificate(ca, principal, key, days, stamp)
    record_issuance(repositories, format_user_holder(principal.name), ca)
    validity = describe_certificate(principal, x509.load_pem_x509_certificate(chain))
    record_certificate_holder(repositories, principal, validity.expires_at, stamp.now, certificate=validity)
    return chain


def describe_certificate(principal: Principal, certificate: x509.Certificate) -> HeldCertificate:
    """Return the validity period and the renewal policy of a user's certificate."""
    return HeldCertificate(
        certificate.not_valid_before_utc.timestamp(),
        certificate.not_valid_after_utc.timestamp(),
        principal.invited or principal.renewable,
    )


def record_certificate_holder(
    repositories: Repositories,
    principal: Principal,
    expires_at: float,
    now: float,
    is_seen: bool = False,
    certificate: HeldCertificate | None = None,
) -> None:
    """Create or update a user's record with the role, clusters and expiry of a certificate that the user has.

    If the user has several valid certificates, the record shows the broadest access that they grant.
    """
    user = repositories.users.get(principal.name) or User(principal.name)
    if principal.epoch < user.epoch:  # the user has just been revoked
        return
    role = principal.role
    clusters = principal.clusters
    if user.ends_at > now:
        role = max(role, Role(user.role), key=RANKED_ROLES.index)
        has_all_clusters = not clusters or not user.clusters  # no list means no restriction
        clusters = () if has_all_clusters else tuple(sorted({*clusters, *user.clusters}))
    # Cancel a pending invitation, which would grant unintended access with the new role or clusters.
    if (role, clusters) != (user.role, user.clusters):
        user = replace(user, role=role, clusters=clusters, invitation="")
    if certificate:
        user = replace(user, certificates=track_certificate(user.certificates, certificate, now, is_seen))
    seen_at = now if is_seen else user.seen_at
    user = replace(user, epoch=principal.epoch, ends_at=max(expires_at, user.ends_at), seen_at=seen_at)
    repositories.users.put(replace(user, revoked_at=0.0, is_former_member=False))
