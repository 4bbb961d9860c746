"""`components.NAME.files`: reading, validating and mounting the files, and the options that name a file."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from fairlead.api.v1 import clusters_pb2
from fairlead.client.source import read_source as read_local_source
from fairlead_controller.plan.desired.user_files import AUDIT_LOG_DIRECTORY
from fairlead_controller.plan.validation.component_options import get_no_schemas
from fairlead_controller.plan.validation.file_options import FILE_FLAGS, list_visible_paths
from fairlead_controller.spec.option_schemas import load_option_schemas
from fairlead_controller.spec.source import SpecSource, read_source
from fairlead_testing.planner.world import World, build_cluster, build_converged_world, build_node
from fairlead_wire.errors import Invalid, Problem
from fairlead_wire.protocol.assignment import Assignment
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.task import TaskSpec

HEADER = "apiVersion: fairlead/v1\nkind: Cluster\nmetadata: {name: lab}\nspec:\n  kubernetes: v1.37.2\n"
APISERVER, DIRECTORY = "kube-apiserver", "/etc/kubernetes/files/kube-apiserver"
POLICY = "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules:\n  - level: Metadata\n"
AUTHENTICATION, ADMISSION = "kind: AuthenticationConfiguration\n", "kind: AdmissionConfiguration\n"


def format_spec(**fields: Any) -> str:
    return HEADER + "".join(f"  {key}: {json.dumps(value)}\n" for key, value in fields.items())


def read(files: dict[str, str] | None = None, **fields: Any) -> SpecSource:
    return read_source(clusters_pb2.ClusterSource(spec_yaml=format_spec(**fields), files=files), get_no_schemas)


def find_problem(files: dict[str, str] | None = None, **fields: Any) -> Problem:
    with pytest.raises(Invalid) as error:
        read(files, **fields)
    [problem] = error.value.problems
    return problem


def name_file(flag: str) -> dict[str, Any]:
    """Return the `components` section in which a flag of the API server names the file in.yaml."""
    return {APISERVER: {"files": {"a.yaml": "in.yaml"}, "args": {flag: f"{DIRECTORY}/a.yaml"}}}


def converge(files: dict[str, str], **fields: Any) -> World:
    world = World((build_node(capabilities=tuple(Capability)),), replace(build_cluster(**fields), files=files))
    world.run()
    return world


def get_task(assignment: Assignment, component: str) -> TaskSpec:
    task = assignment.find_task(component)
    assert task is not None
    return task


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_files_of_components_and_pools_are_sent_as_utf8(tmp_path: Path, encoding: str) -> None:
    pool = {"match": {"a": "b"}, "components": {"kubelet": {"files": {"resolv.conf": "pool.conf"}}}}
    (tmp_path / "cluster.yaml").write_text(format_spec(components=name_file("audit-policy-file"), pools={"a": pool}))
    (tmp_path / "in.yaml").write_text(POLICY, encoding, newline="\r\n")
    (tmp_path / "pool.conf").write_text("search é\n", encoding)
    source = read_source(read_local_source(tmp_path / "cluster.yaml"), get_no_schemas)
    assert source.files == {"in.yaml": POLICY, "pool.conf": "search é\n"}


@pytest.mark.parametrize(
    ("component", "entries", "extra", "advice"),
    [
        (APISERVER, {"a": "missing"}, {}, "not found"),
        (APISERVER, {"../a": "in"}, {}, "not a valid file name"),
        (APISERVER, {"a": POLICY}, {}, "Move the content"),
        (APISERVER, {"a": "large"}, {}, "1 MiB"),
        (APISERVER, {f"a{index}": "in" for index in range(65)}, {}, "at most 64"),
        (APISERVER, {"a": "./k8s/in"}, {"manifests": ["k8s"]}, "out of the manifests"),
        ("coredns", {"a": "in"}, {}, "does not support files"),
    ],
)
def test_invalid_entry_is_refused(component: str, entries: dict[str, str], extra: dict[str, Any], advice: str) -> None:
    files = {"in": "a", "large": "é" * 600_000, "./k8s/in": "a", "k8s/app.yaml": "{}"}
    problem = find_problem(files, components={component: {"files": entries}}, **extra)
    assert problem.where.startswith(f"cluster.yaml:6 spec.components.{component}.files")
    assert advice in problem.what


@pytest.mark.parametrize(
    ("component", "flag", "value", "advice"),
    [
        (APISERVER, "audit-policy-file", "/etc/audit/policy.yaml", f"{DIRECTORY}/policy.yaml"),
        (APISERVER, "audit_policy_file", "local/in.pem", f"Use {DIRECTORY}/ca.crt"),
        (APISERVER, "oidc-ca-file", f"{DIRECTORY}/other.crt", "no file named other.crt"),
        (APISERVER, "oidc-ca-file", "/etc/kubernetes/pki/authorities/../x", f"{DIRECTORY}/x"),
        (APISERVER, "tls-sni-cert-key", f"{DIRECTORY}/ca.crt,/x.key:a.example", f"{DIRECTORY}/x.key"),
        (APISERVER, "audit-log-path", "/var/log/audit.log", f"{AUDIT_LOG_DIRECTORY}/audit.log"),
        (APISERVER, "audit-log-path", f"{DIRECTORY}/ca.crt", f"{AUDIT_LOG_DIRECTORY}/audit.log"),
        ("etcd", "peer-crl-file", f"{DIRECTORY}/ca.crt", "Use /etc/kubernetes/files/etcd/ca.crt"),
        ("kubelet", "resolv-conf", "local/in.pem", "Use /etc/kubernetes/files/kubelet/ca.crt"),
    ],
)
def test_flag_with_an_unreachable_path_is_refused(component: str, flag: str, value: str, advice: str) -> None:
    options = {"files": {"ca.crt": "local/in.pem"}, "args": {flag: value}}
    problem = find_problem({"local/in.pem": "a"}, components={component: options})
    assert problem.where == f"cluster.yaml:6 spec.components.{component}.args.{flag}"
    assert advice in problem.what


@pytest.mark.parametrize(
    ("component", "flag", "value"),
    [
        (APISERVER, "audit-log-path", "-"),
        (APISERVER, "audit-log-path", "/dev/stdout"),
        (APISERVER, "audit-log-path", f"{AUDIT_LOG_DIRECTORY}/api.log"),
        (APISERVER, "audit-policy-file", "/etc/kubernetes/pki/kube-apiserver/policy.yaml"),
        (APISERVER, "audit-policy-file", ""),
        (APISERVER, "oidc-ca-file", "/etc/ssl/certs/ca-certificates.crt"),
        ("kubelet", "image-credential-provider-config", "/etc/providers.yaml"),
    ],
)
def test_path_that_the_component_can_see_is_accepted(component: str, flag: str, value: str) -> None:
    read(components={component: {"args": {flag: value}}})


def test_pool_can_name_only_its_own_files_and_the_clusters() -> None:
    config = {"resolvConf": "/etc/kubernetes/files/kubelet/resolv.conf"}
    pools = {
        "a": {"match": {"a": "1"}, "components": {"kubelet": {"config": config, "files": {"resolv.conf": "in"}}}},
        "b": {"match": {"b": "1"}, "components": {"kubelet": {"config": config}}},
    }
    assert find_problem({"in": "a"}, pools=pools).where.endswith("spec.pools.b.components.kubelet.config.resolvConf")


@pytest.mark.parametrize(
    ("flag", "content", "advice"),
    [
        ("audit-policy-file", "kind: Policy\nrules: [hunter2\n\tx", "invalid YAML on line 3"),
        ("audit-policy-file", "kind: hunter2", "`kind: Policy`"),
        ("audit-policy-file", "", "`kind: Policy`"),
        ("audit-policy-file", POLICY.replace("  -", "\u00a0 -"), "line 4"),
        ("authentication-config", AUTHENTICATION + "anonymous: {enabled: false}", "/readyz"),
        (
            "authentication-config",
            AUTHENTICATION + "anonymous: {enabled: true, conditions: [{path: /livez}]}",
            "/readyz",
        ),
        ("admission-control-config-file", ADMISSION + "plugins: [{name: A, path: b.yaml}]", "no file named b.yaml"),
    ],
)
def test_file_that_would_break_the_api_server_is_refused(flag: str, content: str, advice: str) -> None:
    problem = find_problem({"in.yaml": content}, components=name_file(flag))
    assert advice in problem.what
    assert "hunter2" not in problem.what


@pytest.mark.parametrize(
    "content", [f"# a\u00a0b\n---\n{POLICY}---\n", '{\n\t"kind": "Policy"\n}', POLICY + "a: &a [b]\nb: *a\n"]
)
def test_unusual_yaml_is_sent_unchanged(content: str) -> None:
    assert read({"in.yaml": content}, components=name_file("audit-policy-file")).files == {"in.yaml": content}


def test_tables_agree_with_the_components() -> None:
    assignment, schemas = build_converged_world().assignments["id-lab-1"], load_option_schemas("v1.37.2")
    for component, flags in FILE_FLAGS.items():
        assert flags <= schemas[component].flags.keys()
        if component != "kubelet":
            assert {mount.target for mount in get_task(assignment, component).mounts} <= {
                *list_visible_paths(component)
            }


def test_changed_file_replaces_only_its_component_and_removed_file_is_unassigned() -> None:
    world = converge({"in.yaml": POLICY}, components=name_file("audit-policy-file"))
    before = world.assignments["id-lab-1"]
    [file] = (file for file in before.files if file.path.startswith(DIRECTORY))
    assert (file.path, file.content, file.mode, file.secret) == (f"{DIRECTORY}/a.yaml", POLICY.encode(), 0o600, True)
    assert [mount.read_only for mount in get_task(before, APISERVER).mounts if mount.target == DIRECTORY] == [True]

    world.cluster = replace(world.cluster, revision=2, files={"in.yaml": POLICY.replace("Metadata", "None")})
    world.run()
    assert [task.component for task in world.assignments["id-lab-1"].tasks if task not in before.tasks] == [APISERVER]

    world.cluster = replace(build_cluster(), revision=3)
    world.run()
    assert not [file for file in world.assignments["id-lab-1"].files if file.path.startswith(DIRECTORY)]


@pytest.mark.parametrize("extra", [{}, {"security": {}}])
def test_audit_log_directory_is_mounted_once(extra: dict[str, Any]) -> None:
    components = name_file("audit-policy-file")
    components[APISERVER]["args"]["audit-log-path"] = f"{AUDIT_LOG_DIRECTORY}/audit.log"
    task = get_task(converge({"in.yaml": POLICY}, components=components, **extra).assignments["id-lab-1"], APISERVER)
    assert [mount.read_only for mount in task.mounts if mount.target == AUDIT_LOG_DIRECTORY] == [False]


@pytest.mark.parametrize(("labels", "content"), [({}, b"all"), ({"gpu": "yes"}, b"gpu")])
def test_pool_overrides_a_file_of_the_kubelet(labels: dict[str, str], content: bytes) -> None:
    pool = {"match": {"gpu": "yes"}, "components": {"kubelet": {"files": {"a": "gpu"}}}}
    cluster = build_cluster(components={"kubelet": {"files": {"a": "all"}}}, pools={"gpu": pool}, workers={})
    nodes = (build_node(), build_node(2, labels=labels))
    world = World(nodes, replace(cluster, files={"all": "all", "gpu": "gpu"}))
    world.run()
    files = {file.path: file.content for file in world.assignments["id-lab-2"].files}
    assert files["/etc/kubernetes/files/kubelet/a"] == content
