"""Lists the credentials of users, and warns about any credential that nothing has renewed."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from fairlead_controller.model.concern import Concern
from fairlead_controller.model.fleet import TokenRecord
from fairlead_controller.model.security.credentials import (
    WARNING_SECONDS,
    Credential,
    Renewer,
    choose_warning_seconds,
)
from fairlead_controller.model.security.credentials import CredentialKind as Kind
from fairlead_controller.model.security.issued_kubeconfig import IssuedKubeconfig
from fairlead_controller.model.user import SessionKind, User, WebSession
from fairlead_controller.plan.status.facts import FleetFacts
from fairlead_controller.plan.status.keys.dependents import format_utc_time
from fairlead_wire.security.sso import is_sso_name

CREDENTIALS = "credentials"
SHORT_SERIAL_LENGTH = 8
ENDED_TOKEN_SECONDS = 7 * 86_400
"""How long a pool's last token causes a warning after it stops working. The admin may have stopped the autoscaler."""
_NEW_CONTEXT = (
    "`fairlead user create {user} --out FILE` with its role and scope, or `fairlead fleet controller --host HOST "
    "admin-cert --name {user} --context-file FILE` with its `--role`"
)
_RENEW_CONTEXT = (
    "Run `fairlead status` with a writable copy of the context, and replace all other copies. If the user no longer "
    "needs access, run `fairlead user revoke {user}`."
)
_TEXTS = {
    Kind.FLEET_CA: ("The fleet CA", "Run `fairlead fleet rotate-ca` to replace the CA."),
    Kind.DASHBOARD: ("The dashboard's certificate", "Replace the files of --web-certificate and --web-key."),
    Kind.DASHBOARD_CA: ("The dashboard's CA", "Start the controller with --web-certificate and --web-key."),
    Kind.CONTEXT: ("The context of user {user}", f"Run {_NEW_CONTEXT}, or `fairlead user revoke {{user}}`."),
    Kind.OLD_CONTEXT: (
        "An older context of user {user} is still in use, and",
        "Replace that copy, such as a CI secret, with the user's newest context.",
    ),
    Kind.KUBECONFIG: (
        "Static kubeconfig {name} of user {user} for cluster {cluster}",
        "Run `fairlead kubeconfig {cluster} --static` with the same options, and replace the file.",
    ),
    Kind.EMERGENCY_KUBECONFIG: (
        "The emergency kubeconfig of user {user} for cluster {cluster}",
        "Run `fairlead status` as that user on the machine that has the file, or run `fairlead install` again.",
    ),
    Kind.METRICS_TOKEN: (
        "Metrics token {name} of user {user}",
        "Run `fairlead fleet metrics token`, update Prometheus, and run `fairlead web revoke {name}`.",
    ),
    Kind.DASHBOARD_SESSION: (
        "Dashboard session {name} of user {user}",
        "Sign in again with `fairlead web`, and run `fairlead web revoke {name}`.",
    ),
    Kind.JOIN_TOKEN: (
        "Join token {name} for the autoscaler of pool {pool}",
        "Run `fairlead node token create --cluster {cluster} --pool {pool}` with its --count and --ttl, and put the "
        "new join command into the autoscaler's user data.",
    ),
    Kind.REGISTRY_CA: ("The CA of registry {name}", "Run `fairlead images registry set {name}` with a new --ca-file."),
    Kind.S3_CA: ("The CA of the S3 storage", "Run `fairlead backup set-s3` with a new --ca-file."),
    Kind.SSO_CA: ("The CA of the single sign-on provider", "Run `fairlead user sso set` with a new --ca-file."),
}
"""The subject and the fix of each warning."""


def list_user_credentials(user: User, now: float) -> Iterator[Credential]:
    """Yield a user's invitation, newest context, and first older context that is still in use."""
    name = user.name
    if user.is_invited(now):
        yield Credential(Kind.INVITATION, name, user.invitation_ends_at, user=name)
    if user.ends_at <= now:
        return
    if is_sso_name(name):
        yield Credential(Kind.CONTEXT, name, user.ends_at, user=name)
        return
    if not user.certificates:  # The user has not connected since version 0.3.0, which stored only the expiry.
        if user.inviter:
            yield Credential(Kind.CONTEXT, name, user.ends_at, Renewer.CLIENT, user=name)
        else:
            yield Credential(Kind.CONTEXT, name, user.ends_at, Renewer.NONE, WARNING_SECONDS, name)
        return
    latest, *replaced = user.certificates
    oldest = next((item for item in replaced if item.is_still_used(now)), None)
    for kind, certificate in ((Kind.CONTEXT, latest), (Kind.OLD_CONTEXT, oldest)):
        if certificate and certificate.expires_at > now:
            renewer = Renewer.CLIENT if certificate.is_renewable else Renewer.NONE
            warning = choose_warning_seconds(certificate.begins_at, certificate.expires_at)
            yield Credential(kind, name, certificate.expires_at, renewer, warning, name)


def list_kubeconfig_credentials(records: Iterable[IssuedKubeconfig], users: Iterable[User]) -> Iterator[Credential]:
    """Yield the static kubeconfigs. One that expires later supersedes those with the same identity and purpose."""
    revoked = {user.name: user for user in users if user.epoch}
    seen = set()
    for record in sorted(records, key=lambda record: -record.expires_at):
        identity = (record.cluster, record.subject, record.groups, record.emergency)
        is_revoked = record.user in revoked and record.predates_revocation(revoked[record.user])
        yield Credential(
            Kind.EMERGENCY_KUBECONFIG if record.emergency else Kind.KUBECONFIG,
            record.serial[:SHORT_SERIAL_LENGTH],
            record.expires_at,
            Renewer.CLIENT if record.emergency else Renewer.NONE,
            0 if is_revoked else choose_warning_seconds(record.issued_at, record.expires_at),
            record.user,
            record.cluster,
            is_superseded=identity in seen,
        )
        seen.add(identity)


def list_pool_token_credentials(tokens: Iterable[TokenRecord], now: float) -> Iterator[Credential]:
    """Yield the autoscalers' join tokens. A revocation, as by a takeover, counts as an expiry.

    A token that works longer supersedes the others of its pool.
    """
    ends = {token: min(token.expires_at, token.revoked_at or token.expires_at) for token in tokens if token.pool}
    seen = set()
    for token, ends_at in sorted(ends.items(), key=lambda item: -item[1]):
        is_superseded = (token.cluster, token.pool) in seen
        seen.add((token.cluster, token.pool))
        is_listed = now < ends_at if is_superseded else now < ends_at + ENDED_TOKEN_SECONDS
        if is_listed:
            warning = choose_warning_seconds(token.created_at, token.expires_at)
            yield Credential(
                Kind.JOIN_TOKEN,
                token.id,
                ends_at,
                warning_seconds=ENDED_TOKEN_SECONDS if token.revoked_at else warning,
                user=token.creator,
                cluster=token.cluster,
                is_superseded=is_superseded,
                pool=token.pool,
            )


def describe_session(session: WebSession) -> Credential:
    """Return the credential of a metrics token or dashboard session."""
    kind = Kind.METRICS_TOKEN if session.kind is SessionKind.METRICS else Kind.DASHBOARD_SESSION
    warning = choose_warning_seconds(session.created_at, session.ends_at)
    return Credential(kind, session.id, session.ends_at, Renewer.NONE, warning, session.name)


def check_credentials(facts: FleetFacts) -> Iterator[Concern]:
    """Warn about a context, kubeconfig, token or certificate of the fleet that expires soon and was not renewed."""
    now = facts.now
    for credential in facts.credentials:
        if not credential.needs_warning(now):
            continue
        subject, fix = _TEXTS[credential.kind]
        if credential.kind in (Kind.CONTEXT, Kind.OLD_CONTEXT) and credential.renewer is Renewer.CLIENT:
            fix = _RENEW_CONTEXT
        verb = "expires" if credential.expires_at > now else "expired"
        if credential.pool and credential.expires_at <= now:
            verb = "was revoked or expired"
        reason = f"{subject.format_map(vars(credential))} {verb} at {format_utc_time(credential.expires_at)}."
        cure = fix.format_map(vars(credential))
        identity = f"{credential.kind} {credential.name}"
        yield Concern((), CREDENTIALS, reason, cure=cure, cluster=credential.cluster, identity=identity)
