"""Releases against a namespace in memory, with the real planner, executor and history."""

import copy

import pytest

from fairlead_cli.deploy.decisions.releases import ReleaseState
from fairlead_cli.deploy.decisions.rollback import draft_rollback
from fairlead_cli.deploy.history import KEPT_RELEASES
from fairlead_cli.deploy.releasing import Draft
from fairlead_cli.deploy.translation.inputs import Inputs
from fairlead_cli.deploy.translation.objects import SERVICE_LABEL, get_label, get_name
from fairlead_testing.projects.cluster import PULL_SECONDS, Cluster
from fairlead_testing.projects.user import HOST, SITE, TIMEOUT_SECONDS, User, depend_on, mount
from fairlead_wire.errors import Missing
from fairlead_wire.reasons import Reason

START_FIRST = {"deploy": {"update_config": {"order": "start-first"}}}
HEALTH_CHECK = {"healthcheck": {"test": ["CMD", "true"]}}
NIGHTLY = {"x-fairlead": {"schedule": "0 2 * * *"}}


@pytest.fixture
def cluster():
    cluster = Cluster()
    yield cluster
    cluster.run_for(20)
    assert cluster.violations == []


@pytest.fixture
def user(cluster, monkeypatch):
    return User(cluster, monkeypatch)


def build_shop(app="shop:1", database="postgres:16", *, db="db", web="web", **web_fields):
    """Return a site with uploads and a prebuilt image, its migration and its database."""
    return {
        db: {"image": database, **mount("db")},
        "migrate": {"image": app, "restart": "no", **depend_on(db)},
        web: {"image": app, **SITE, **mount("uploads"), **web_fields},
    }


def break_site(services, version="shop:2-error"):
    return {**services, "web": {**services["web"], "image": version}}


def find_pod(cluster, service):
    [name] = (get_name(pod) for pod in cluster.objects["Pod"].values() if get_label(pod, SERVICE_LABEL) == service)
    return name


def list_states(user):
    return [release.state.value for release in user.history.releases]


# One writer


@pytest.mark.parametrize("renamed", [{"db": "postgres"}, {"web": "site"}, {"db": "postgres", "web": "site"}])
def test_renamed_service_starts_after_its_predecessor_has_stopped(user, renamed):
    user.deploy(build_shop())
    assert user.deploy(build_shop(**renamed)).was_refused
    assert user.deploy(build_shop(**renamed), yes=True).state == "deployed"
    assert user.list_running().keys() == build_shop(**renamed).keys() - {"migrate"}
    assert user.roll_back(yes=True).state == "deployed"
    assert user.list_running().keys() == {"db", "web"}


def test_services_that_swap_their_volumes_never_overlap(user):
    for volumes in ("ab", "ba"):
        services = {name: {"image": "postgres:16", **mount(volume)} for name, volume in zip("xy", volumes, strict=True)}
        assert user.deploy(services).state == "deployed"
    assert user.list_running().keys() == {"x", "y"}


def test_undo_of_a_rename_stops_the_new_writer_first(user):
    user.deploy(build_shop())
    result = user.deploy(break_site(build_shop(db="postgres")), yes=True)
    assert (result.state, result.restored_release) == ("failed", 1)
    assert user.list_running() == {"db": "postgres:16", "web": "shop:1"}


@pytest.mark.parametrize("service", ["db", "web"])
def test_deleted_pod_is_replaced_only_when_it_is_gone(user, cluster, service):
    user.deploy(build_shop())
    cluster.delete("Pod", find_pod(cluster, service))
    cluster.run_for(20)
    assert service in user.list_running()


def test_writer_that_never_stops_gets_no_successor(user, cluster):
    user.deploy(build_shop())
    cluster.stuck_pods.add(find_pod(cluster, "db"))
    assert user.deploy(build_shop(db="postgres"), yes=True).failure["code"] == "still-running"
    assert "postgres" not in dict(cluster.started)


@pytest.mark.parametrize("finish", ["deploy", "rollback"])
@pytest.mark.parametrize("writes", range(2, 26, 3))
def test_interrupted_rename_is_finished_or_undone(user, cluster, writes, finish):
    user.deploy(build_shop())
    renamed = build_shop("shop:2", db="postgres", web="site")
    assert user.deploy(renamed, yes=True, kill_after=writes).was_killed
    cluster.run_for(writes % 3)
    result = user.deploy(renamed, yes=True) if finish == "deploy" else user.roll_back(yes=True)
    assert (result.state, cluster.request(HOST)) == ("deployed", 200)
    assert set(cluster.objects["Deployment"]) == ({"postgres", "site"} if finish == "deploy" else {"db", "web"})
    assert cluster.started.count(("migrate", "shop:2")) <= 1


def test_release_deletes_no_object_that_only_has_its_labels(user, cluster):
    user.deploy(build_shop(environment={"KEY": "1"}))
    for kind, original in (
        ("Service", "web"),
        ("Secret", next(name for name in cluster.objects["Secret"] if "-env-" in name)),
    ):
        cluster.objects[kind]["mine"] = copy.deepcopy(cluster.objects[kind][original])
        cluster.objects[kind]["mine"]["metadata"]["name"] = "mine"
    assert user.deploy(build_shop("shop:2", environment={"KEY": "1"})).state == "deployed"
    assert "mine" in cluster.objects["Service"].keys() & cluster.objects["Secret"].keys()


# Visitors


@pytest.mark.parametrize("changed", [build_shop("shop:2"), build_shop("shop:2", web="site"), break_site(build_shop())])
def test_visitors_of_a_site_with_a_volume_wait_instead_of_failing(user, cluster, changed):
    user.deploy(build_shop())
    cluster.visited = HOST
    result = user.deploy(changed, yes=True)
    assert cluster.visits.keys() == {200}
    assert not [warning for warning in result.warnings if "Outage" in warning]
    assert not any(item["metadata"]["annotations"] for item in cluster.objects["Service"].values())


def test_image_is_pulled_before_the_old_pod_stops(user, cluster):
    site = {"web": build_shop()["web"]}
    user.deploy(site)
    cluster.visited = HOST
    user.deploy(break_site(site, "shop:2"))
    assert 0 < cluster.longest_wait < PULL_SECONDS
    old = find_pod(cluster, "web")
    assert user.deploy(break_site(site, "shop:absent")).restored_release == 2
    assert find_pod(cluster, "web") == old


@pytest.mark.parametrize("writes", range(3, 11))
def test_interrupted_hold_ends_without_another_command(user, cluster, writes):
    site = {"web": build_shop()["web"]}
    user.deploy(site)
    assert user.deploy(break_site(site, "shop:2"), kill_after=writes).was_killed
    cluster.run_for(30)
    assert cluster.request(HOST) == 200


def test_ingress_that_cannot_hold_gets_no_annotation(monkeypatch):
    cluster = Cluster(can_hold=False)
    user = User(cluster, monkeypatch)
    user.deploy(build_shop())
    cluster.visited = HOST
    result = user.deploy(build_shop("shop:2"))
    assert (result.state, len(result.warnings), cluster.longest_wait) == ("deployed", 1, 0)


def test_start_first_overlaps_an_app_but_never_a_store(user, cluster):
    user.deploy(build_shop())
    cluster.visited = HOST
    services = build_shop("shop:2", "postgres:17", **START_FIRST)
    services["db"] |= START_FIRST
    assert user.deploy(services).state == "deployed"
    assert (cluster.visits.keys(), cluster.longest_wait) == ({200}, 0)
    assert cluster.objects["Deployment"]["db"]["spec"]["strategy"]["type"] == "Recreate"


@pytest.mark.parametrize("fields", [{}, HEALTH_CHECK, START_FIRST], ids=["no check", "health check", "start-first"])
def test_front_page_that_changes_to_500_is_rolled_back_at_once(user, cluster, fields):
    user.deploy(build_shop(**fields))
    result = user.deploy(break_site(build_shop(**fields)))
    assert (result.error.reason, result.failure["code"]) == (Reason.RELEASE_FAILED, "site-failed")
    assert (result.restored_release, result.failure["log_lines"], cluster.request(HOST)) == (1, ["Traceback"], 200)


def test_site_that_works_through_its_backlog_is_not_rolled_back(user, cluster, monkeypatch):
    user.deploy(build_shop())
    request = cluster.request
    busy_until = cluster.now + 100
    monkeypatch.setattr(cluster, "request", lambda host: request(host) if cluster.now >= busy_until else None)
    assert user.deploy(build_shop("shop:2")).state == "deployed"


def test_site_that_a_removed_service_breaks_gets_it_back(user, cluster):
    cluster.front_page = lambda pod: 200 if "cache" in cluster.objects["Service"] else 500
    user.deploy({**build_shop(), "cache": {"image": "redis"}})
    assert user.deploy(build_shop(), yes=True).failure["code"] == "site-failed"
    assert (cluster.request(HOST), "cache" in user.list_running()) == (200, True)


def test_site_that_failed_before_blocks_no_release_but_is_no_success(user, cluster):
    user.deploy(build_shop())
    cluster.front_page = lambda pod: 500
    result = user.deploy({**build_shop(), "worker": {"image": "worker"}})
    assert (result.state, result.sites[0]["status"], list_states(user)) == ("failed", 500, ["deployed"] * 2)


def test_site_that_an_interrupted_release_broke_is_rolled_back(user, cluster):
    user.deploy(build_shop(**HEALTH_CHECK))
    broken = break_site(build_shop(**HEALTH_CHECK))
    assert user.deploy(broken, kill_after=14).was_killed
    cluster.run_for(30)
    assert cluster.request(HOST) == 500
    assert (user.deploy(broken).restored_release, cluster.request(HOST)) == (1, 200)


# Undo and rollback


@pytest.mark.parametrize("version", ["shop:2-error", "shop:2-crash"])
def test_broken_prebuilt_image_is_undone_and_the_working_release_stays(user, version):
    user.deploy(build_shop())
    [first] = user.history.releases
    assert user.deploy(break_site(build_shop(), version)).restored_release == 1
    assert (user.list_running()["web"], user.history.current) == ("shop:1", first)


@pytest.mark.parametrize("db", ["db", "postgres"])
def test_undo_keeps_the_new_image_of_a_store_as_a_new_release(user, cluster, db):
    user.deploy(build_shop())
    result = user.deploy(break_site(build_shop(database="postgres:17", db=db)), yes=True)
    assert [change["undo"] for change in result.changes if change["name"] == db and change["role"]] == ["keep-image"]
    assert (result.restored_release, list_states(user)) == (3, ["deployed", "failed", "deployed"])
    assert user.list_running() == {"db": "postgres:17", "web": "shop:1"}
    assert user.history.releases[0].images["db"].source == "postgres:16"
    assert user.deploy(build_shop()).was_refused


def test_store_that_refuses_its_data_returns_to_the_image_that_last_ran(user, cluster):
    user.deploy(build_shop())
    assert user.deploy(build_shop(database="postgres:18-crash")).restored_release == 1
    assert user.deploy(build_shop(database="postgres:17"), kill_after=9).was_killed
    cluster.run_for(30)
    assert user.deploy(build_shop(database="postgres:18-crash")).restored_release == 5
    assert (user.list_running()["db"], cluster.data_images["db"][-2:]) == ("postgres:17", ["postgres:17"] * 2)


@pytest.mark.parametrize("seconds", range(12, 20))
def test_rollback_does_not_race_with_a_store_that_is_about_to_start(user, cluster, seconds):
    user.deploy(build_shop())
    cluster.seconds_until_kill = seconds
    assert user.deploy(build_shop(database="postgres:17")).was_killed

    def draft_slowly(stored, observed):
        draft = Draft(*draft_rollback(stored, 0, observed))
        cluster.run_for(15)  # The user reads the prompt.
        return draft

    assert user.release(draft_slowly, yes=True).state == "deployed"
    assert cluster.data_images["db"] == sorted(cluster.data_images["db"])


@pytest.mark.parametrize(
    ("tag", "is_refused"),
    [("15", True), ("16.1-alpine", True), ("16", False), ("17.0", False), ("1c2d3e4", False), ("15rc1", True)],
)
def test_lower_version_of_a_store_needs_consent(user, tag, is_refused):
    user.deploy(build_shop(database="postgres:16.4"))
    assert user.deploy(build_shop(database=f"postgres:{tag}")).was_refused == is_refused


def test_earlier_image_of_the_same_tag_needs_consent(user, cluster):
    old, new = (build_shop() | {"db": {**build_shop()["db"], "x-digest": digest}} for digest in ("@1", "@2"))
    user.deploy(old)
    assert user.deploy(new, kill_after=9).was_killed
    cluster.run_for(30)
    assert (cluster.data_images["db"][-1], user.deploy(old).was_refused) == ("postgres:16@2", True)


@pytest.mark.parametrize(("before", "after", "state"), [(200, 404, "failed"), (400, 400, "deployed")])
def test_resumed_release_is_compared_with_the_site_before_the_interruption(user, cluster, before, after, state):
    user.deploy(build_shop())
    cluster.front_page = lambda pod: after if pod["spec"]["containers"][0]["image"] == "shop:2" else before
    assert user.deploy(build_shop("shop:2"), kill_after=14).was_killed
    cluster.run_for(30)
    assert user.deploy(build_shop("shop:2")).state == state


def test_undo_that_fails_is_no_working_release(user, cluster):
    user.deploy(build_shop())
    cluster.front_page = lambda pod: 200 if cluster.data_images["db"][-1] == "postgres:16" else 500
    assert user.deploy(build_shop(database="postgres:17")).restored_release is None
    assert list_states(user) == ["deployed", "failed", "unfinished"]


def test_built_database_with_a_declared_role_is_not_downgraded(user):
    def build(version, app):
        services = build_shop(app, f"postgres-custom:{version}")
        return services | {"db": {**services["db"], "build": {"context": "db"}, "x-fairlead": {"role": "store"}}}

    user.deploy(build(1, "shop:1"))
    user.deploy(build(2, "shop:2"))
    result = user.roll_back()
    assert user.list_running() == {"db": "postgres-custom:2", "web": "shop:1"}
    assert {(note["code"], note["service"]) for note in result.notes} == {
        ("migration-not-undone", "migrate"),
        ("store-kept", "db"),
    }


def test_rollback_returns_to_what_ran_before_and_runs_no_migration(user, cluster):
    for version in "12":
        user.deploy(build_shop(f"shop:{version}"))
    assert (user.roll_back().release, user.list_running()["web"]) == (3, "shop:1")
    assert isinstance(user.roll_back().error, Missing)
    user.deploy(build_shop("shop:3"))
    user.deploy(break_site(build_shop("shop:3")))
    user.roll_back()
    assert user.list_running()["web"] == "shop:1"
    assert cluster.started.count(("migrate", "shop:1")) == 1


def test_rollback_undoes_an_unfinished_release_and_repeats_an_unfinished_rollback(user):
    for version in "12":
        user.deploy(build_shop(f"shop:{version}"))
    user.deploy(build_shop("shop:3"), kill_after=13)
    user.roll_back()
    assert user.list_running()["web"] == "shop:2"
    assert user.roll_back(kill_after=2).was_killed
    user.roll_back()
    assert user.list_running()["web"] == "shop:1"


@pytest.mark.parametrize("replicas", [1, 0])
def test_rollback_moves_a_hostname_back_without_a_failed_request(user, cluster, replicas):
    user.deploy({"web": {"image": "shop:1", **SITE}, "proxy": {"image": "nginx"}})
    cluster.visited = HOST if replicas else ""
    user.deploy({"web": {"image": "shop:2", "scale": replicas}, "proxy": {"image": "nginx", **SITE}})
    cluster.visited = HOST
    assert user.roll_back().state == "deployed"
    assert (cluster.visits.keys(), get_label(cluster.objects["Ingress"][f"site-{HOST}"], SERVICE_LABEL)) == (
        {200},
        "web",
    )


def test_failures_displace_no_working_release_or_its_image(user, cluster):
    for version in range(14):
        user.deploy(
            {"web": {"image": f"{version}{'' if version < 7 else '-crash'}", "environment": {"V": str(version)}}}
        )
    assert [release.number for release in user.history.deployed] == list(range(8 - KEPT_RELEASES, 8))
    assert len(user.history.releases) == 2 * KEPT_RELEASES
    held = cluster.objects["ReplicaSet"]["fairlead-release-images"]["spec"]["template"]["spec"]["containers"]
    assert {item["image"] for item in held} == {*"23456", "13-crash"}
    assert len([name for name in cluster.objects["Secret"] if name.startswith("web-env-")]) <= 2 * KEPT_RELEASES
    assert "data" not in next(item for item in user.history.current.objects if item["kind"] == "Secret")


def test_failed_first_release_stays_and_the_next_removes_what_it_renames(user, cluster):
    assert user.deploy(break_site(build_shop(), "shop:crash")).restored_release is None
    assert user.history.latest.state is ReleaseState.FAILED
    assert user.deploy(build_shop(db="postgres", web="site"), yes=True).state == "deployed"
    assert cluster.objects["Deployment"].keys() == {"postgres", "site"}


# Previews and consent


def test_unchanged_project_changes_nothing(user, cluster):
    user.deploy(build_shop())
    started = list(cluster.started)
    assert (user.deploy(build_shop(), kill_after=0).state, cluster.started) == ("unchanged", started)


def test_edit_with_kubectl_is_reverted_in_the_running_pod(user, cluster):
    user.deploy(build_shop())
    cluster.objects["Deployment"]["db"]["spec"]["template"]["spec"]["containers"][0]["args"] = ["fsync=off"]
    cluster.run_for(30)
    user.deploy(build_shop())
    assert "args" not in cluster.objects["Pod"][find_pod(cluster, "db")]["spec"]["containers"][0]


def test_files_of_a_release_that_was_undone_are_forgotten(user):
    user.deploy(build_shop(), inputs=Inputs(files=("compose.yaml",)))
    user.deploy(break_site(build_shop()), inputs=Inputs(files=("debug.yaml",)))
    assert user.history.inputs.files == ("compose.yaml",)
    user.deploy(build_shop("shop:2"), inputs=Inputs(files=("debug.yaml",)))
    user.roll_back()
    assert user.history.inputs.files == ("compose.yaml",)


def test_other_variables_need_consent_while_the_files_of_a_project_are_unknown(user):
    user.deploy(build_shop(environment={"KEY": "production"}))
    assert user.deploy(build_shop(environment={"KEY": "development"}), inputs=Inputs(files=("a.yaml",))).was_refused


def test_volume_that_is_left_behind_needs_consent_once(user):
    user.deploy(build_shop())
    renamed = build_shop(**mount("media"))
    assert user.deploy(renamed).was_refused
    user.deploy(renamed, yes=True)
    assert user.deploy(build_shop("shop:2", **mount("media"))).state == "deployed"


def test_first_release_that_rejects_its_hostname_fails(user, cluster):
    cluster.front_page = lambda pod: 400
    assert user.deploy(build_shop()).failure["code"] == "site-failed"


def test_other_files_are_remembered_without_a_migration(user, cluster):
    user.deploy(build_shop())
    inputs = Inputs("git.test/shop", ("compose.yaml", "production.yaml"))
    result = user.deploy(build_shop(), inputs=inputs, read_files=inputs.files)
    assert (result.files, user.history.current.inputs) == (list(inputs.files), inputs)
    assert cluster.started.count(("migrate", "shop:1")) == 1


@pytest.mark.parametrize(
    ("environment", "needs_consent"),
    [({"KEY": "rotated"}, False), ({"KEY": ""}, True), ({"KEY": None}, True), ({}, True)],
)
def test_changed_variable_is_named_and_an_emptied_one_needs_consent(user, environment, needs_consent):
    user.deploy(build_shop(environment={"KEY": "secret", "OTHER": "1"}))
    changed = build_shop(environment={"OTHER": "1", **environment})
    preview = user.deploy(changed, is_dry_run=True)
    assert [change["details"] for change in preview.changes if change["role"] == "app"] == ["variables (KEY)"]
    assert user.deploy(changed).was_refused == needs_consent


def test_variable_that_falls_back_to_its_default_needs_consent(user):
    user.deploy(build_shop(environment={"KEY": "secret"}), inputs=Inputs(variables=("KEY",)))
    assert user.deploy(build_shop(environment={"KEY": "dev"}), substitutions={"KEY": ""}).was_refused


@pytest.mark.parametrize("fields", [{}, NIGHTLY, {"restart": "no"}], ids=["app", "cron", "job"])
def test_removed_service_needs_consent_in_a_script(user, fields):
    user.deploy({**build_shop(), "backup": {"image": "tools", **fields}})
    assert user.deploy(build_shop()).was_refused
    assert user.deploy(build_shop(), yes=True).state == "deployed"


def test_script_must_confirm_a_lost_password_and_a_rollback_of_hostnames(user):
    user.deploy({"web": {"image": "shop:1"}})
    assert user.deploy({"web": {"image": "shop:1", **SITE, "x-fairlead": {"password": "x"}}}).state == "deployed"
    assert user.deploy({"web": {"image": "shop:1", **SITE}}).was_refused
    assert user.roll_back().was_refused


def test_slow_job_leaves_the_release_unfinished(user, cluster, monkeypatch):
    user.deploy(build_shop())
    monkeypatch.setattr("fairlead_testing.projects.cluster.JOB_SECONDS", TIMEOUT_SECONDS + 10)
    assert user.deploy(build_shop("shop:2")).failure["code"] == "job-running"
    assert (user.deploy(build_shop("shop:2")).release, cluster.started.count(("migrate", "shop:2"))) == (2, 1)
