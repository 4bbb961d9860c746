"""Restores that create a claim, and restores in a recovery drill."""

from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest

from fairlead_controller.model.backups.s3_settings import S3Settings
from fairlead_controller.model.backups.volumes import VolumePhase
from fairlead_testing.simulation.restore.scenario import run_scenario
from fairlead_testing.simulation.tables import EmptyS3Settings
from fairlead_testing.simulation.volumes.kubernetes import CLAIM, CLAIMS, VOLUMES
from fairlead_testing.simulation.volumes.scenario import VolumeScenario
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason

pytestmark = pytest.mark.slow
HELM = {"meta.helm.sh/release-name": "shop", "helm.sh/resource-policy": "keep"}
BINDING = {"pv.kubernetes.io/bind-completed": "yes", "volume.kubernetes.io/selected-node": "lab-2"}


async def restore_into(user, name):
    """Restore the backup into a claim, and return that claim."""
    await user.submit(await (await user.open_planner()).plan_restore(CLAIM, into=f"default/{name}"))
    await user.wait_for_volume_operations()
    assert user.operations[-1].phase is VolumePhase.SUCCEEDED, user.operations[-1].error
    return user.fleet.kubernetes.objects[CLAIMS][name]


def test_only_the_same_claim_gets_its_annotations_back(tmp_path):
    async def test(user):
        claims = user.fleet.kubernetes.objects[CLAIMS]
        claims["data"]["metadata"]["annotations"] = HELM | BINDING
        await user.start_volume_backup()
        await user.finish_volume()
        assert (await restore_into(user, "copy"))["metadata"]["annotations"] == {}
        del claims["data"]
        assert (await restore_into(user, "data"))["metadata"]["annotations"] == HELM

    run_scenario(lambda: VolumeScenario(tmp_path, 2, 1, 1), test, tmp_path)


def test_drill_restores_a_shared_volume_only_as_a_local_one(tmp_path, monkeypatch):
    async def test(user):
        await user.start_volume_backup()
        await user.finish_volume()
        source = S3Settings("bucket", "", "", is_read_only=True)
        monkeypatch.setattr(EmptyS3Settings, "get_drill_source", Mock(return_value=source))
        bucket = user.fleet.controller.bucket = replace(user.fleet.controller.bucket, settings=source)
        bucket.s3.write = bucket.s3.delete = AsyncMock(side_effect=Refused("", reason=Reason.DRILL_READ_ONLY))
        for start in (user.start_volume_backup, user.start_volume_restore):
            with pytest.raises(Refused) as caught:
                await start()
            assert caught.value.reason == Reason.DRILL_READ_ONLY
        assert (await user.restore_missing())[CLAIM].reason == Reason.DRILL_READ_ONLY
        claim = await restore_into(user, "data-drill")
        spec = user.fleet.kubernetes.objects[VOLUMES][claim["spec"]["volumeName"]]["spec"]
        assert spec.keys() & {"local", "nodeAffinity", "hostPath"} == {"local", "nodeAffinity"}

    run_scenario(lambda: VolumeScenario(tmp_path, 2, 1, 1, is_shared=True), test, tmp_path)
