"""Every add-on has a complete definition, and other code reads the list of definitions."""

import re
from dataclasses import replace
from pathlib import Path

import pytest
from pydantic.alias_generators import to_camel

import fairlead_controller
from fairlead_agent.policy import NodePolicy
from fairlead_controller.model import addons
from fairlead_controller.model.spec_sections.addons import Addons
from fairlead_controller.plan import catalog
from fairlead_controller.plan.desired.addons.registry import ADDONS
from fairlead_controller.plan.desired.context import build_cluster_context
from fairlead_controller.plan.validation.preflight.checks import CHECK_NAMES
from fairlead_testing.planner.world import CLUSTER_PKI, build_cluster

CONTROLLER = Path(fairlead_controller.__file__).parent
PACKAGE = CONTROLLER / "plan/desired/addons"
MODULES = {path.stem for path in PACKAGE.glob("*.py") if "\nDEFINITION = " in path.read_text()}
NAMES = {constant: name for constant, name in vars(addons).items() if constant.isupper() and isinstance(name, str)}
SPEC_KEYS = {to_camel(field) for field in Addons.model_fields}
FEATURES = {"tenants", "manifests", "TENANTS", "MANIFESTS"}
"""These are applied like add-ons, but are features that much of the controller works with."""
SINGLE_ADDON_USERS = {
    "api/actions/restore/preview.py": {"INGRESS", "SHARED_STORAGE"},
    "plan/desired/components/kubelet.py": {"reserves"},
    "plan/desired/components/network_policies.py": {"NETWORK_POLICIES"},
    "plan/desired/node_ports.py": {"MONITORING"},
    "plan/desired/objects.py": {"RUNTIME_CLASSES"},
    "plan/impact/addons.py": {"local_storage"},
    "plan/impact/protections.py": {"INGRESS", "NETWORK_POLICIES", "RESERVES"},
    "plan/status/unreachable_advice.py": {"LOCAL_STORAGE"},
    "plan/status/application_concerns.py": {"INGRESS", "LOAD_BALANCER", "NETWORK_POLICIES"},
    "plan/status/restored_health.py": {"INGRESS"},
    "plan/status/progress.py": {"CLUSTER_DNS"},
    "plan/validation/preflight/network.py": {"ingress"},
    "plan/validation/preflight/system.py": {"NETWORK_POLICIES"},
    "offline/validation.py": {"acme"},
    "spec/firewall_rules.py": {"ingress"},
    "offline/traffic.py": {"ingress"},
    "volumes/execution/survey.py": {"LOCAL_STORAGE", "SHARED_STORAGE"},
}
"""The files that import one add-on's module or name. Prefer a field in `AddonDefinition` to a new entry."""
IMPORT = re.compile(r"^from fairlead_controller\.\S*\baddons\b(\S*) import (\([^)]*\)|.*)", re.MULTILINE)


def test_every_definition_name_and_spec_key_is_in_the_list():
    assert len(ADDONS) == len(MODULES)
    assert {*NAMES.values(), *SPEC_KEYS} <= ADDONS.keys()


@pytest.mark.parametrize("name", ADDONS)
def test_definition_declares_its_spec_key_and_node_requirements(name):
    addon = ADDONS[name]
    assert bool(addon.description) == (name in SPEC_KEYS)
    assert set(addon.preflight_checks) <= set(CHECK_NAMES)
    assert addon.component in ("", *catalog.REPLACEMENT_ORDER)
    if addon.ports:
        assert addon.port_process
        assert "ports" in addon.preflight_checks
    if addon.ports or addon.scrapes_kubelets:
        assert "firewall" in addon.preflight_checks


@pytest.mark.parametrize("name", [name for name, addon in ADDONS.items() if addon.build])
def test_definition_declares_the_images_and_namespace_of_its_pods(name):
    addon = ADDONS[name]
    settings = {"loadBalancer": {"addresses": ["172.30.0.200/30"]}, "ingress": {"acme": "ops@shop.org"}}
    cluster = replace(build_cluster(addons=settings), born_with_addons=True)
    context = build_cluster_context(cluster, CLUSTER_PKI, {}, ())
    workloads = [document for document in addon.build(context, ()) if "template" in document.get("spec", {})]
    pods = [workload["spec"]["template"]["spec"] for workload in workloads]
    declared_images = {context.get_addon_image(image) for image in addon.images}
    assert {container["image"] for pod in pods for container in pod["containers"]} <= declared_images
    assert not any(map(NodePolicy().find_image_refusal, declared_images))
    assert {workload["metadata"]["namespace"] for workload in workloads} == {addon.namespace} - {""}
    assert addon.idle_memory_mib.keys() <= {workload["metadata"]["name"] for workload in workloads}
    assert bool(addon.ports) == any(pod.get("hostNetwork") for pod in pods)


def find_single_addons(source):
    """Return the add-on modules and name constants that a source file imports."""
    words = {word for statement in IMPORT.findall(source) for word in re.findall(r"\w+", " ".join(statement))}
    words.update(re.findall(r"\baddons\.([A-Z_]+)\b", source))
    return words & {*MODULES, *NAMES} - FEATURES


def test_other_code_does_not_import_single_addons():
    unexpected = {}
    for path in CONTROLLER.rglob("*.py"):
        source = path.read_text()
        file = path.relative_to(CONTROLLER).as_posix()
        if path.parent != PACKAGE and "addons" in source:
            unexpected[file] = find_single_addons(source) - SINGLE_ADDON_USERS.get(file, set())
    assert {file: names for file, names in unexpected.items() if names} == {}
