"""A busy PostgreSQL with 1 GiB, separate data and WAL claims and a liveness probe, and a slow, unreliable bucket."""

from contextlib import nullcontext

from fairlead_cli.lab.host import docker
from fairlead_testing.lab import postgres_image
from fairlead_testing.lab.busy_postgres import AMCHECK, IS_BALANCED, POD, build_server_script, query, record_rows
from fairlead_testing.lab.volume_lab import GIB, MIB, add_claim, change_volumes, start_on_node
from fairlead_testing.lab.workloads import build_stateful_set

DATA = f"default/data-{POD}"
WAL = f"default/wal-{POD}"
SERVE = build_server_script("--waldir=/wal/postgres -c max_wal_size=128MB", scale=69)
CONTAINER = {
    "image": postgres_image.IMAGE,
    "startupProbe": {"exec": {"command": ["test", "-e", "/tmp/ready"]}, "periodSeconds": 3, "failureThreshold": 200},
    "livenessProbe": {"exec": {"command": ["pg_isready"]}},
}
BYTES_PER_SECOND = 50e6 / 8
OUTAGE_SECONDS = 30


def interrupt_second_transfer(link, index):
    if index != 1:
        return nullcontext()
    return link.interrupt_after(20 * MIB, lambda: link.start_outage(OUTAGE_SECONDS))


def get_container(lab):
    [status] = lab.get("pod", POD)["status"]["containerStatuses"]
    return status["containerID"], status["restartCount"]


def back_up(lab):
    """Back up the data claim, which must include the WAL claim, and return the IDs of the backups by claim."""
    backups = {item["claim"]: item["backup"] for item in change_volumes(lab, "backup", DATA)}
    print(backups)
    assert backups.keys() == {DATA, WAL}
    assert backups[DATA]["create_time"] == backups[WAL]["create_time"]
    assert int(backups[DATA]["size_bytes"]) >= GIB
    assert all(backup["method"] == "freeze" and backup["verify_time"] for backup in backups.values())
    return {claim: backup["id"] for claim, backup in backups.items()}


def test_five_backups_restart_no_pod_and_restore_every_committed_row(lab, link, disk):
    docker.load_archive(disk.node, postgres_image.ensure_image_archive(), timeout=300)
    start_on_node(lab, disk.node, add_claim(build_stateful_set("db", script=SERVE, container=CONTAINER), "wal"))
    container, _ = get_container(lab)
    link.bytes_per_second = BYTES_PER_SECOND

    backups = []
    for index in range(5):
        sql, rows = record_rows(lab)
        with interrupt_second_transfer(link, index):
            backups.append((sql, rows, back_up(lab)))
    assert len({rows for _, rows, _ in backups}) == 5, "the load has stopped"
    assert get_container(lab) == (container, 0)

    for index, (sql, rows, ids) in enumerate(backups):
        query(lab, "create table newer()")
        with interrupt_second_transfer(link, index):
            restores = change_volumes(lab, "restore", DATA, "--backup", ids[DATA])
        assert {item["claim"]: item["backup"]["id"] for item in restores} == ids
        assert query(lab, "select to_regclass('newer') is null") == "t"
        assert query(lab, sql) == rows
        assert query(lab, IS_BALANCED) == "t"
        lab.kubectl.run_in(POD, AMCHECK)
        assert get_container(lab)[1] == 0
        change_volumes(lab, "confirm", DATA)
