"""One server without S3 undoes a failed migration, an accidental DELETE and a removal."""

import json

import pytest

from fairlead_cli.lab.names import Lab
from fairlead_testing.lab import compose_shop
from fairlead_testing.lab.developer import Developer
from fairlead_testing.lab.installed_cluster import install_from_bundle
from fairlead_testing.lab.workloads import eventually, fetch_page

pytestmark = pytest.mark.timeout(1800)
HOST = "shop.example.test"
DAMAGE = "query(\"update orders set name = 'damaged'\")\nraise SystemExit(1)\n"


@pytest.fixture(scope="module")
def server():
    compose_shop.build_base_images()
    with install_from_bundle(Lab("solo", 1)) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def user(server):
    user = Developer(server.directory, "shop")
    compose_shop.write_project(user.directory, 1)
    user.run(f"fairlead deploy --host {HOST}=web:8000")
    return user


@pytest.fixture(scope="module")
def request_page(server):
    return lambda path="": fetch_page(server.address(server.nodes[0]), HOST, 30, f"/{path}")


def test_printed_command_undoes_a_failed_migration(user, request_page):
    request_page("order/first")
    compose_shop.write_project(user.directory, 2)
    with (user.directory / "migrate.py").open("a") as migration:
        migration.write(DAMAGE)
    failed = user.json("fairlead deploy", code=1)
    assert json.loads(request_page("orders")) == ["damaged"]
    user.run(f"{failed['restore_command']} --yes")
    assert (json.loads(request_page("orders")), request_page()) == (["first"], "Shop 1")


def test_restore_returns_to_the_release_of_its_data_and_can_be_undone(user, request_page):
    copy = user.json("fairlead app backup")
    compose_shop.write_project(user.directory, 3)
    user.run("fairlead deploy")
    user.run("fairlead app exec db psql -h /tmp -c 'delete from orders'")
    user.run("fairlead app backup --list")
    user.run(f"fairlead app restore {copy['id']} --yes")
    assert (json.loads(request_page("orders")), request_page()) == (["first"], "Shop 1")
    user.run("fairlead app restore --undo --yes")
    assert (json.loads(request_page("orders")), request_page()) == ([], "Shop 3")
    user.run(f"fairlead app restore {copy['id']} --keep-release --yes")
    assert (json.loads(request_page("migrations")), request_page()) == ([1, 3], "Shop 3")
    assert user.json("fairlead deploy")["state"] == "unchanged"
    assert user.json("fairlead app ls")[0]["oldest_copy_time"]


def test_removed_project_returns_with_its_last_write(user, request_page):
    request_page("order/last")
    known = {item["id"] for item in user.json("fairlead app backup --list")}
    user.run("fairlead app rm shop --volumes --yes")
    [final] = eventually(
        lambda: {item["id"] for item in user.json("fairlead app backup --list")} - known, "the final copy exists", 300
    )
    user.run(f"fairlead app restore {final} --yes")
    user.run(f"fairlead deploy --host {HOST}=web:8000")
    assert json.loads(request_page("orders")) == ["first", "last"]
