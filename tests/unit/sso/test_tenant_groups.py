"""The tenant roles that single sign-on groups grant."""

from dataclasses import replace

import pytest

from fairlead_controller.model.security.sso import GroupMapping, SsoSettings

MAPPINGS = (
    GroupMapping("shop", "tenant-developer", ("main/shop",)),
    GroupMapping("blog", "tenant-admin", ("main/blog",)),
    GroupMapping("staff", "viewer", ("edge",)),
)
SETTINGS = SsoSettings("https://id.example.com", "fairlead", MAPPINGS)


@pytest.mark.parametrize(
    ("groups", "options", "expected"),
    [
        ("shop", {}, ("tenant-developer", ("main/shop",))),
        ("shop blog", {}, ("tenant-admin", ("main/blog",))),
        ("shop blog", {"tenant": "shop"}, ("tenant-developer", ("main/shop",))),
        ("shop blog", {"role": "tenant-read-only"}, ("tenant-read-only", ("main/blog",))),
        ("shop staff", {}, ("viewer", ("edge",))),
        ("shop staff", {"tenant": "main/shop"}, ("tenant-developer", ("main/shop",))),
        ("shop blog", {"tenant": "shop", "role": "tenant-admin"}, None),
        ("shop", {"role": "viewer"}, None),
        ("staff", {"role": "tenant-read-only"}, None),
        ("staff", {"tenant": "shop"}, None),
    ],
)
def test_session_has_either_clusters_or_one_tenant(groups, options, expected):
    grant = SETTINGS.find_grant(groups.split(), **options)
    assert (grant and (grant.role, grant.clusters)) == expected


def test_fleet_role_does_not_replace_a_removed_tenant_role():
    changed = replace(SETTINGS, mappings=(GroupMapping("shop", "viewer"), *MAPPINGS[1:]))
    assert not changed.allows_sessions_of(SETTINGS)
