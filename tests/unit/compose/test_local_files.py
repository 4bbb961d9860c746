"""The files of this machine that a project mounts."""

import os
from pathlib import Path

import pytest

from fairlead_cli.deploy.local_files import read_mounted_paths
from fairlead_cli.deploy.translation.inputs import (
    MAX_FILE_BYTES,
    MAX_FILES,
    Image,
    LocalFile,
    PathKind,
    Project,
    Target,
)
from fairlead_cli.deploy.translation.objects import get_name, get_pod_template
from fairlead_cli.deploy.translation.translate import translate_project
from fairlead_wire.errors import Invalid


def read(path):
    document = {"services": {"web": {"volumes": [{"type": "bind", "source": str(path)}]}}}
    return read_mounted_paths(document, Path(path).parent)[str(path)]


def test_directory_is_read_with_its_executable_bits_and_inner_links(tmp_path):
    script = tmp_path / "bin/run"
    script.parent.mkdir()
    script.write_bytes(b"\xff")
    script.chmod(0o755)
    (tmp_path / "link").symlink_to("bin/run")
    assert read(tmp_path).files == dict.fromkeys(("bin/run", "link"), LocalFile(b"\xff", is_executable=True))


def test_link_does_not_copy_a_file_from_outside_the_directory(tmp_path):
    (tmp_path / "private").write_text("key")
    (tmp_path / "site").mkdir()
    (tmp_path / "site/link").symlink_to("../private")
    local = read(tmp_path / "site")
    assert local.failure
    assert not local.files


@pytest.mark.parametrize("sizes", [[MAX_FILE_BYTES, 1], [0] * (MAX_FILES + 1)])
def test_directory_that_exceeds_a_secret_is_not_copied_in_part(tmp_path, sizes):
    for index, size in enumerate(sizes):
        (tmp_path / str(index)).write_bytes(bytes(size))
    local = read(tmp_path)
    assert local.failure
    assert not local.files


def test_pipes_and_kernel_files_are_not_opened(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    assert read(tmp_path / "pipe").kind is PathKind.SPECIAL
    assert read("/proc/version").kind is PathKind.SPECIAL
    assert read(tmp_path / "missing").kind is PathKind.MISSING


class Machine:
    """A user's home directory with the project `shop`, whose service `web` mounts one path."""

    def __init__(self, home, monkeypatch, directory="code/shop"):
        monkeypatch.setenv("HOME", str(home))
        self.home = home
        self.env_files = []
        self.directory = home / directory
        self.directory.mkdir(parents=True, exist_ok=True)

    def locate(self, written):
        return Path(os.path.normpath(self.directory / Path(written).expanduser()))

    def write(self, written):
        self.locate(written).parent.mkdir(parents=True, exist_ok=True)
        self.locate(written).write_text("text")

    def translate(self, written, directories=None, *, section="volumes", is_read_only=True):
        source = str(self.locate(written))
        entry = {"type": "bind", "source": source, "target": "/data", "read_only": is_read_only}
        document = {"name": "shop", "x-fairlead": {"directories": directories or {}}}
        if section != "volumes":
            entry = {"source": "item"}
            document[section] = {"item": {"file": source}}
        document["services"] = {"web": {"image": "shop", "networks": {"default": None}, section: [entry]}}
        paths = read_mounted_paths(document, self.directory)
        project = Project(document, str(self.directory), paths, env_files=self.env_files, home=str(self.home))
        return translate_project(project, {"web": Image("shop", "shop", "key", "amd64")}, Target())

    def list_refused_keys(self, *arguments, **options):
        with pytest.raises(Invalid) as caught:
            self.translate(*arguments, **options)
        return [problem.where for problem in caught.value.problems]


@pytest.fixture
def machine(tmp_path, monkeypatch):
    return Machine(tmp_path / "ann", monkeypatch)


def select(translation, kind):
    return [item for stage in translation.stages for item in stage if item["kind"] == kind]


def list_claims(translation):
    return list(map(get_name, select(translation, "PersistentVolumeClaim")))


def list_copied_paths(translation):
    [deployment] = select(translation, "Deployment")
    [volume] = get_pod_template(deployment)["spec"]["volumes"]
    return [item["path"].partition("/")[2] for item in volume["secret"]["items"]]


@pytest.mark.parametrize("section", ["volumes", "configs", "secrets"])
@pytest.mark.parametrize("written", ["~/.aws", "~/.aws/credentials", "../other", "./link", "./link/credentials"])
def test_path_outside_the_project_is_copied_only_with_an_entry_and_a_note(machine, written, section):
    machine.write("~/.aws/credentials")
    machine.write("../other/key")
    machine.locate("./link").symlink_to(machine.home / ".aws")
    assert machine.list_refused_keys(written, section=section) == [f"x-fairlead.directories.{written}"]
    translation = machine.translate(written, {written: "files"}, section=section)
    assert list_copied_paths(translation)
    [note] = (note for note in translation.notes if note.code in ("outside-project", "no-effect"))
    assert str(machine.locate(written).resolve()) in note.message


@pytest.mark.parametrize("name", [".git/HEAD", "theme/.git", ".env", "conf/prod.env"])
def test_directory_with_a_repository_or_an_env_file_is_copied_only_with_an_entry(machine, name):
    machine.env_files = [str(machine.locate(path)) for path in (".env", "conf/prod.env")]
    machine.write(".gitignore")
    assert list_copied_paths(machine.translate(".")) == [".gitignore"]
    machine.write(name)
    assert machine.list_refused_keys(".") == ["x-fairlead.directories.."]
    assert name in list_copied_paths(machine.translate(".", {".": "files"}))
    assert list_copied_paths(machine.translate(name)) == [""]


def test_key_for_a_path_in_the_home_directory_does_not_depend_on_the_checkout(tmp_path, monkeypatch):
    machine = Machine(tmp_path / "home", monkeypatch, tmp_path / "checkout")
    machine.write("~/.aws/credentials")
    assert machine.list_refused_keys("~/.aws") == ["x-fairlead.directories.~/.aws"]


def test_file_below_an_outside_volume_is_not_copied_without_its_own_entry(machine):
    machine.write("~/data/key")
    assert machine.list_refused_keys("~/data/key", {"~/data": "volume"}) == ["x-fairlead.directories.~/data/key"]


def test_repository_of_the_compose_file_belongs_to_the_project(tmp_path, monkeypatch):
    machine = Machine(tmp_path, monkeypatch, "shop/deploy/production")
    machine.write("../../.git")
    machine.write("../../conf/app.conf")
    assert list_copied_paths(machine.translate("../../conf")) == ["app.conf"]
    assert machine.list_refused_keys("../../conf", is_read_only=False) == ["x-fairlead.directories.../../conf"]


def test_project_that_is_reached_through_a_link_is_not_outside_itself(tmp_path, monkeypatch):
    (tmp_path / "real").mkdir()
    (tmp_path / "link").symlink_to("real")
    machine = Machine(tmp_path, monkeypatch, "link")
    machine.write("./conf/app.conf")
    assert list_copied_paths(machine.translate("./conf")) == ["app.conf"]


@pytest.mark.parametrize("directory", ["shop", "."])
def test_home_directory_is_not_a_project(tmp_path, monkeypatch, directory):
    machine = Machine(tmp_path, monkeypatch, directory)
    machine.write("~/.git/HEAD")
    machine.write("~/.ssh/id")
    assert machine.list_refused_keys("~/.ssh") == ["x-fairlead.directories.~/.ssh"]


@pytest.mark.parametrize(
    ("directories", "claim"),
    [
        ({"~/data/db": "volume"}, "dir-data-db"),
        ({"~/data": "volume"}, "dir-data"),
        ({"/home/eve/data/db": "volume"}, "dir-home-eve-data-db"),
        ({"/home/eve/data/db": "volume", "~/data/db": "volume"}, "dir-home-eve-data-db"),
        ({"/Users/eve/data/db": "volume", "~/data": "volume"}, "dir-users-eve-data-db"),
    ],
)
def test_volume_in_the_home_directory_has_one_name_for_all_users(tmp_path, monkeypatch, directories, claim):
    for user in ("ann", "bob"):
        assert list_claims(Machine(tmp_path / user, monkeypatch).translate("~/data/db", directories)) == [claim]


def test_keys_of_two_users_for_one_directory_are_refused(machine):
    directories = {"/home/eve/data": "volume", "/home/joe/data": "volume"}
    assert machine.list_refused_keys("~/data", directories) == ["x-fairlead.directories./home/joe/data"]


def test_writable_file_requires_read_only_or_an_entry(machine):
    machine.write("./db.sqlite3")
    assert machine.list_refused_keys("./db.sqlite3", is_read_only=False) == ["services.web.volumes"]
    classified = machine.translate("./db.sqlite3", {"./db.sqlite3": "files"}, is_read_only=False)
    assert classified.stages == machine.translate("./db.sqlite3").stages


def test_copy_keeps_empty_directories(machine):
    machine.write("./site/a/index.html")
    assert list_copied_paths(machine.translate("./site")) == ["a/index.html"]
    machine.locate("./site/b/c").mkdir(parents=True)
    assert [os.path.split(path)[0] for path in list_copied_paths(machine.translate("./site"))] == ["a", "b/c"]


def test_directory_with_only_empty_directories_must_be_classified(machine):
    machine.locate("./data/uploads").mkdir(parents=True)
    assert machine.list_refused_keys("./data") == ["x-fairlead.directories../data"]
