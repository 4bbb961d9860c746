"""The flags that result from the spec's `components` section, and the options that are rejected because they would
break a cluster.
"""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any

import pytest

from fairlead_controller.model.edition import LATEST_EDITION, Edition
from fairlead_controller.spec.parse import parse_spec
from fairlead_testing.planner.world import World, build_cluster, build_converged_world, build_node
from fairlead_wire.errors import Invalid

SPEC_HEADER = "apiVersion: fairlead/v1\nkind: Cluster\nmetadata: {name: lab}\nspec:\n  kubernetes: v1.37.2\n"
ISSUER = "https://kubernetes.default.svc.cluster.local"
AUTHENTICATION_CONFIG = "/etc/kubernetes/kube-apiserver/authentication.yaml"


def render_arguments(component: str, args: dict[str, str], edition: Edition = LATEST_EDITION) -> list[str]:
    options = {component: {"args": args}}
    world = World((build_node(),), replace(build_cluster(components=options), edition=edition))
    world.run()
    task = world.assignments["id-lab-1"].find_task(component)
    assert task is not None
    return list(task.args)


def render_kubelet_config(**spec_fields: Any) -> dict[str, Any]:
    files = {file.path: file.content for file in build_converged_world(**spec_fields).assignments["id-lab-1"].files}
    content: dict[str, Any] = json.loads(files["/etc/kubernetes/kubelet/config.yaml"])
    return content


@pytest.mark.parametrize(
    ("component", "flag", "written", "becomes"),
    [
        ("kube-apiserver", "enable-admission-plugins", "AlwaysPullImages", "NodeRestriction,AlwaysPullImages"),
        ("kube-apiserver", "enable-admission-plugins", "NodeRestriction, PodNodeSelector", "NodeRestriction,PodNode"
         "Selector"),
        ("kube-apiserver", "api-audiences", "vault", f"{ISSUER},vault"),
        ("kube-apiserver", "authorization-mode", "RBAC, Node", "RBAC,Node"),
        ("kube-controller-manager", "authorization-always-allow-paths", "/metrics", "/healthz,/readyz,/livez,/metrics"),
        ("kube-scheduler", "authorization-always-allow-paths", "/metrics", "/healthz,/readyz,/livez,/metrics"),
        ("etcd", "feature-gates", "LeaseCheckpoint=true", "InitialCorruptCheck=true,LeaseCheckpoint=true"),
        ("etcd", "feature-gates", "InitialCorruptCheck=false", "InitialCorruptCheck=false"),
    ],
)  # fmt: skip
def test_list_flags_extend_defaults(component: str, flag: str, written: str, becomes: str) -> None:
    assert f"--{flag}={becomes}" in render_arguments(component, {flag: written})


def test_first_edition_cluster_keeps_its_flags() -> None:
    flags = {"enable-admission-plugins": "AlwaysPullImages", "anonymous-auth": "false"}
    arguments = render_arguments("kube-apiserver", flags, Edition.FIRST)
    assert {"--enable-admission-plugins=AlwaysPullImages", "--anonymous-auth=false"} <= set(arguments)


def test_disabling_node_restriction_removes_it_from_enabled_plugins() -> None:
    """A plugin in both lists prevents the API server from starting."""
    arguments = render_arguments("kube-apiserver", {"disable-admission-plugins": "NodeRestriction,Priority"})
    assert {"--enable-admission-plugins=", "--disable-admission-plugins=NodeRestriction,Priority"} <= set(arguments)


def test_without_anonymous_access_health_checks_are_still_answered() -> None:
    world = build_converged_world(components={"kube-apiserver": {"args": {"anonymous-auth": "false"}}})
    assignment = world.assignments["id-lab-1"]
    task = assignment.find_task("kube-apiserver")
    assert task is not None
    assert f"--authentication-config={AUTHENTICATION_CONFIG}" in task.args
    assert not [argument for argument in task.args if argument.startswith("--anonymous-auth")]
    assert "/etc/kubernetes/kube-apiserver" in [mount.source for mount in task.mounts]
    content = json.loads(next(file.content for file in assignment.files if file.path == AUTHENTICATION_CONFIG))
    assert content["anonymous"]["conditions"] == [{"path": "/livez"}, {"path": "/readyz"}, {"path": "/healthz"}]
    assert AUTHENTICATION_CONFIG not in [file.path for file in build_converged_world().assignments["id-lab-1"].files]


@pytest.mark.parametrize(("prefix", "most"), [(24, None), (25, None), (26, 60), (28, 12)])
def test_max_pods_is_limited_by_node_prefix(prefix: int, most: int | None) -> None:
    assert render_kubelet_config(network={"nodePrefix": prefix}).get("maxPods") == most


@pytest.mark.parametrize(
    ("component", "where", "value", "what"),
    [
        ("kube-apiserver", "args.authorization-mode", "RBAC", "must include Node"),
        ("kube-apiserver", "args.authorization-mode", "Webhook", "Node,RBAC,Webhook"),
        ("kube-apiserver", "args.authorization-mode", "Node,RBAC,AlwaysAllow", "health checks"),
        ("kube-apiserver", "args.authorization-config", "/a", "authorization-mode"),
        ("kube-apiserver", "args.admission-control", "NodeRestriction", "enable-admission-plugins"),
        ("kube-apiserver", "args.enable-admission-plugins", "PodSecurityPolicy", "PodSecurity?"),
        ("kube-apiserver", "args.enable-admission-plugins", "EventRateLimit", "configuration file"),
        ("kube-apiserver", "args.enable-admission-plugins", "AlwaysDeny", "every write"),
        ("kube-apiserver", "args.disable-admission-plugins", "xyz", "unknown admission plugin xyz"),
        ("kube-controller-manager", "args.controllers", "bootstrapsigner", "*,bootstrapsigner"),
        ("kubelet", "args.register-node", "false", "register its Node"),
        ("kubelet", "args.healthz-port", "0", "health endpoint"),
        ("kubelet", "args.max-pods", "253", "252 or less"),
        ("kubelet", "config.maxPods", 253, "252 pods"),
        ("kubelet", "config.registerNode", False, "register its Node"),
        ("kubelet", "config.containerLogMaxSize", "50MB", "50Mi"),
        ("kubelet", "config.systemReserved.memory", "1 GB", "500Mi"),
        ("kubelet", "config.kubeReserved.memory", "5%", "500Mi)"),
        ("kubelet", "config.kubeReserved.mem", "5Mi", "memory?"),
        ("kubelet", "args.system-reserved", "cpu=1,memory=1GB", "'1GB'"),
        ("kubelet", "args.eviction-hard", "memory.available=5%", "memory.available?"),
        ("kubelet", "args.eviction-hard", "nodefs.available<5 %", "500Mi or 5%"),
        ("kube-proxy", "config.nodePortAddresses.0", ["192.0.2.1"], "192.0.2.1/32"),
        ("kube-proxy", "config.nodePortAddresses.0", ["eth0"], "192.0.2.0/24"),
        ("kube-proxy", "config.nodePortAddresses", "0.0.0.0/0", "[0.0.0.0/0]"),
    ],
)
def test_cluster_breaking_option_is_rejected(component: str, where: str, value: Any, what: str) -> None:
    (problem,) = list_problems(component, build_options(where, value))
    assert problem.startswith(f"cluster.yaml:6 spec.components.{component}.{where}: ")
    assert what in problem


@pytest.mark.parametrize(
    ("component", "options"),
    [
        ("kube-apiserver", {"args": {"authorization-mode": "Node,RBAC", "anonymous-auth": "true"}}),
        ("kube-apiserver", {"args": {"anonymous-auth": "false", "profiling": "false"}}),
        ("kube-apiserver", {"args": {"enable-admission-plugins": "NodeRestriction,DenyServiceExternalIPs"}}),
        ("kube-controller-manager", {"args": {"controllers": "*,-ttl"}}),
        ("kubelet", {"args": {"healthz-port": "10248", "register-node": "true"}, "config": {"maxPods": 252}}),
        ("kubelet", {"config": {"systemReserved": {"cpu": "1.5", "memory": "1Gi", "pid": "1e3"}}}),
        (
            "kubelet",
            {"args": {"eviction-hard": "memory.available<1.5Gi,nodefs.inodesFree<5%", "kube-reserved": "cpu=100m"}},
        ),
        ("kubelet", {"config": {"featureGates": {"ExtendWebSocketsToKubelet": True}}}),
        ("kube-proxy", {"config": {"nodePortAddresses": ["primary"]}}),
        ("kube-proxy", {"config": {"nodePortAddresses": ["192.0.2.1/24", "::/0"]}}),
    ],
)
def test_safe_option_is_accepted(component: str, options: dict[str, Any]) -> None:
    parse_spec(build_spec_text(component, options), {}, "cluster.yaml")


@pytest.mark.parametrize(
    ("other", "what"),
    [("oidc-issuer-url", "oidc-issuer-url"), ("authentication-config", "AuthenticationConfiguration")],
)
def test_conflicting_anonymous_auth_settings_are_rejected(other: str, what: str) -> None:
    problems = list_problems("kube-apiserver", {"args": {"anonymous-auth": "false", other: "x"}})
    (problem,) = (problem for problem in problems if f"args.{other}: " not in problem)
    assert problem.startswith("cluster.yaml:6 spec.components.kube-apiserver.args.anonymous-auth: ")
    assert what in problem


def build_options(path: str, value: Any) -> dict[str, Any]:
    """Return component options that have `value` at the dotted path that a problem names."""
    for name in reversed(path.removesuffix(".0").split(".")):
        value = {name: value}
    options: dict[str, Any] = value
    return options


def build_spec_text(component: str, options: dict[str, Any]) -> str:
    return f"{SPEC_HEADER}  components: {json.dumps({component: options})}\n"


def list_problems(component: str, options: dict[str, Any]) -> list[str]:
    with pytest.raises(Invalid) as caught:
        parse_spec(build_spec_text(component, options), {}, "cluster.yaml")
    return [str(problem) for problem in caught.value.problems]


@pytest.mark.parametrize(
    ("entries", "invalid"),
    [(["primary"], []), (["::/0"], []), (["all"], [0]), (["::/0", "localhost"], [1]), (["primary", "::/0"], [0])],
)
def test_node_port_keywords_depend_on_the_minor_version(entries: list[str], invalid: list[int]) -> None:
    text = build_spec_text("kube-proxy", {"config": {"nodePortAddresses": entries}})
    parse_spec(text, {}, "cluster.yaml")
    try:
        parse_spec(text.replace("v1.37.2", "v1.36.8"), {}, "cluster.yaml")
    except Invalid as error:
        problems = [str(problem) for problem in error.problems]
    else:
        problems = []
    assert len(problems) == len(invalid)
    assert all(f"nodePortAddresses.{index}:" in problem for index, problem in zip(invalid, problems, strict=True))


@pytest.mark.parametrize("edition", [Edition.FIRST, Edition.SCHEDULED_SNAPSHOTS, Edition.NODE_POOLS])
def test_kubelet_uses_websockets_only_with_a_cri_dockerd_that_supports_them(edition: Edition) -> None:
    world = World((build_node(),), replace(build_cluster(), edition=edition))
    world.run()
    assignment = world.assignments["id-lab-1"]
    [config] = (json.loads(file.content) for file in assignment.files if file.path.endswith("kubelet/config.yaml"))
    [image] = (task.image for task in assignment.tasks if task.component == "cri-dockerd")
    old = ("fairlead/cri-dockerd:0.4.0", {"ExtendWebSocketsToKubelet": False})
    new = ("fairlead/cri-dockerd:0.4.0-1", None)
    assert (image, config.get("featureGates")) == (new if edition >= Edition.NODE_POOLS else old)
