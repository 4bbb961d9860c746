"""A user's groups determine the role and clusters of a single sign-on session."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fairlead_cli.commands.access.sso import parse_mapping
from fairlead_controller.model.security.sso import ROLES, GroupMapping, SsoSettings
from fairlead_controller.model.user import validate_user_name
from fairlead_wire.errors import Invalid
from fairlead_wire.security.identity import RANKED_ROLES
from fairlead_wire.security.sso import USER_PREFIX, LoginAddress, find_login_address

STAFF, DEV = GroupMapping("staff", "viewer"), GroupMapping("dev", "admin", ("staging",))
SETTINGS = SsoSettings(
    "https://id.example.com",
    "fairlead",
    (STAFF, DEV, GroupMapping("qa", "admin", ("test",)), GroupMapping("oncall", "operator", ("prod",))),
)


@pytest.mark.parametrize(
    ("groups", "role", "expected"),
    [
        ("staff", "", ("viewer", ())),
        ("dev qa", "", ("admin", ("staging", "test"))),
        ("staff dev oncall", "", ("admin", ("staging",))),
        ("staff dev oncall", "operator", ("operator", ("prod", "staging"))),
        ("staff dev oncall", "viewer", ("viewer", ())),
        ("oncall", "admin", None),
        ("Staff sta", "", None),
        ("", "", None),
    ],
)
def test_role_applies_only_where_a_group_grants_it(groups, role, expected):
    grant = SETTINGS.find_grant(set(groups.split()), role)
    assert (grant and (grant.role, grant.clusters)) == expected


@pytest.mark.parametrize(
    ("change", "keeps_sessions"),
    [
        ({"client_secret": "new", "ca_bundle": "new", "session_seconds": 86_400}, True),
        ({"mappings": (replace(STAFF, role="operator"), replace(DEV, clusters=("staging", "test")))}, True),
        ({"mappings": (STAFF, replace(DEV, clusters=()))}, True),
        ({"mappings": (STAFF,)}, False),
        ({"mappings": (STAFF, replace(DEV, role="operator"))}, False),
        ({"mappings": (STAFF, replace(DEV, clusters=("test",)))}, False),
        ({"mappings": (replace(STAFF, clusters=("test",)), DEV)}, False),
        ({"issuer": "https://other.example.com"}, False),
        ({"groups_claim": "roles"}, False),
        ({"session_seconds": 300}, False),
    ],
)
def test_sessions_end_if_new_settings_may_grant_less(change, keeps_sessions):
    previous = replace(SETTINGS, mappings=(STAFF, DEV))
    assert replace(previous, **change).allows_sessions_of(previous) is keeps_sessions


def test_roles_have_the_order_of_certificate_roles():
    assert ROLES == RANKED_ROLES


def test_invited_users_cannot_have_the_name_of_an_sso_user():
    with pytest.raises(Invalid):
        validate_user_name(f"{USER_PREFIX}ben")


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("dev=operator:a,b", ("dev", "operator", ["a", "b"])),
        ("cn=ops,dc=example=admin", ("cn=ops,dc=example", "admin", [])),
        ("my-org:team=viewer", ("my-org:team", "viewer", [])),
    ],
)
def test_group_option_accepts_ldap_and_github_names(text, expected):
    mapping = parse_mapping(text)
    assert (mapping.group, mapping.role, list(mapping.clusters)) == expected


@pytest.mark.parametrize("text", ["dev", "=admin", "dev=", "dev=admin:", "dev=admin:a,"])
def test_incomplete_group_option_never_grants_the_whole_fleet(text):
    with pytest.raises(Invalid):
        parse_mapping(text)


def test_login_address_is_found_in_a_pasted_command():
    address = LoginAddress(bytes(range(32)), "[2001:db8::1]:7070")
    assert find_login_address(f"fairlead login '{address}'\n") == address
    assert find_login_address(str(address)[:40]) is None
