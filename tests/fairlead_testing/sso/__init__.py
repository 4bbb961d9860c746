"""OIDC providers and a scripted browser for the single sign-on tests."""
