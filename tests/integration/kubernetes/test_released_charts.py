"""The current agent continues a Helm release that an earlier version has installed, with the real Helm."""

import base64
import json

import pytest

from fairlead_controller.plan.desired.helm_releases import read_chart
from fairlead_testing.released import each_release_with
from fairlead_testing.releases.bench import REMOVAL, open_bench, run_api_server
from fairlead_testing.releases.charts import build_config
from fairlead_wire.kubernetes.helm_releases import RUN_HOOKS, RUN_KEY, RUN_SECRETS_PATH, get_helm_release

pytestmark = [pytest.mark.engine, each_release_with("helm")]
KEY = "default/app"


@pytest.fixture
def server(tmp_path):
    with run_api_server(tmp_path) as running:
        yield running


async def create_objects(api, objects):
    """Create recorded objects. They get new UIDs, so the record of the last run is changed to refer to these."""
    uids = {}
    for path, item in sorted(objects.items(), key=lambda entry: entry[0].startswith(RUN_SECRETS_PATH)):
        del item["metadata"]["resourceVersion"]
        if path.startswith(RUN_SECRETS_PATH):
            run = base64.b64decode(item["data"][RUN_KEY]).decode()
            for old, new in uids.items():
                run = run.replace(old, new)
            item["data"][RUN_KEY] = base64.b64encode(run.encode()).decode()
        created = await api.create(path.rpartition("/")[0], item)
        uids[item["metadata"]["uid"]] = created["metadata"]["uid"]


async def test_release_is_left_alone_and_can_be_rolled_back_and_uninstalled(release, server):
    store = release.open_store()
    first = store.now(lambda repositories: repositories.clusters.get("released", 1))
    assignment = store.now(lambda repositories: repositories.assignments.get("id-lab-1"))
    [spec] = (spec for spec in assignment.objects if spec.name == f"release/{KEY}")

    async with open_bench(server) as bench:
        await create_objects(bench.api, json.loads(release.read_text("helm/objects.json")))
        bench.release = get_helm_release(spec)
        bench.namespace = bench.release.namespace
        bench._spec = spec
        assert ((await bench.finish()).applied, bench.helm.commands) == (True, [])

        await bench.apply(read_chart(first.files, KEY), is_undo=True, hooks=RUN_HOOKS)
        assert (await bench.read(build_config("app")))["data"] == {"version": "1"}
        await bench.apply(REMOVAL, hooks=RUN_HOOKS)
        assert bench.helm.commands == ["rollback", "uninstall"]
        assert (await bench.read(build_config("app")), await bench.list_statuses()) == (None, [])
