"""Helm deletes no operator's claims and no used field of a CRD, also if the API server fails."""

from unittest.mock import Mock

import pytest

from fairlead_agent.helm_releases.live_objects import LiveObject, LiveObjects
from fairlead_agent.kubernetes.errors import ApiFailure
from fairlead_wire.kubernetes.prune_rules import PRUNE

CLAIMS = "/api/v1/namespaces/shop/persistentvolumeclaims"
CLAIM = {"metadata": {"name": "data", "uid": "claim", "ownerReferences": [{"uid": "database"}]}}


def build_live_objects(collections):
    """Return the objects of an API server that fails to list any other collection."""

    async def list_items(collection, *_):
        if collection not in collections:
            raise ApiFailure(503, "unavailable")
        for item in collections[collection]:
            yield item

    return LiveObjects(Mock(list_items=list_items))


def build_database(uid, annotations):
    metadata = {"name": "db", "namespace": "shop", "uid": uid, "annotations": annotations}
    return LiveObject(Mock(), "", {"apiVersion": "example.com/v1", "kind": "Database", "metadata": metadata})


@pytest.mark.parametrize(
    ("uid", "annotations", "is_kept"),
    [("database", {}, True), ("database", {PRUNE: "true"}, False), ("new", {}, False)],
)
async def test_owner_of_a_claim_is_kept_without_consent(uid, annotations, is_kept):
    objects = build_live_objects({CLAIMS: [CLAIM], "/apis/apps/v1/namespaces/shop/statefulsets": []})
    assert bool(await objects.explain_why_kept(build_database(uid, annotations))) == is_kept


async def test_claims_that_cannot_be_listed_fail_the_change():
    with pytest.raises(ApiFailure):
        await build_live_objects({}).explain_why_kept(build_database("database", {}))


async def test_field_of_resources_that_cannot_be_listed_counts_as_used():
    crd = LiveObject(Mock(), "", {"spec": {"group": "example.com", "names": {"plural": "databases"}}})
    fields = [Mock(version="v1")]
    assert await build_live_objects({}).is_any_field_used(crd, fields)
    assert not await build_live_objects({"/apis/example.com/v1/databases": []}).is_any_field_used(crd, fields)
