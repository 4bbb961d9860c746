"""The controller's, the agent's and Helm's records of a release that an earlier version has installed are read."""

import base64
import json

from fairlead_agent.helm_releases.decide import Verdict, assess_release
from fairlead_agent.helm_releases.memory import RunMemory
from fairlead_agent.helm_releases.store import HelmReleaseStore
from fairlead_controller.plan.desired.helm_releases import read_chart, read_helm_releases
from fairlead_testing.released import each_release_with
from fairlead_testing.simulation.releases.apiserver import FakeApiServer
from fairlead_wire.kubernetes.helm_releases import (
    CHART_FILE_PREFIX,
    RELEASE_FILE_PREFIX,
    RUN_KEY,
    RUN_SECRETS_PATH,
    encode_fields,
)

pytestmark = each_release_with("helm")
KEY = "default/app"


class RecordedApi:
    """Implements the read requests of `KubernetesApi` for recorded objects."""

    def __init__(self, objects):
        self._server = FakeApiServer(objects)

    async def get(self, path):
        return self._server.objects.get(path)

    async def list_items(self, collection, *_, **options):
        for item in self._server.select(collection, options["labelSelector"]):
            yield item


def read_cluster(release):
    return release.open_store().now(lambda repositories: repositories.clusters.get("released"))


def has_every_field(value, text):
    return json.loads(encode_fields(value)).items() >= json.loads(text).items()


def test_every_field_of_the_revision_is_read(release):
    cluster = read_cluster(release)
    assert has_every_field(read_helm_releases(cluster)[KEY], cluster.files[RELEASE_FILE_PREFIX + KEY])
    assert has_every_field(read_chart(cluster.files, KEY), cluster.files[CHART_FILE_PREFIX + KEY])


async def test_records_in_the_cluster_show_a_completed_change(release):
    objects = json.loads(release.read_text("helm/objects.json"))
    desired = read_helm_releases(read_cluster(release))[KEY]
    store = HelmReleaseStore(RecordedApi(objects), desired)
    state = await store.read_state()

    stored_run = objects[f"{RUN_SECRETS_PATH}/{desired.run_secret_name}"]["data"][RUN_KEY]
    assert has_every_field(state.run, base64.b64decode(stored_run))
    assert [revision.status for revision in state.history] == ["superseded", "deployed"]
    assert state.find_revision(state.run.deployed[desired.digest]) == state.latest
    assert assess_release(desired, state).verdict is Verdict.SETTLED

    record = await store.read_record(state.latest)
    assert (record.chart, record.values) == ("app-1.0.0", {"version": "2"})
    assert (len(record.list_objects()), [hook.phase for hook in record.list_hooks("pre-upgrade")]) == (1, ["Succeeded"])


def test_agent_still_notices_an_etcd_restore(release):
    file = release.directory / "control-plane/state/releases.json"
    cluster_id = json.loads(file.read_text())["cluster_id"]
    assert RunMemory(file).is_behind(cluster_id, read_helm_releases(read_cluster(release))[KEY], None)
