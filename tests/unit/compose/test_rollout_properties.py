"""Random schedules of edits, failures, interruptions and deleted pods. FAIRLEAD_SCHEDULES sets their number."""

import os
import random

import pytest

from fairlead_testing.projects.cluster import Cluster
from fairlead_testing.projects.user import HOST, SITE, User, depend_on, mount

FIRST_SEED = int(os.environ.get("FAIRLEAD_SEED", "0"))
SEEDS = range(FIRST_SEED, FIRST_SEED + int(os.environ.get("FAIRLEAD_SCHEDULES", "12")))
COMMANDS = 10
CHOICES = {
    "db": ["db", "postgres"],
    "web": ["web", "site", "app"],
    "extra": ["worker", "backup", ""],
    "extra_fields": [{}, {"restart": "no"}, {"x-fairlead": {"schedule": "* * * * *"}}],
    "extra_volume": ["uploads", "files", "cache"],
    "volume": ["uploads", "uploads", "files", ""],
    "web_fields": [
        {},
        {"healthcheck": {"test": ["CMD", "true"]}},
        {"deploy": {"update_config": {"order": "start-first"}}},
        {"scale": 2},
    ],
}
FAULTS = [("", "")] * 5 + [("web", "error"), ("web", "crash"), ("web", "absent"), ("job", "crash"), ("db", "crash")]


def build_project(choices, version, database, fault):
    def name_image(part, name):
        return {"image": f"{name}-{fault[1]}" if fault[0] == part else name}

    volume = mount(choices["volume"]) if choices["volume"] else {}
    services = {
        choices["db"]: {**name_image("db", f"postgres:{database}"), **mount("db")},
        "migrate": {**name_image("job", f"shop:{version}"), "restart": "no", **depend_on(choices["db"])},
        choices["web"]: {**name_image("web", f"shop:{version}"), **SITE, **volume, **choices["web_fields"]},
    }
    if choices["extra"]:
        built = {"image": f"shop:{version}", "build": {"context": "."}}
        services[choices["extra"]] = {**built, **mount(choices["extra_volume"]), **choices["extra_fields"]}
    return services


@pytest.mark.parametrize("seed", SEEDS)
def test_no_schedule_harms_data_or_reports_a_failing_site_as_a_success(monkeypatch, seed):
    rng = random.Random(seed)
    cluster = Cluster(can_hold=rng.random() < 0.8)
    user = User(cluster, monkeypatch)
    choices = {key: values[0] for key, values in CHOICES.items()}
    database = 10
    for version in range(COMMANDS):
        kill_after, cluster.seconds_until_kill = rng.choice(
            [(None, None), (None, None), (rng.randrange(30), None), (None, rng.randrange(60))]
        )
        if user.history.releases and rng.random() < 0.25:
            print("rollback", kill_after)
            result = user.roll_back(rng.choice([0, rng.randint(1, version)]), yes=True, kill_after=kill_after)
        else:
            choices |= {key: rng.choice(CHOICES[key]) for key in rng.sample(sorted(CHOICES), rng.randrange(4))}
            database += rng.random() < 0.3
            services = build_project(choices, version, database, rng.choice(FAULTS))
            print("deploy", kill_after, services)
            result = user.deploy(services, yes=True, kill_after=kill_after)
            assert not result.was_refused, result.error
        print(result.state, result.error)
        if result.state in ("deployed", "unchanged") or getattr(result, "restored_release", None):
            assert cluster.request(HOST) == 200
            cluster.run_for(10)
            assert cluster.request(HOST) == 200
        services = [name for name, pod in cluster.objects["Pod"].items() if "restartPolicy" not in pod["spec"]]
        if services and rng.random() < 0.3:
            cluster.delete("Pod", rng.choice(services))
        cluster.run_for(rng.choice([0, 2, 30]))
        assert cluster.violations == []
        assert cluster.data_images["db"] == sorted(cluster.data_images["db"])

    services = build_project(choices, COMMANDS, database, ("", ""))
    assert user.deploy(services, yes=True).state == "deployed"
    cluster.run_for(10)
    long_running = {*cluster.objects["Deployment"], *cluster.objects["CronJob"]}
    assert long_running == {name for name, spec in services.items() if "restart" not in spec}
    assert (cluster.request(HOST), cluster.violations) == (200, [])
    assert not any(item["metadata"]["annotations"] for item in cluster.objects["Service"].values())
