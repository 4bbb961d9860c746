"""Releases survive interruptions and each other, and the smaller features work on a real cluster."""

import base64
import json
import signal

import pytest

from fairlead_cli.deploy.pausing import SUSPENDED_ANNOTATION
from fairlead_cli.lab.host import docker
from fairlead_testing.lab.deploy_lab import LAB
from fairlead_testing.lab.workloads import eventually
from fairlead_wire.protocol.projects import INCOMPLETE_ANNOTATION

pytestmark = pytest.mark.timeout(900)
COMPOSE = """
services:
  migrate:
    image: nginx
    command: sh -c 'echo start $VERSION >>/data/log; sleep ${SECONDS_TO_RUN:-8}; echo end $VERSION >>/data/log'
    volumes: ["${VOLUME:-data}:/data"]
  web:
    image: nginx
    environment: [VERSION]
    volumes: ["${VOLUME:-data}:/usr/share/nginx/html:ro"]
    x-ports: ["staging.site.test:80/https"]
    x-fairlead: {password: "0123: $$x"}
    depends_on: {migrate: {condition: service_completed_successfully}}
  report:
    image: nginx
    command: echo Report $VERSION
    x-fairlead: {schedule: "* * * * *"}
volumes: {data: null, renamed: null}
"""
MOVING = """
services:
  web: {image: nginx, environment: [VERSION], healthcheck: {test: "true"}}
  proxy: {image: nginx, expose: [80], depends_on: [web]}
"""
UPGRADED = """
services:
  db: {image: "${DB:-nginx}", expose: [80], volumes: ["db:/data"]}
  migrate: {image: nginx, command: "${CHECK:-true}", restart: "no", depends_on: [db]}
volumes: {db: null}
"""
LOGIN = {"Authorization": f"Basic {base64.b64encode(b'staging:0123: $x').decode()}"}


@pytest.fixture(scope="module")
def user(deploy_lab):
    developer = deploy_lab.admin("staging")
    developer.write({"compose.yaml": COMPOSE, ".env": "VERSION=1"})
    deploy_lab.wait_for_certificate(developer.json("fairlead deploy"))
    yield developer
    developer.run("fairlead app rm staging --volumes --yes")


@pytest.fixture
def read_log(deploy_lab):
    return lambda: deploy_lab.request("staging", "/log", LOGIN)[1].splitlines()


def test_password_protects_the_site(deploy_lab, user):
    assert deploy_lab.request("staging", "/log")[0] == 401
    assert deploy_lab.request("staging", "/log", LOGIN) == (200, "start 1\nend 1\n")


def test_preview_environment_cannot_take_the_hostname(user):
    user.run("fairlead deploy -p staging-preview --dry-run", code=1)
    user.run("fairlead deploy -p staging-preview --dry-run --host preview.site.test=web")


def test_release_resumes_after_ctrl_c_without_repeating_its_migration(user, read_log):
    user.write({".env": "VERSION=2"})
    assert user.interrupt("fairlead deploy", "Starting web", signal.SIGINT) == 130
    assert user.json("fairlead app history")[-1]["state"] == "unfinished"
    assert user.json("fairlead deploy")["release"] == 2
    assert user.run("fairlead app exec web printenv VERSION") == "2\n"
    assert read_log().count("start 2") == 1


def test_concurrent_releases_take_turns_after_a_killed_one(user, read_log):
    user.interrupt("env VERSION=3 fairlead deploy", "Starting web", signal.SIGKILL)
    with (
        user.start("env VERSION=4 fairlead deploy -o json") as first,
        user.start("env VERSION=5 fairlead deploy -o json") as second,
    ):
        results = [json.loads(process.communicate(timeout=600)[0]) for process in (first, second)]
    assert sorted((result["release"], result["state"]) for result in results) == [(4, "deployed"), (5, "deployed")]
    order = ["4", "5"] if results[0]["release"] == 4 else ["5", "4"]
    assert read_log()[-4:] == [f"{event} {version}" for version in order for event in ("start", "end")]
    assert user.run("fairlead app exec web printenv VERSION") == f"{order[-1]}\n"


def test_scheduled_service_runs(user):
    eventually(lambda: "Report" in user.run("fairlead app logs report"), "the report has run", 120)


def test_renamed_volume_and_a_rollback_without_the_controller_delete_no_data(user, read_log):
    log = read_log()
    changes = user.json("env VOLUME=renamed VERSION=6 fairlead deploy --yes")["changes"]
    assert ("retain", "data") in {(change["action"], change["name"]) for change in changes}
    assert read_log() == ["start 6", "end 6"]
    docker.run("exec", LAB.nodes[0], "docker", "stop", "fairlead-controller")
    try:
        user.run("fairlead app rollback --yes")
    finally:
        docker.run("exec", LAB.nodes[0], "docker", "start", "fairlead-controller")
        eventually(lambda: user.succeeds("fairlead status"), "the controller has started", 300)
    assert read_log() == log
    assert len(user.json("kubectl -n staging get pvc")["items"]) == 2


def test_hostname_moves_and_rejects_a_wrong_port_without_a_failed_request(deploy_lab):
    user = deploy_lab.admin("moving")
    user.write({"compose.yaml": MOVING})
    deploy_lab.wait_for_certificate(user.json("fairlead deploy --host shop.site.test=web:80"))
    with deploy_lab.count_pages("shop") as pages:
        wrong = user.json("fairlead deploy --host shop.site.test=web:81 --timeout 20s", code=1)
        assert (wrong["failure"]["code"], wrong["restored_release"]) == ("probe-failed", 1)
        user.run("env VERSION=2 fairlead deploy --host shop.site.test=proxy:80")
        user.run("fairlead app rollback")
    user.run("fairlead app rm moving --yes")
    assert len(pages) == 1, pages


def test_slow_migration_is_neither_stopped_nor_repeated(user, read_log):
    failed = user.json("env VERSION=7 SECONDS_TO_RUN=45 fairlead deploy --timeout 30s", code=1)
    assert failed["failure"]["code"] == "job-running"
    assert user.json("env VERSION=7 SECONDS_TO_RUN=45 fairlead deploy")["release"] == failed["release"]
    assert [line for line in read_log() if line.endswith(" 7")] == ["start 7", "end 7"]


def test_undo_does_not_downgrade_a_database(deploy_lab):
    user = deploy_lab.admin("upgraded")
    user.write({"compose.yaml": UPGRADED, "new/Dockerfile": "FROM nginx\nENV DB_VERSION=2\n"})
    user.run("docker build --tag fairlead-test/db:2 new")
    user.run("fairlead deploy")
    failed = user.json("env DB=fairlead-test/db:2 CHECK=false fairlead deploy", code=1)
    assert (failed["failure"]["code"], failed["restored_release"]) == ("job-failed", 3)
    assert user.run("fairlead app exec db printenv DB_VERSION") == "2\n"
    user.run("fairlead deploy", code=1)
    user.run("fairlead app rm upgraded --volumes --yes")


def test_copy_replaces_a_volume_only_with_consent(deploy_lab, user, read_log):
    log = read_log()
    user.write({"old server/log": "moved\n", "old server/.hidden/é file": "text"})
    user.run("fairlead app copy 'old server' data", code=1)
    assert read_log() == log
    user.run("fairlead app copy 'old server' data --replace --owner 33:34")
    eventually(lambda: read_log() == ["moved"], "the site has the copy")
    listing = user.run("fairlead app exec web find /usr/share/nginx/html -printf '%P %U:%G\\n'")
    assert sorted(listing.splitlines()) == [f"{name} 33:34" for name in ("", ".hidden", ".hidden/é file", "log")]


def test_release_is_refused_until_an_interrupted_copy_is_repeated(deploy_lab, user, read_log):
    user.write({"old server/log": "again\n"})
    kubectl = "kubectl --namespace staging"
    user.run(f"{kubectl} annotate pvc data {INCOMPLETE_ANNOTATION}=true")
    user.run(f"{kubectl} scale deployment web --replicas=0")
    user.run("fairlead deploy", code=1)
    user.run("fairlead app copy 'old server' data --replace")
    eventually(lambda: read_log() == ["again"], "the site has the copy")
    user.run("fairlead deploy --dry-run")


@pytest.mark.parametrize("is_by_copy", [False, True])
def test_release_resumes_only_a_job_that_a_copy_has_suspended(deploy_lab, user, is_by_copy):
    kubectl = "kubectl --namespace staging"
    user.run(f"""{kubectl} patch cronjob report --patch '{{"spec": {{"suspend": true}}}}'""")
    if is_by_copy:
        user.run(f"{kubectl} annotate cronjob report {SUSPENDED_ANNOTATION}=true")
    user.run("fairlead deploy")
    assert json.loads(user.run(f"{kubectl} get cronjob report --output json"))["spec"]["suspend"] != is_by_copy
