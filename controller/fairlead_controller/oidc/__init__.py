"""The client of an OpenID Connect (OIDC) provider. Only this package imports PyJWT."""
