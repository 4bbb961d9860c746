"""The server with the controller and all volumes loses power, and a second admin brings the sites back.

Every disk is 82% full from the start. FAIRLEAD_LOST_PROJECTS sets the number of small projects in the second test.
"""

import json
import os
import shutil
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pytest
import yaml

from fairlead_cli.lab import network, ssh_servers
from fairlead_cli.lab.host import docker
from fairlead_cli.lab.names import Lab
from fairlead_controller.plan.operations.copy_placement import COPY_ANNOTATION
from fairlead_testing.knot import run_knot
from fairlead_testing.lab import compose_shop
from fairlead_testing.lab.developer import Developer
from fairlead_testing.lab.installed_cluster import INSTALL_OPTIONS, InstalledCluster
from fairlead_testing.lab.lost_server import can_take_over
from fairlead_testing.lab.server_disks import fill_disk
from fairlead_testing.lab.systemd_servers import cut_power, enable_ufw, get_server_address, run_on_server
from fairlead_testing.lab.workloads import eventually, fetch_page
from fairlead_testing.lab.workstation import open_workstation, provide_wheel_and_bundle
from fairlead_testing.notification_receivers import run_receivers
from fairlead_testing.soak.failover import ZONE, set_dns_failover

pytestmark = pytest.mark.timeout(2400)
LAB = Lab("lost", 4)
"""The fourth server replaces the first test's loss."""
PROJECTS = int(os.environ.get("FAIRLEAD_LOST_PROJECTS", "3"))
HTML = "/usr/share/nginx/html"
# An empty volume gets another random page, so an equal page proves that the data has returned.
NOTES = f"""
services:
  web:
    image: nginx
    command:
      - sh
      - -c
      - test -e {HTML}/page || cat /proc/sys/kernel/random/uuid >{HTML}/page; exec nginx -g 'daemon off;'
    volumes: ["data:{HTML}"]
    x-ports: ["HOST:80/http"]
    x-fairlead: {{role: app}}
volumes: {{data: null}}
"""
STATELESS = 'services: {web: {image: nginx, deploy: {replicas: 2}, x-ports: ["HOST:80/http"]}}'
LEDGER = f"""
services:
  migrate:
    image: nginx
    command: sh -c 'echo $VERSION >>/data/page'
    volumes: ["data:/data"]
  web:
    image: nginx
    environment: [VERSION]
    volumes: ["data:{HTML}:ro"]
    x-ports: ["HOST:80/http"]
    depends_on: {{migrate: {{condition: service_completed_successfully}}}}
volumes: {{data: null}}
"""
UPLOADS = """\
import os
app.get("/upload/<name>", endpoint="upload")(lambda name: open(f"/uploads/{name}", "x").close() or name)
app.get("/uploads", endpoint="uploads")(lambda: os.listdir("/uploads"))
"""


@dataclass(frozen=True)
class Team:
    """`deployer` has the contexts of the admin who installed. `colleague` has only logged in with an invitation."""

    cluster: InstalledCluster
    deployer: Path
    colleague: Developer

    def list_servers(self):
        """Return the running nodes, starting with the controller's."""
        running = filter(docker.is_running, LAB.nodes)
        nodes = [node for node in running if run_on_server(node, "docker ps -qf name=fairlead-agent")]
        return sorted(nodes, key=lambda node: not run_on_server(node, "docker ps -qf name=fairlead-controller"))

    def deploy(self, project, compose, files=None):
        developer = Developer(self.deployer, project)
        developer.write({"compose.yaml": compose.replace("HOST", f"{project}.{ZONE}"), **(files or {})})
        developer.run("fairlead deploy")
        return developer

    def request(self, project, path="/page"):
        """Return a page, which every server must return alike. There is no retry."""
        addresses = [get_server_address(LAB, node) for node in self.list_servers()]
        [page] = {fetch_page(address, f"{project}.{ZONE}", 30, path) for address in addresses}
        assert page, f"{project} does not serve {path}"
        return page

    def list_volumes(self):
        return {item["claim"]: item for item in self.colleague.json("fairlead volume ls")["volumes"]}

    def format_restore(self, lost):
        return f"fairlead restore --lost {lost} --ssh-config {ssh_servers.get_config_path(LAB)} {INSTALL_OPTIONS}"

    @contextmanager
    def place_pods_on(self, node):
        others = " ".join(other for other in self.list_servers() if other != node)
        self.colleague.run("fairlead kubeconfig --merge")
        self.colleague.run(f"kubectl cordon {others}")
        yield
        self.colleague.run(f"kubectl uncordon {others}")


@pytest.fixture(scope="module")
def team(tmp_path_factory):
    compose_shop.build_base_images()
    directory = tmp_path_factory.mktemp("lost")
    provide = partial(provide_wheel_and_bundle, bundle_options=["--no-compress"])
    with open_workstation(LAB, provide, disk_mebibytes=200 * 1024) as user:
        cluster = InstalledCluster(Lab(LAB.name, 3), user)
        if (user.home / "fairlead.tar").exists():  # A kept lab is already installed.
            for node in LAB.nodes:
                fill_disk(node, 0.82)
            cluster.install("fairlead install --bundle fairlead.tar")
            (user.home / "fairlead.tar").unlink()
        for node in filter(docker.is_running, cluster.nodes):
            run_on_server(node, "ufw allow 7070/tcp")  # for the login
        shutil.copytree(user.home / ".config", directory / "deployer/.config")
        colleague = Developer(directory / "colleague", "work")
        colleague.write({"password": (user.home / "password").read_text()})
        colleague.run("fairlead login", stdin=user.run("fairlead user invite bea --role admin"))
        yield Team(cluster, directory / "deployer", colleague)


def write_shop(developer, version):
    """Write the project with PostgreSQL and a migration, and give its site a volume for uploads."""
    compose_shop.write_project(developer.directory, version)
    project = yaml.safe_load((developer.directory / "compose.yaml").read_text())
    project["services"]["web"] |= {"volumes": ["uploads:/uploads"], "x-ports": [f"shop.{ZONE}:8000/http"]}
    project["volumes"]["uploads"] = None
    application = (developer.directory / "web.py").read_text()
    developer.write({"compose.yaml": yaml.safe_dump(project), "web.py": application + UPLOADS})


def is_prepared(node):
    """Return whether a server has everything for a takeover and a restore, despite its disk."""
    return can_take_over(node) and run_on_server(node, "docker images --quiet fairlead/restic")


def has_copy(volume):
    return any(copy.get("verify_time") and copy["node"] != volume["node"] for copy in volume.get("copies", ()))


def list_working_sites(result):
    return {site["hostname"].removesuffix(f".{ZONE}"): site["works"] for site in result["sites"]}


def test_second_admin_brings_every_site_back_with_one_command(team):
    lost, *survivors = team.list_servers()
    host = str(network.require_addresses(LAB).host)
    records = {f"shop.{ZONE}": [get_server_address(LAB, node) for node in (lost, *survivors)]}
    with run_knot(host, LAB.directory / "knot", ZONE, records) as knot, run_receivers(host) as receivers:
        set_dns_failover(team.cluster.user, knot, *records)
        team.cluster.user.run(f"fairlead notify add '{receivers.webhook_url}' --name webhook")
        shop = Developer(team.deployer, "shop")
        with team.place_pods_on(lost):
            write_shop(shop, 1)
            shop.run("fairlead deploy")
            notes = team.deploy("notes", NOTES)
        team.deploy("static", STATELESS)
        for path in ("/order/first", "/upload/photo"):
            assert fetch_page(get_server_address(LAB, lost), f"shop.{ZONE}", 30, path)
        page = team.request("notes")
        shop.run("fairlead app backup")
        notes.run("fairlead app backup")
        assert {volume["node"] for volume in team.list_volumes().values()} == {lost}
        eventually(lambda: all(map(is_prepared, survivors)), "the survivors can take over", 400)
        write_shop(shop, 2)
        shop.run("fairlead deploy")  # The copy after this migration may not be complete.

        earlier = len(receivers.posts)
        cut_power(lost)
        failures = eventually(
            lambda: [post for post in receivers.posts[earlier:] if post.label == "Failure"], "a message arrives", 300
        )
        assert all(f"{name}.{ZONE}" in failures[0].title for name in ("shop", "notes")), failures[0].title
        started = time.monotonic()
        result = team.colleague.json(team.format_restore(lost))
        print(f"The command took {time.monotonic() - started:.0f} s.")

        assert list_working_sites(result) == dict.fromkeys(("notes", "shop", "static"), True)
        assert (team.request("shop", "/"), team.request("notes")) == ("Shop 2", page)
        lists = [json.loads(team.request("shop", path)) for path in ("/orders", "/uploads", "/migrations")]
        assert lists == [["first"], ["photo"], [1, 2]]
        team.request("static", "/")
        assert knot.query(f"shop.{ZONE}")[0] == {get_server_address(LAB, node) for node in survivors}
        team.colleague.run("kubectl get namespaces")
        team.colleague.run("fairlead dns rm")
        team.colleague.run("fairlead notify rm webhook")


def add_third_server(team):
    """Replace the loss of the first test, from the machine that installed."""
    [lost] = [node for node in LAB.nodes if not docker.is_running(node)]
    command = f"fairlead restore --lost {lost} --with {LAB.nodes[-1]} {INSTALL_OPTIONS}"
    enable_ufw(LAB.nodes[-1])
    team.cluster.follow_firewall_advice(command)
    team.cluster.user.run(command)


def cut_power_during_release(developer, node):
    """Lose a server after a release's migration. The release's command does not survive that either."""
    with developer.start("fairlead deploy") as process:
        assert any("Starting web" in line for line in process.stderr)
        cut_power(node)
        process.kill()


def test_many_projects_return_despite_a_release_ctrl_c_and_a_volume_without_a_copy(team):
    if len(team.list_servers()) < 3:
        add_third_server(team)
    lost, *survivors = team.list_servers()
    names = [f"site-{number}" for number in range(PROJECTS)]
    with team.place_pods_on(lost):
        team.deploy("scratch", NOTES)
        team.colleague.run(f"kubectl -n scratch annotate pvc data {COPY_ANNOTATION}=false")
        ledger = team.deploy("ledger", LEDGER, {".env": "VERSION=1"})
        with ThreadPoolExecutor(3) as pool:
            list(pool.map(partial(team.deploy, compose=NOTES), names))
    pages = {name: team.request(name) for name in names}

    def are_copied():
        volumes = team.list_volumes()
        assert not volumes.pop("scratch/data").get("copies")
        return all(map(has_copy, volumes.values()))

    eventually(are_copied, "the schedule has copied every other volume", 600)
    eventually(lambda: all(map(is_prepared, survivors)), "the survivors can take over", 400)
    ledger.write({".env": "VERSION=2"})
    cut_power_during_release(ledger, lost)

    command = f"{team.format_restore(lost)} --allow-no-copy"
    assert team.colleague.interrupt(command, "/data: restore ", signal.SIGINT) == 130
    result = team.colleague.json(command, code=2)

    sites = list_working_sites(result)
    assert [name for name, works in sites.items() if not works] == ["scratch"]
    assert sites.keys() >= {"ledger", *names}
    assert any("scratch/data" in note for note in result["notes"])
    assert team.list_volumes()["scratch/data"]["node"] == lost  # and not an empty volume on a survivor
    assert {name: team.request(name) for name in names} == pages
    assert team.colleague.json("fairlead app history -p ledger")[-1]["state"] != "unfinished"
    # The newest copy can be from before or after the migration. Either way, the running release fits the data.
    version = team.colleague.run("fairlead app exec -p ledger web printenv VERSION").strip()
    assert team.request("ledger").split() == {"1": ["1"], "2": ["1", "2"]}[version]
