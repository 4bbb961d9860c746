"""The current code uses the files and containers that a release's `fairlead install` created."""

import json
import time
from base64 import b64decode
from dataclasses import asdict
from unittest.mock import Mock

import pytest
import yaml

from fairlead.client.lifetime import lifetime
from fairlead.client.source import read_source
from fairlead_agent.identity.endpoint_book import EndpointBook
from fairlead_agent.identity.store import IdentityStore
from fairlead_agent.policy import load_policy
from fairlead_agent.upgrade.container_settings import copy_settings, find_obstacle
from fairlead_cli.connection.client import NoController
from fairlead_cli.install import workstation
from fairlead_cli.install.access import FleetAccess, list_fleet_contexts
from fairlead_cli.install.remaining_tasks import read_tasks
from fairlead_cli.install.spec import read_name_and_kubernetes_release
from fairlead_cli.kubeconfigs import credential_cache, credential_fallback, credential_plugin, emergency_kubeconfig
from fairlead_cli.local_state import contexts
from fairlead_cli.local_state.image_origin import read_image_origin
from fairlead_cli.local_state.recovery_files import get_recovery_directory
from fairlead_cli.main import main
from fairlead_controller.plan.validation.component_options import get_no_schemas
from fairlead_controller.spec import source as sources
from fairlead_testing.install_servers import DirectoryHost, write_programs
from fairlead_testing.released import each_release_with, select_recorded

pytestmark = each_release_with("install")


@pytest.fixture
def home(release, tmp_path, monkeypatch):
    home = release.copy_files("install/workstation", tmp_path / "home")
    monkeypatch.setenv("HOME", str(home))
    for name in ("FAIRLEAD_CONFIG", "FAIRLEAD_CONTEXT", "XDG_CONFIG_HOME", "KUBECONFIG"):
        monkeypatch.delenv(name, raising=False)
    return home


@pytest.fixture
def server(release, tmp_path):
    return DirectoryHost(release.copy_files("install/server", tmp_path / "server"))


def test_generated_spec_is_valid(home):
    spec = sources.read_source(read_source(home / "cluster.yaml"), get_no_schemas).spec
    assert read_name_and_kubernetes_release(home / "cluster.yaml", "", "") == ("main", spec.spec.kubernetes)
    assert spec.spec.runtime == "containerd"


def test_context_and_recovery_files_of_the_server_are_found(home, server):
    write_programs(server.locate("bin"), "base64")
    fleet_id = server.read("read_identity", "fleet_id")
    [context] = list_fleet_contexts(fleet_id)
    assert context.name == contexts.current_name()
    assert workstation.get_emergency_path(FleetAccess("", cluster="main", context=context)).exists()
    key = get_recovery_directory(fleet_id) / "seal.key"
    assert key.read_bytes() == b64decode(server.read("read_encryption_key"))
    assert not workstation.is_used_by_other_fleet("main", fleet_id)
    assert workstation.is_used_by_other_fleet("main", "other")


def test_open_tasks_and_image_source_are_read_completely(release, home):
    if release.version < (0, 5, 0):
        assert (read_tasks(contexts.find()), read_image_origin(contexts.find()).is_known) == ([], False)
        return
    [directory] = home.glob(".config/fairlead/recovery/*")
    recorded = [json.loads((directory / name).read_text()) for name in ("tasks.json", "image-source.json")]
    current = [[asdict(task) for task in read_tasks(contexts.find())], asdict(read_image_origin(contexts.find()))]
    assert select_recorded(current, recorded) == recorded


def test_node_policy_allows_reboots_only_if_the_installer_has_allowed_them(release, server):
    assert load_policy(server.locate("/var/lib/fairlead/policy.json")).reboot == (release.version >= (0, 5, 0))


def test_command_in_the_kubeconfig_prints_the_cached_credential(home, monkeypatch, capsys):
    [user] = yaml.safe_load((home / ".kube/config").read_text())["users"]
    [cached] = (json.loads(path.read_text()) for path in home.glob(".config/fairlead/kube/cache/*"))
    # An entry names the inode of its context file, which a copy does not keep.
    monkeypatch.setattr(credential_cache, "read_file_version", lambda _: cached["context_version"])
    monkeypatch.setattr(credential_plugin, "time", Mock(time=lambda: cached["created_at"]))
    monkeypatch.setattr(credential_plugin, "run_with_client", Mock(side_effect=AssertionError("the cache is unused")))
    assert main(user["user"]["exec"]["args"]) == 0
    assert capsys.readouterr().out == cached["output"]


def test_context_is_renewable_and_falls_back_to_the_emergency_certificate(home, monkeypatch, capsys):
    [user] = yaml.safe_load((home / ".kube/config").read_text())["users"]
    [emergency] = map(emergency_kubeconfig.read_file, home.glob(".config/fairlead/recovery/*/*.kubeconfig"))
    monkeypatch.setattr(credential_plugin, "time", Mock(wraps=time, time=lambda: emergency.validity.begins + 86_400))
    monkeypatch.setattr(credential_plugin, "run_with_client", Mock(side_effect=NoController("No response.")))
    monkeypatch.setattr(credential_fallback, "list_responding", lambda *_: [])
    assert main(user["user"]["exec"]["args"]) == 0
    assert json.loads(capsys.readouterr().out)["status"]["clientCertificateData"] == emergency.certificate
    assert lifetime(contexts.find().certificate).renewable


def test_agent_keeps_its_controller_addresses(release, server):
    _, agent = json.loads(release.read_text("install/containers.json"))
    store = IdentityStore(server.locate("/var/lib/fairlead"))
    book = EndpointBook(store)
    book.open(store.load(), agent["Config"]["Cmd"][-1:])
    assert book.is_saved
    assert [endpoint.fleet for endpoint in book.stored] == [store.load().fleet_endpoint]


def test_containers_can_be_replaced_with_their_settings(release):
    for container in json.loads(release.read_text("install/containers.json")):
        assert find_obstacle(container, ()) == ""
        settings = copy_settings(container, {})
        assert settings["HostConfig"] == container["HostConfig"]
        assert all(settings[key] == container["Config"][key] for key in ("Cmd", "Labels"))
