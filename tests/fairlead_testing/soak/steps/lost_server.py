"""The permanent loss of the server with the controller and the volumes, and its replacement with `restore --lost`."""

from __future__ import annotations

import signal
import time
from base64 import b64decode
from pathlib import Path
from tempfile import TemporaryDirectory

import yaml

from fairlead_agent.host.encrypted_file import EncryptedFile
from fairlead_cli.deploy.registry import TAG_PREFIX
from fairlead_testing.lab import compose_shop
from fairlead_testing.lab.installed_cluster import INSTALL_OPTIONS
from fairlead_testing.lab.lost_server import can_take_over, format_takeover
from fairlead_testing.lab.systemd_servers import cut_power, enable_ufw, power_on, run_on_server
from fairlead_testing.soak.application import CLAIM
from fairlead_testing.soak.checks import assert_cluster_is_settled
from fairlead_testing.soak.cluster import CLUSTER, Soak
from fairlead_testing.soak.history import Probe
from fairlead_testing.soak.pushed_images import push_new_image, run_image
from fairlead_testing.soak.step import Step
from fairlead_testing.soak.steps.faults import NODE_LOSS_LIMITS
from fairlead_wire.protocol.dns_failover import DnsSettings
from fairlead_wire.protocol.dns_failover_messages import decode_value

REPOSITORY = "fairlead-test/page"
PROJECT = "orders"
DATABASE_CLAIM = f"{PROJECT}/db"
ROWS = 10_000
DELETION_SECONDS = 60


def take_over(soak: Soak) -> None:
    """Lose the controller's server, on an installation without S3. Then let it return."""
    if soak.model.has_s3:  # from an earlier run on a kept lab
        soak.user.run("fairlead backup unset-s3")
        soak.model.has_s3 = False
    lost = soak.model.controller
    survivors = [node for node in soak.model.members if node != lost]
    restore = f"fairlead restore --lost {lost} {INSTALL_OPTIONS}"
    if soak.find_volume_node() != lost:
        soak.move_volume(lost)
    _deploy_database(soak, lost)
    soak.place_site_replica(lost)
    copied = time.time()
    soak.user.run(f"fairlead volume backup --copy {CLAIM} {DATABASE_CLAIM} -y")
    soak.wait_for("the survivors store the controller's backup", lambda: all(map(can_take_over, survivors)))
    soak.user.run(restore, 1)
    soak.user.run(format_takeover(survivors[0]), 1)
    run_on_server(survivors[0], "test ! -e /var/lib/fairlead-controller")
    if soak.failover:
        assert _has_dns_settings(lost)
    needed_image, unused_image = f"{REPOSITORY}:needed", f"{REPOSITORY}:unused"
    needed_page = push_new_image(soak, needed_image)

    with soak.expect_no_restart(*survivors):
        unused_page = push_new_image(soak, unused_image)  # nothing but the push waits for this image's backup
        with soak.inbox.expect_fault(), soak.expect_loss(lost):
            cut_power(lost)
            assert " restore" in soak.user.run("fairlead status", 1)
            context = f"--context fairlead-{CLUSTER}@{soak.random.choice(survivors)}"
            soak.kubectl(f"{context} get namespaces")
            assert run_image(soak, needed_image, survivors, context) == dict.fromkeys(survivors, needed_page)
            soak.inbox.wait_for_message()
        preview = soak.user.run(f"{restore} --dry-run")
        assert CLAIM in preview
        assert DATABASE_CLAIM in preview
        started = time.monotonic()
        soak.user.interrupt(restore, f"{lost} is removed", signal.SIGINT)  # right after the takeover
    soak.user.run(restore)
    soak.workload.history.timings["the volumes are restored"] = time.monotonic() - started
    soak.allow_rollback(Probe.VOLUME, copied)
    [soak.model.controller] = [
        node for node in survivors if run_on_server(node, "docker ps -qf name=fairlead-controller")
    ]
    soak.kubectl("get namespaces")
    assert _query(soak, "select count(distinct number) from orders") == str(ROWS)
    soak.wait_for("the registry is refilled", lambda: not soak.user.json("fairlead images ls")["refilling"])
    lost_images = [image["reference"] for image in soak.user.json("fairlead images ls")["lost_images"]]
    assert [item for item in lost_images if "/fairlead-test/" in item or f":{TAG_PREFIX}" in item] == []

    new = _add_replacement(soak, lost, restore)
    assert run_image(soak, unused_image, [new]) == {new: unused_page}
    _expect_harmless_return(soak, lost)
    soak.reinstall_server(lost)
    soak.user.run(f"fairlead app rm {PROJECT} --volumes -y")
    soak.release_site()


def _deploy_database(soak: Soak, node: str) -> None:
    """Deploy PostgreSQL with its volume on a node, and commit rows."""
    soak.install_compose()
    compose_shop.build_base_images()
    service = {
        "image": compose_shop.DATABASE_IMAGE,
        "environment": {"POSTGRES_PASSWORD": "soak"},
        "volumes": ["db:/var/lib/postgresql/data"],
    }
    project = {"name": PROJECT, "services": {"db": service}, "volumes": {"db": {}}}
    (soak.user.home / PROJECT).mkdir(exist_ok=True)
    (soak.user.home / PROJECT / "compose.yaml").write_text(yaml.safe_dump(project))
    soak.run_with_docker(f"fairlead deploy -f {PROJECT}/compose.yaml")
    if soak.user.json(f"fairlead volume ls {DATABASE_CLAIM}")["volumes"][0]["node"] != node:
        soak.user.run(f"fairlead volume move {DATABASE_CLAIM} --to {node} -y")
        soak.user.run(f"fairlead volume confirm {DATABASE_CLAIM} -y")
    _query(soak, f"drop table if exists orders; create table orders as select generate_series(1, {ROWS}) as number")


def _query(soak: Soak, statement: str) -> str:
    command = f"fairlead app exec -p {PROJECT} db"
    soak.wait_for("PostgreSQL is ready", lambda: "accepting" in soak.user.read_output(f"{command} pg_isready -h /tmp"))
    return soak.user.run(f"{command} psql -h /tmp -At -c '{statement}'").strip()


def _add_replacement(soak: Soak, lost: str, restore: str) -> str:
    """Run the command again with the spare server, and return that server. A further run must change nothing."""
    new = soak.model.spare
    command = f"{restore} --with {new}"
    enable_ufw(new)
    soak.installed.follow_firewall_advice(command)
    soak.user.run(command)
    soak.add_to_proxy(new)
    soak.swap_member(lost, new)
    soak.remove_from_proxy(lost)
    assert_cluster_is_settled(soak)
    soak.kubectl(f"--context fairlead-{CLUSTER}@{new} get namespaces")
    assert soak.user.json(command)["changes"] == {}
    return new


def _expect_harmless_return(soak: Soak, node: str) -> None:
    """Start the replaced server. It must stay idle and out of DNS, delete the DNS token, and keep its volumes."""
    returned = time.time()
    with soak.expect_no_restart():
        power_on(node)
        marker = "cat /var/lib/fairlead-controller/replaced-by || true"
        replaced_by = soak.wait_for("the old controller is idle", lambda: run_on_server(node, marker))
        assert replaced_by == soak.get_address(soak.model.controller)
        running = "docker ps -q --filter name=fairlead-kube --filter name=fairlead-etcd"
        soak.wait_for("the old components stop", lambda: not run_on_server(node, running))
    soak.wait_for("status names the server", lambda: soak.has_concern("forgotten-node-running"))
    assert run_on_server(node, "find /opt/local-path-provisioner/ -name PG_VERSION")
    if soak.failover:
        soak.expect_within("the DNS token is deleted", DELETION_SECONDS, lambda: not _has_dns_settings(node))
    later = [routing for routing in list(soak.workload.history.routings) if routing.time > returned]
    is_listed = any(soak.get_address(node) in routing.site for routing in later)
    soak.expect(not is_listed, "the replaced server has returned to DNS")


def _has_dns_settings(node: str) -> bool:
    """Return whether a server's disk has any settings of DNS failover, which include the provider's token."""
    with TemporaryDirectory() as directory:
        for name in ("dns-failover.enc", "dns-failover.key"):
            Path(directory, name).write_bytes(b64decode(run_on_server(node, f"base64 /var/lib/fairlead/{name}")))
        content = EncryptedFile(Path(directory), "dns-failover").read()
    return decode_value(content.decode(), DnsSettings) != DnsSettings()


STEPS = [Step("takeover", take_over, NODE_LOSS_LIMITS | {Probe.PORT: 900, Probe.VOLUME: 900})]
