"""The real CoreDNS resolves the names of Compose services, with a node's Corefile and a real API server."""

import json
import re
import subprocess
from dataclasses import replace

import dns.message
import dns.query
import dns.rcode
import pytest

from fairlead_controller.model.edition import Edition
from fairlead_controller.plan.desired.components.coredns import COREFILE
from fairlead_controller.plan.impact.network import list_dns_notes
from fairlead_testing.lab.plain_control_plane import run_empty_control_plane
from fairlead_testing.lab.workloads import eventually
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_testing.ports import reserve_port
from fairlead_testing.programs import extract_program

pytestmark = pytest.mark.engine

ZONE = "default.svc.cluster.local."
SERVICES = {"my-db": "10.0.0.11", "a-b-c-d-e-f": "10.0.0.12", "a--b": "10.0.0.13", "cached-db": "10.0.0.14"}


def render_corefile(cluster):
    world = World((build_node(),), cluster)
    world.run()
    return next(file.content.decode() for file in world.assignments["id-lab-1"].files if file.path == COREFILE)


def create_service(api, name, **spec):
    body = json.dumps({"metadata": {"name": name}, "spec": {"ports": [{"name": "sql", "port": 5432}], **spec}})
    headers = {"Content-Type": "application/json"}
    assert api.request("POST", "/api/v1/namespaces/default/services", body=body, headers=headers).status == 201


@pytest.fixture(scope="module")
def port(tmp_path_factory):
    """The port of CoreDNS on the loopback interface. A template replaces the upstream servers."""
    work = tmp_path_factory.mktemp("dns")
    port = reserve_port()
    with run_empty_control_plane("v1.37.2", work, "--service-cluster-ip-range=10.0.0.0/24") as api:
        for name, address in SERVICES.items():
            create_service(api, name, clusterIP=address)
        text = ".:" + render_corefile(build_cluster()).partition("\n.:")[2].replace("53", str(port), 1)
        upstream = 'template IN A example.com {\nanswer "{{ .Name }} 60 IN TXT {{ .Name }}"\n}'
        for pattern, replacement in (
            (r"bind .*", "bind 127.0.0.1"),
            (r"(health|ready) .*|acl {[^}]*}", ""),
            (r"forward \. [^}]*}", upstream),
            (r"kubeconfig .*", f"endpoint https://127.0.0.1:{api.port}\ntls admin.crt admin.key pki/ca.crt"),
        ):
            text = re.sub(pattern, replacement, text)
        (work / "Corefile").write_text(text)
        with subprocess.Popen([extract_program("coredns", "usr/local/bin/coredns")], cwd=work) as process:
            try:
                eventually(lambda: is_serving(port), "CoreDNS has read the Services", 60)
                yield port
            finally:
                process.kill()


def query(port, name, kind="A"):
    return dns.query.tcp(dns.message.make_query(name, kind), "127.0.0.1", 10, port)


def is_serving(port):
    try:
        return bool(query(port, f"a-b-c-d-e-f.{ZONE}").answer)
    except ConnectionRefusedError:
        return False


def resolve(port, name, kind="A"):
    """Return the records that a resolver accepts: those with the name in the question."""
    records = query(port, name, kind).resolve_chaining().answer
    return [str(record) for record in records or ()]


@pytest.mark.parametrize(
    ("name", "service"),
    [
        ("my_db", "my-db"),
        ("My_DB", "my-db"),
        ("my-db", "my-db"),
        ("a__b", "a--b"),
        ("a_b-c_d-e_f", "a-b-c-d-e-f"),
        ("a_b_c_d_e-f", "a-b-c-d-e-f"),
    ],
)
def test_underscores_resolve_like_hyphens(port, name, service):
    assert resolve(port, f"{name}.{ZONE}") == [SERVICES[service]]
    assert query(port, f"{name}.{ZONE}", "AAAA").rcode() == dns.rcode.NOERROR


def test_cached_answer_in_another_case_has_the_queried_name(port):
    for name in ("CACHED-DB", "cached_db", "cached-db", "Cached_Db"):
        assert resolve(port, f"{name}.{ZONE}") == [SERVICES["cached-db"]]


@pytest.mark.parametrize("name", ["_my-db", "no_db", "a_b_c_d_e_f"])
def test_other_names_do_not_exist(port, name):
    assert query(port, f"{name}.{ZONE}").rcode() == dns.rcode.NXDOMAIN


def test_srv_records_and_external_names_are_unchanged(port):
    assert resolve(port, f"_sql._tcp.my-db.{ZONE}", "SRV") == [f"0 100 5432 my-db.{ZONE}"]
    for name in ("my_db.example.com.", f"my_db.{ZONE}example.com."):
        assert str(query(port, name).answer[0][0]) == f'"{name}"'


def test_only_a_plan_that_shows_the_change_adds_the_rules():
    latest = build_cluster()
    released = replace(latest, edition=Edition.ETCD_MEMBERSHIP)
    assert ["rewrite" in render_corefile(cluster) for cluster in (released, latest)] == [False, True]
    assert [len([*list_dns_notes(previous, latest)]) for previous in (released, latest, None)] == [1, 0, 0]
