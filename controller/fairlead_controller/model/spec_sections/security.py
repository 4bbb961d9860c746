"""The spec sections for audit logs, Pod Security and OpenID Connect."""

from __future__ import annotations

from typing import Annotated, Literal

from pydantic import (
    BeforeValidator,
    Field,
)

from fairlead_controller.model.spec_fields import (
    NOT_BOOLEAN,
    Addon,
    Name,
    SpecSection,
    coerce_to_str,
)


class AuditSettings(Addon):
    """The spec section for the API server's audit log. Like an add-on, it accepts a plain `true` or `false`.

    `max_age` is in days and `max_size` in MiB, as in the API server's flags.
    """

    max_age: Annotated[int, Field(ge=1, le=3650), NOT_BOOLEAN] = 30
    max_backups: Annotated[int, Field(ge=1, le=1000), NOT_BOOLEAN] = 10
    max_size: Annotated[int, Field(ge=1, le=10_000), NOT_BOOLEAN] = 100


PodSecurityLevel = Literal["privileged", "baseline", "restricted"]


class PodSecurity(SpecSection):
    """The Pod Security Standards of namespaces that have no Pod Security labels. None selects the profile's level."""

    enforce: PodSecurityLevel | None = None
    warn: PodSecurityLevel | None = None
    exempt_namespaces: tuple[Name, ...] = ()


_Word = Annotated[str, Field(pattern=r"^[!-~]{1,255}$"), BeforeValidator(coerce_to_str)]


class Oidc(SpecSection):
    """The OpenID Connect provider whose ID tokens the API server accepts. `certificate_authority` is PEM text."""

    issuer_url: Annotated[str, Field(max_length=2000)]
    client_id: _Word | None = None
    audiences: tuple[_Word, ...] = ()
    username_claim: _Word = "sub"
    username_prefix: _Word = "oidc:"
    groups_claim: _Word = "groups"
    groups_prefix: _Word = "oidc:"
    certificate_authority: Annotated[str, Field(max_length=100_000)] = ""

    @property
    def accepted_audiences(self) -> tuple[str, ...]:
        """The client ID and the other audiences, without duplicates."""
        return tuple(dict.fromkeys((self.client_id, *self.audiences) if self.client_id else self.audiences))


class Security(SpecSection):
    """The `security` section of a spec. None selects the secure default, unless the user's own flags replace it.

    Use `model.security.settings.resolve_security` for the settings that apply to a cluster.
    """

    profile: Literal["default", "cis"] = "default"
    secrets_encryption: bool | None = None
    audit: AuditSettings | None = None
    anonymous_access: Literal["health", "rbac"] | None = None
    max_token_lifetime: Annotated[str, Field(pattern=r"^([1-9][0-9]{0,3}[hd]|unlimited)$")] | None = None
    modern_ciphers: bool | None = None
    non_root_etcd: bool | None = None
    pod_security: PodSecurity | None = None
    oidc: Oidc | None = None
