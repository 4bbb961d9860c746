"""Upgrading the controller does not change the tenant policies of an existing revision."""

import hashlib
import json

import pytest

from fairlead_controller.model.edition import Edition
from fairlead_controller.plan.desired.addons import tenant_access, tenant_rules
from fairlead_testing.planner.world import build_spec

RELEASED_DIGEST = "6425e20ab05bb6ddb8ffdaec9197b85d3c385b64f1837c0e9fff031f1dd0e11b"


@pytest.mark.parametrize("edition", [edition for edition in Edition if edition < Edition.STRICTER_ADDONS])
def test_policies_of_released_editions_are_unchanged(edition):
    roles = tenant_access.build_roles(build_spec().spec, edition)
    documents = json.dumps([*roles, *tenant_rules.build(edition)], sort_keys=True)
    assert hashlib.sha256(documents.encode()).hexdigest() == RELEASED_DIGEST
