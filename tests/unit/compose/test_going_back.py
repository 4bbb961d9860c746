"""Copies, restores and lost servers against a namespace in memory, with the real planner, executor and history."""

import os
import random

import pytest

from fairlead_cli.deploy.decisions.marks import is_from_lost_node
from fairlead_cli.deploy.decisions.releases import CLAIM
from fairlead_cli.deploy.decisions.restore_points import Selection, StoredVolume, choose_volumes, group_points
from fairlead_cli.deploy.history import KEPT_RELEASES
from fairlead_cli.deploy.translation.objects import get_name
from fairlead_cli.deploy.waiting import Waiter
from fairlead_testing.projects.cluster import Cluster
from fairlead_testing.projects.user import HOST, SITE, User, depend_on, mount
from fairlead_wire.errors import Missing
from fairlead_wire.reasons import Reason


@pytest.fixture
def cluster():
    cluster = Cluster()
    yield cluster
    assert cluster.violations == []
    assert cluster.data_images["db"] == sorted(cluster.data_images["db"])


@pytest.fixture
def user(cluster, monkeypatch):
    user = User(cluster, monkeypatch)
    assert user.deploy(build_shop(1)).state == "deployed"
    return user


def build_shop(version, database=16, job=""):
    return {
        "db": {"image": f"postgres:{database}", **mount("db")},
        "migrate": {"image": f"shop:{version}{job}", "restart": "no", **depend_on("db")},
        "web": {"image": f"shop:{version}", **SITE, **mount("uploads")},
    }


def copy_now(user):
    return Selection(user.volumes.create_copy()[0].backup.instant)


def test_failed_migration_prints_the_command_that_restores_the_data_and_the_site(user, cluster):
    cluster.contents["db"].append("order")
    failed = user.deploy(build_shop(2, job="-crash"))
    assert failed.restore_command == "fairlead app restore --before-release 2 -p shop --cluster main"
    assert failed.restore_command in failed.error.next_step
    assert cluster.contents["db"] == ["shop:1", "order", "shop:2-crash"]
    assert user.restore(Selection(before_release=2)).state == "deployed"
    assert (cluster.contents["db"], cluster.request(HOST)) == (["shop:1", "order"], 200)


def test_repeated_failure_also_names_the_copy_from_before_the_first_one(user):
    first, second = (user.deploy(build_shop(2, job="-crash")) for _ in range(2))
    assert first.restore_command != second.restore_command
    assert first.restore_command in second.error.next_step


def test_no_command_is_printed_for_a_copy_that_does_not_exist(user, cluster):
    user.makes_copies = False
    assert user.deploy(build_shop(2, job="-crash"), kill_after=6).was_killed
    user.makes_copies = True
    assert user.deploy(build_shop(2, job="-crash")).restore_command is None


def test_undo_of_a_release_does_not_return_to_the_mark_that_its_copy_expects(user, cluster):
    def read_mark():
        return cluster.objects["PersistentVolumeClaim"]["db"]["metadata"]["annotations"]["fairlead.dev/data-mark"]

    before = read_mark()
    user.deploy(build_shop(2, job="-crash"))
    assert read_mark() != before


def test_undo_keeps_the_database_image_of_an_abandoned_release(user, cluster):
    cluster.seconds_until_kill = 35
    assert user.deploy(build_shop(2, 17)).was_killed
    assert cluster.data_images["db"][-1] == "postgres:17"
    user.restore(Selection(before_release=2))
    assert user.list_running()["db"] == "postgres:16"
    user.restore(None)
    assert user.list_running()["db"] == "postgres:17"


@pytest.mark.parametrize(("lost", "image"), [((), "postgres:16"), (("postgres:16",), "postgres:17")])
def test_database_image_of_a_copy_outlasts_the_record_of_its_release(user, lost, image):
    point = copy_now(user)
    for version in range(2, 3 + KEPT_RELEASES):
        user.deploy(build_shop(version, 17))
    user.registry.list_missing.return_value = frozenset(lost)
    result = user.restore(point)
    assert (user.list_running()["db"], len(result.volume_warnings)) == (image, 1 + len(lost))


def test_age_that_now_selects_another_copy_does_not_replace_an_unfinished_restore(user, cluster):
    before_accident = cluster.now
    cluster.run_for(60)
    cluster.contents["db"].append("accident")
    assert user.restore(Selection(time=before_accident), kill_after=5).was_killed
    assert user.restore(Selection(time=cluster.now)).was_refused
    assert cluster.contents["db"] == ["shop:1"]


def test_copies_surround_a_migration_and_a_database_upgrade_but_nothing_else(user):
    without_job = {name: spec for name, spec in build_shop(2).items() if name != "migrate"}
    user.deploy(build_shop(2))
    user.deploy(without_job, yes=True)
    user.deploy({**without_job, "db": build_shop(2, 17)["db"]})
    user.deploy({**without_job, "db": build_shop(2, 17)["db"], "web": build_shop(3)["web"]})
    expected = [(purpose, number) for number in (2, 4) for purpose in ("before-release", "after-change")]
    assert user.volumes.instants == [("after-change", 1), *expected]


def test_release_without_its_copy_changes_nothing_unless_the_user_insists(user, cluster):
    user.volumes.error = "The disk is full."
    result = user.deploy(build_shop(2, 17))
    assert (result.failure["code"], result.restore_command, cluster.contents["db"]) == ("copy-failed", None, ["shop:1"])
    assert user.list_running() == {"db": "postgres:16", "web": "shop:1"}
    user.makes_copies = False
    assert user.deploy(build_shop(2, 17)).state == "deployed"


def test_interrupted_release_keeps_the_copy_from_before_its_migration(user, cluster):
    cluster.seconds_until_kill = 20
    assert user.deploy(build_shop(2)).was_killed
    assert "shop:2" in cluster.contents["db"]
    assert user.deploy(build_shop(2)).release == 2
    assert user.restore(Selection(before_release=2)).state == "deployed"
    assert cluster.contents["db"] == ["shop:1"]


def test_restore_brings_back_the_release_and_the_database_image_and_can_be_undone(user, cluster):
    point = copy_now(user)
    user.deploy(build_shop(2, 17))
    before = list(cluster.contents["db"])
    assert user.restore(point, is_dry_run=True).state == "planned"
    assert user.restore(point, yes=False).was_refused
    assert (cluster.contents["db"], cluster.request(HOST)) == (before, 200)
    user.restore(point)
    assert (user.list_running(), cluster.contents["db"]) == ({"db": "postgres:16", "web": "shop:1"}, ["shop:1"])
    assert user.roll_back(2).was_refused, "the data lacks the migration of that release"
    user.restore(None)
    assert (user.list_running(), cluster.contents["db"]) == ({"db": "postgres:17", "web": "shop:2"}, before)


def test_data_from_before_several_restores_stays_reachable(user, cluster):
    points = [copy_now(user), copy_now(user)]
    cluster.contents["db"].append("order")
    for point in points:
        user.restore(point)
    user.restore(Selection(f"{user.volumes.instants.index(('before-replacement', 0)) + 1:04}"))
    assert cluster.contents["db"] == ["shop:1", "order"]


@pytest.mark.parametrize("is_trimmed", [False, True])
def test_current_release_runs_its_migration_on_older_data(user, cluster, is_trimmed):
    point = copy_now(user)
    last = 2 + KEPT_RELEASES * is_trimmed
    for version in range(2, last + 1):
        user.deploy(build_shop(version))
    assert user.restore(point, keeps_release=not is_trimmed).state == "deployed"
    assert (user.list_running()["web"], cluster.contents["db"]) == (f"shop:{last}", ["shop:1", f"shop:{last}"])
    assert user.deploy(build_shop(last)).state == "unchanged"


@pytest.mark.parametrize("command", ["restore --lost", "deploy"])
def test_migration_that_a_lost_server_has_undone_runs_again(user, cluster, command):
    point = copy_now(user)
    user.deploy(build_shop(2))
    user.volumes.lose_server(point.point_id)
    result = user.deploy(build_shop(2)) if command == "deploy" else user.fit()
    assert (result.error, cluster.contents["db"]) == (None, ["shop:1", "shop:2"])
    assert not cluster.migrations_without_database
    assert user.deploy(build_shop(2)).state == "unchanged"


@pytest.mark.parametrize(("makes_copies", "purposes"), [(False, []), (True, ["before-release"])])
def test_later_run_copies_the_restored_data_before_its_migration(user, makes_copies, purposes):
    point = copy_now(user)
    user.deploy(build_shop(2))
    user.volumes.lose_server(point.point_id)
    earlier = len(user.volumes.instants)
    assert user.fit(makes_copies).error is None
    assert [purpose for purpose, _ in user.volumes.instants[earlier:]] == [*purposes, "after-change"]


def test_missing_migration_is_tried_again_after_a_failure(user, cluster):
    point = copy_now(user)
    user.deploy(build_shop(2))
    user.volumes.lose_server(point.point_id)
    user.volumes.error = "The disk is full."
    assert user.fit(makes_copies=True).error
    assert (user.fit().error, cluster.contents["db"]) == (None, ["shop:1", "shop:2"])


@pytest.mark.parametrize("kill_after", range(1, 12))
def test_missing_migration_runs_after_the_command_was_killed(user, cluster, kill_after):
    point = copy_now(user)
    user.deploy(build_shop(2))
    user.volumes.lose_server(point.point_id)
    assert user.fit(kill_after=kill_after).was_killed
    assert (user.fit().error, cluster.contents["db"]) == (None, ["shop:1", "shop:2"])
    assert not user.history.is_interrupted


@pytest.mark.parametrize(
    ("awaited", "state"), [("migrate", "new"), ("web", "new"), ("web", "same"), ("web", "restored")]
)
def test_deploy_that_waits_during_the_restore_does_not_hide_the_missing_migration(
    user, cluster, monkeypatch, awaited, state
):
    point = copy_now(user)
    if state != "new":
        user.deploy(build_shop(2))
    if state == "restored":
        user.volumes.lose_server(copy_now(user).point_id)
    wait = Waiter.wait

    def wait_and_lose_server(waiter, workloads, **options):
        wait(waiter, workloads, **options)
        if any(get_name(item).startswith(awaited) for item in workloads):
            user.volumes.lose_server(point.point_id)

    with monkeypatch.context() as patch:
        patch.setattr(Waiter, "wait", wait_and_lose_server)
        assert user.deploy(build_shop(2)).error.reason == Reason.PLAN_CHANGED
    assert (user.fit().error, cluster.contents["db"]) == (None, ["shop:1", "shop:2"])


def test_resumed_run_copies_the_writes_since_the_killed_run(user, cluster):
    point = copy_now(user)
    user.deploy(build_shop(2))
    user.volumes.lose_server(point.point_id)
    assert user.fit(kill_after=5).was_killed
    earlier = len(user.volumes.instants)
    assert user.fit(makes_copies=True).error is None
    assert [purpose for purpose, _ in user.volumes.instants[earlier:]] == ["before-release", "after-change"]


def test_release_after_a_lost_server_leaves_nothing_to_fit(user, cluster):
    point = copy_now(user)
    user.deploy(build_shop(2))
    user.volumes.lose_server(point.point_id)
    assert user.roll_back().error is None
    assert not any(map(is_from_lost_node, cluster.objects[CLAIM].values()))


def test_lost_server_with_a_current_copy_causes_no_release(user, cluster):
    user.volumes.lose_server(copy_now(user).point_id)
    assert (user.fit().error, len(user.history.releases), cluster.contents["db"]) == (None, 1, ["shop:1"])


@pytest.mark.parametrize(("is_copied_during", "version"), [(False, "shop:1"), (True, "shop:2")])
def test_loss_during_a_release_ends_with_the_release_of_the_data(user, cluster, is_copied_during, version):
    point = copy_now(user)
    cluster.seconds_until_kill = 20
    assert user.deploy(build_shop(2)).was_killed
    user.volumes.lose_server((copy_now(user) if is_copied_during else point).point_id)
    assert (user.fit().error, user.history.is_interrupted) == (None, False)
    assert (user.list_running()["web"], cluster.contents["db"][-1], cluster.request(HOST)) == (version, version, 200)


@pytest.mark.parametrize("kill_after", range(0, 13, 2))
def test_interrupted_restore_continues_and_its_undo_returns_to_the_original_data(user, cluster, kill_after):
    point = copy_now(user)
    user.deploy(build_shop(2, 17))
    assert user.restore(point, kill_after=kill_after).was_killed
    if user.history.current.number == 2:
        assert user.restore(point).state == "deployed"
    assert (user.list_running(), cluster.contents["db"]) == ({"db": "postgres:16", "web": "shop:1"}, ["shop:1"])
    user.restore(None)
    assert cluster.contents["db"] == ["shop:1", "shop:2"]


@pytest.mark.parametrize("seed", range(int(os.environ.get("FAIRLEAD_SCHEDULES", "6"))))
def test_no_schedule_runs_a_release_on_data_without_its_migration(user, cluster, seed):
    rng = random.Random(seed)
    points = [copy_now(user)]
    for version in range(2, 10):
        kill_after = rng.choice([None, None, rng.randrange(16)])
        command = rng.choice(["deploy", "deploy", "restore", "undo", "rollback", "lose"])
        if command == "deploy":
            result = user.deploy(build_shop(version, job=rng.choice(["", "", "-crash"])), kill_after=kill_after)
        elif command == "rollback":
            result = user.roll_back(rng.choice([0, rng.randint(1, version)]), kill_after=kill_after)
        elif command == "lose":
            user.volumes.lose_server(rng.choice(points[-2:]).point_id)
            result = user.fit()
        else:
            point = rng.choice(points) if command == "restore" else None
            result = user.restore(point, keeps_release=rng.random() < 0.3, kill_after=kill_after)
        print(command, kill_after, result.state, result.error)
        if not (result.error or result.was_killed):
            cluster.run_for(10)
            assert cluster.request(HOST) == 200
            assert user.list_running()["web"] in cluster.contents["db"]
        points.append(copy_now(user))


def test_time_selects_a_whole_instant_and_knows_how_long_a_copy_was_current():
    def store(instant, time, names, since=0):
        return [StoredVolume(name, instant + name, instant, time, since or time) for name in names]

    stored = [*store("a", 100, "xy"), *store("b", 9000, "xy", 5000), *store("c", 9100, "x"), *store("d", 20_000, "x")]

    def choose(**selection):
        return [item.id for item in choose_volumes(group_points(stored), Selection(**selection), "xy")]

    assert choose(time=4999) == ["ax", "ay"]
    assert choose(time=5000) == choose(time=9200) == ["bx", "by"]
    assert choose(time=20_000) == choose(point_id="d") == ["dx", "by"]
    with pytest.raises(Missing):
        choose(time=99)
