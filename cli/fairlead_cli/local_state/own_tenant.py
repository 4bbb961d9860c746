"""Reads the tenant of a context's user, so that a member's commands need neither --cluster nor --tenant."""

from __future__ import annotations

from cryptography import x509

from fairlead_cli.local_state.contexts import Context
from fairlead_wire.security.identity import TenantScope, parse_principal


def find_own_tenant(context: Context) -> TenantScope | None:
    """Return the tenant in a context's certificate, or None unless the user is a tenant's member."""
    try:
        user = parse_principal(x509.load_pem_x509_certificate(context.certificate.encode()))
    except ValueError:
        return None
    return user.tenant if user else None
