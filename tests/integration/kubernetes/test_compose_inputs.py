"""The same command reads the same project in every checkout, with the real Docker Compose and Git."""

import json
import os
import shlex
import subprocess
from dataclasses import asdict
from pathlib import Path
from types import SimpleNamespace

import pytest
from typer.testing import CliRunner

from fairlead_cli.commands import app as app_commands
from fairlead_cli.commands import app_projects
from fairlead_cli.deploy.compose import ComposeOptions, open_compose
from fairlead_cli.deploy.decisions.releases import ProjectRelease
from fairlead_cli.deploy.deployment import HostChanges, translate_offline
from fairlead_cli.deploy.history import History
from fairlead_cli.deploy.images import ImageOptions
from fairlead_cli.deploy.session import Namespace
from fairlead_cli.deploy.source import identify_source
from fairlead_cli.deploy.translation.inputs import Inputs, check_source, list_lost_variables
from fairlead_testing.programs import ensure_compose
from fairlead_testing.projects.cluster import Cluster
from fairlead_wire.errors import FairleadError
from fairlead_wire.reasons import Reason

pytestmark = pytest.mark.engine

REMOTE = "git@github.com:acme/shop.git"
MODE = "services: {web: {image: shop, environment: {MODE: '%s'}}}\n"
FILES = {
    "compose.yaml": MODE % "base"
    + "---\nservices: {backup: {image: b, profiles: [prod]}, dev: {image: d, profiles: [dev]}}",
    "compose.production.yaml": MODE % "production ${STAGE:?}",
    "prod.env": "STAGE=one\n",
    "src/index.py": "",
}
OVERRIDE = {"compose.override.yaml": MODE % "debug"}
PRODUCTION = "-f compose.yaml -f compose.production.yaml --env-file prod.env --profile prod"


def git(*arguments):
    identity = ("-c", "user.name=Ann", "-c", "user.email=ann@example.com", "-c", "commit.gpgsign=false")
    subprocess.run(["git", *identity, *map(str, arguments)], check=True, capture_output=True, timeout=30)


@pytest.fixture
def enter(tmp_path, monkeypatch):
    """Return a function that writes a checkout and makes it the current directory."""
    monkeypatch.setenv("PATH", str(ensure_compose().parent), prepend=os.pathsep)

    def enter_checkout(name, texts, remote=REMOTE):
        directory = tmp_path / name
        for path, text in texts.items():
            (directory / path).parent.mkdir(parents=True, exist_ok=True)
            (directory / path).write_bytes(text.encode())
        monkeypatch.chdir(directory)
        if remote:
            git("init")
            git("remote", "add", "origin", remote)

    return enter_checkout


def read(command="", previous=None, warn=print):
    words = shlex.split(command)
    pairs = list(zip(words[::2], words[1::2], strict=True))
    names, *lists = ([value for key, value in pairs if key == flag] for flag in ("-p", "-f", "--env-file", "--profile"))
    with open_compose(ComposeOptions("".join(names), *lists)) as compose:
        name = compose.read_name()
        project = compose.recall(previous).read_project(warn)
    assert project.name == name
    assert Inputs.from_json(json.loads(json.dumps(asdict(project.inputs)))) == project.inputs
    return project


def refuse(reason, command="", previous=None):
    with pytest.raises(FairleadError) as error:
        read(command, previous)
    assert error.value.reason == reason
    return error.value


def get_mode(project):
    return project.services["web"]["environment"]["MODE"]


@pytest.mark.parametrize("name", ["compose.override.yaml", "compose.override.yml", "docker-compose.override.yml"])
def test_override_file_applies_only_if_it_is_named(enter, name):
    enter("shop", FILES | {name: MODE % "debug"})
    warnings = []
    assert get_mode(read(warn=warnings.append)) == "base"
    assert name in warnings[0]
    assert get_mode(read(f"-f compose.yaml -f {name}")) == "debug"


def test_earlier_version_with_an_override_file_requires_a_choice(enter):
    enter("shop", FILES)
    assert get_mode(read("", Inputs())) == "base"
    enter("shop", OVERRIDE, remote="")
    refuse(Reason.RELEASE_REJECTED, "", Inputs())
    assert get_mode(read("", read("-f compose.yaml", Inputs()).inputs)) == "base"


@pytest.mark.parametrize("directory", [".", "src"])
def test_plain_command_repeats_the_options_in_another_checkout(enter, monkeypatch, directory):
    enter("ann/shop", FILES)
    first = read(PRODUCTION)
    settings = {".env": "COMPOSE_FILE=compose.yaml:compose.override.yaml\nSTAGE=two\n", "src/.env": "STAGE=three\n"}
    enter("bob/shop", FILES | OVERRIDE | settings, "https://bob:token@github.com/acme/shop")
    monkeypatch.setenv("COMPOSE_PROFILES", "dev")
    monkeypatch.chdir(directory)
    second = read("", first.inputs)
    assert (second.document, second.inputs) == (first.document, first.inputs)
    assert second.read_files == ("compose.yaml", "compose.production.yaml", "prod.env")


def test_given_options_replace_the_remembered_ones(enter):
    enter("shop", FILES | {".env": "STAGE=two\nCOMPOSE_PROFILES=dev\n"})
    first = read(PRODUCTION).inputs
    assert set(read("--profile ''", first).services) == {"web"}
    assert set(read("--profile dev", first).services) == {"web", "dev"}
    assert get_mode(read("--env-file ''", first)) == "production two"
    assert get_mode(read("-f compose.yaml", first)) == "base"


@pytest.mark.parametrize("name", ["compose.production.yaml", "prod.env"])
def test_missing_remembered_file_is_refused(enter, name):
    enter("shop", FILES)
    first = read(PRODUCTION).inputs
    Path(name).unlink()
    assert name in refuse(Reason.COMPOSE_INVALID, "", first).message


@pytest.mark.parametrize("previous", [None, Inputs()])
@pytest.mark.parametrize(
    ("setting", "option"),
    [
        ("COMPOSE_PROFILES=dev", "--profile ''"),
        ("COMPOSE_FILE=compose.yaml:compose.production.yaml", "-f compose.yaml"),
        ("COMPOSE_ENV_FILES=prod.env", "--env-file ''"),
        ("COMPOSE_DISABLE_ENV_FILE=1", "--env-file ''"),
    ],
)
def test_variable_that_selects_inputs_requires_a_choice(enter, monkeypatch, setting, option, previous):
    enter("shop", FILES | {"compose.yaml": FILES["compose.yaml"].replace("base", "base${STAGE-}")})
    name, value = setting.split("=")
    monkeypatch.setenv(name, value)
    assert name in refuse(Reason.RELEASE_REJECTED, "", previous).message
    warnings = []
    project = read("", read(option, previous).inputs, warnings.append)
    assert (get_mode(project), set(project.services)) == ("base", {"web"})
    assert name in warnings[0]


@pytest.mark.parametrize("others", [{}, {"Dockerfile": "FROM scratch\n"}])
def test_name_is_found_without_a_default_file(enter, monkeypatch, others):
    enter("checkout", {"compose.production.yaml": "name: shop\n" + MODE % "production", "src/a": "", **others})
    first = read("-f compose.production.yaml")
    assert read("", first.inputs).document == first.document
    monkeypatch.chdir("src")
    assert read("", first.inputs).document == first.document


def test_compose_file_variable_in_an_env_file_is_refused(enter):
    enter("shop", {"sub/app.yaml": MODE % "$STAGE", ".env": "COMPOSE_FILE=sub/app.yaml\nSTAGE=one\n"})
    refuse(Reason.RELEASE_REJECTED, "", Inputs())
    assert get_mode(read("-p shop -f sub/app.yaml --env-file .env", Inputs())) == "one"


@pytest.mark.parametrize(
    "texts",
    [
        {"compose.override.yaml": "name: other\n"},
        {"other.yaml": "name: other\n", ".env": "COMPOSE_FILE=other.yaml\n"},
        {"staging/compose.yaml": MODE % "a", ".env": "COMPOSE_FILE=staging/compose.yaml\n"},
    ],
)
def test_ignored_file_cannot_name_another_project(enter, texts):
    enter("shop", FILES | texts)
    refuse(Reason.COMPOSE_INVALID)
    assert read("-f compose.yaml").name == "shop"


def test_named_project_keeps_its_directory(enter):
    enter("shop", FILES | {"deploy/compose.yaml": MODE % "deploy"})
    first = read("-p shop -f deploy/compose.yaml").inputs
    assert get_mode(read("-p shop", first)) == "deploy"
    refuse(Reason.RELEASE_REJECTED, "", first)


def test_dockerfile_below_a_compose_file_requires_a_choice(enter, monkeypatch):
    enter("shop", FILES | {"src/Dockerfile": "FROM scratch\n"})
    monkeypatch.chdir("src")
    refuse(Reason.RELEASE_REJECTED)
    whole = read("-f ../compose.yaml")
    alone = read("-f Dockerfile")
    assert (whole.name, alone.name, alone.read_files) == ("shop", "src", ("Dockerfile",))
    assert read("", alone.inputs).document == read("", Inputs()).document == alone.document
    assert read("-p shop", whole.inputs).document == whole.document


def test_build_uses_the_remembered_options(enter, monkeypatch):
    enter("shop", FILES | OVERRIDE)
    commands = []
    monkeypatch.setattr("fairlead_cli.deploy.compose.run_tool", lambda command, **_: commands.append(command))
    with open_compose(ComposeOptions()) as compose:
        compose.recall(read(PRODUCTION).inputs).build(["web"], "linux/amd64", "", print)
    command = commands[0][: commands[0].index("build")]
    output = subprocess.run([*command, "config", "--format=json"], check=True, capture_output=True, timeout=30).stdout
    assert json.loads(output)["services"] == read(PRODUCTION).services


def test_all_files_and_variables_are_found(enter, monkeypatch):
    text = """
include: ["${PART:-db}/compose.yaml"]
x-a: &common {UNUSED: $UNUSED}
x-b: &common {MERGED: , EMPTY: ""}
services:  # $UNUSED
  web:
    extends: {file: base/web.yaml, service: base}
    env_file: [app.env, {path: missing.env, required: false}]
    environment: {<<: *common, KEY: "${SECRET_KEY:-dev} $$UNUSED"}
    secrets: [a]
  dev: {image: d, profiles: [dev], command: $UNUSED, env_file: dev.env}
secrets: {a: {environment: TOKEN}}
"""
    names = ("BASE", "IN_FILE", "MERGED", "PASSED", "SECRET_KEY", "TOKEN")
    files = {
        "compose.yaml": text,
        ".env": "".join(f"{name}=x\n" for name in (*names, "UNUSED", "EMPTY")),
        "app.env": "URL=db/${IN_FILE}\r\n",
        "dev.env": "",
        "base/web.yaml": "services: {base: {image: a, command: run $BASE, environment: [PASSED], env_file: b.env}}",
        "base/b.env": "",
        "db/compose.yaml": "services: {db: {image: d, healthcheck: {test: check $DB}}}",
        "db/.env": "DB='a\nb'\n",
    }
    enter("shop", files)
    first = read()
    assert set(first.read_files) == files.keys() - {"dev.env"}
    assert set(first.env_files) == {str(Path(name).absolute()) for name in first.read_files if name.endswith("env")}
    assert set(first.inputs.variables) == {*names, "DB"}
    assert first.command_substitutions == {"web": {"BASE": "x"}, "db": {"DB": "a\nb"}}
    Path(".env").unlink()
    monkeypatch.setenv("TOKEN", "y")
    Path("app.env").write_text("")
    assert list_lost_variables(first.inputs, read("", first.inputs)) == ["BASE", "MERGED", "PASSED", "SECRET_KEY"]


def test_replacing_env_file_is_listed_with_the_target_of_its_link(enter):
    text = "services: {web: {image: shop, env_file: %s}}"
    enter("shop", {"compose.yaml": text % "a.env", "b.yaml": text % "!override [b.env]", "conf/b": ""})
    Path("b.env").symlink_to("conf/b")
    project = read("-f compose.yaml -f b.yaml")
    assert project.read_files == ("compose.yaml", "b.yaml", "b.env")
    assert list(map(os.path.relpath, project.env_files)) == ["b.env", "conf/b"]


@pytest.mark.parametrize("remotes", [("", ""), (REMOTE, "git@github.com:acme/crm.git"), (REMOTE, REMOTE)])
def test_other_directory_with_the_same_name_is_refused(enter, monkeypatch, remotes):
    texts = {"a/app/compose.yaml": MODE % "a", "b/app/compose.yaml": MODE % "b"}
    enter("shop", texts, remotes[0])
    monkeypatch.chdir("a/app")
    first = read().inputs
    enter("crm", texts, remotes[1])
    monkeypatch.chdir("b/app" if remotes[0] == remotes[1] else "a/app")
    assert refuse(Reason.RELEASE_REJECTED, "", first).next_step.split("`")[1].startswith("-p")
    assert check_source(first, read("-p app", first).inputs, is_named=True)


@pytest.mark.parametrize("command", ["rollback --dry-run", "exec web sh", "copy . data --dry-run"])
def test_app_command_refuses_the_project_of_another_repository(enter, monkeypatch, command):
    def is_refused(inputs, *options):
        namespace = Namespace(Cluster(), "shop")
        History(namespace).begin(ProjectRelease(1, [], {}, {}, "salt", inputs))
        session = SimpleNamespace(api=namespace.api, own_namespaces=["shop"], open_namespace=lambda _: namespace)
        monkeypatch.setattr(app_projects, "open_session", lambda *_, **__: session)
        name, *arguments = command.split()
        error = CliRunner().invoke(app_commands.app, [name, *options, *arguments]).exception
        assert isinstance(error, FairleadError)  # The project has no service, volume or earlier release.
        return error.reason == Reason.RELEASE_REJECTED

    monkeypatch.setattr(app_commands, "require_kubectl", lambda: None)
    enter("ann/shop", FILES)
    first = read().inputs
    assert not is_refused(first)
    enter("bob/shop", FILES, "git@github.com:other/shop.git")
    assert is_refused(first)
    assert not is_refused(first, "-p", "shop")
    assert not is_refused(Inputs())


def test_offline_manifests_note_the_default_pod_cidr(enter, monkeypatch):
    enter("shop", FILES)
    monkeypatch.setattr("fairlead_cli.deploy.images.EngineImages", lambda: SimpleNamespace(read_image=lambda *_: None))
    with open_compose(ComposeOptions()) as compose:
        _, translation = translate_offline(compose, HostChanges(), ImageOptions(builds=False, pulls_missing=False))
    assert "default-pod-cidr" in {note.code for note in translation.notes}


def test_project_can_get_a_repository_and_a_remote_later(enter):
    enter("shop", FILES, remote="")
    first = read().inputs
    enter("shop", {})
    assert not check_source(first, read("", first).inputs, is_named=False)


@pytest.mark.parametrize("remote", ["", REMOTE])
def test_shallow_clone_and_worktree_have_the_same_source(enter, tmp_path, remote):
    enter("shop", FILES, remote)
    git("init")
    git("add", ".")
    git("commit", "-m", "First")
    git("clone", "--depth=1", Path.cwd().as_uri(), tmp_path / "clone")
    git("worktree", "add", tmp_path / "tree")
    assert len({identify_source(tmp_path / name / "src") for name in ("shop", "clone", "tree")}) == 1


@pytest.mark.parametrize(
    ("remote", "source"),
    [
        ("ssh://git@ssh.github.com:443/Acme/Shop.git/", "acme/shop"),
        ("git@github.com-work:acme/shop", "acme/shop"),
        ("gh:acme/shop", "acme/shop"),
        ("https://git.test/scm/acme/shop.git", "acme/shop"),
        ("https://gitlab-ci-token:p@s/s@git.test:8443/acme/shop.git?token=a", "acme/shop"),
        ("git.test:/srv/shop.git", "srv/shop"),
        ("git@ssh.dev.azure.com:v3/acme/web/shop", "acme/web/shop"),
        ("https://acme@dev.azure.com/acme/web/_git/shop", "acme/web/shop"),
    ],
)
def test_source_has_no_protocol_host_or_credentials(enter, remote, source):
    enter("shop", FILES, remote)
    assert identify_source(Path()) == source
