"""The README's `fairlead deploy` on the default installation: a release, a broken release, a rename and a rollback."""

import pytest

from fairlead_cli.builder.builder import ImageBuilder
from fairlead_testing.lab.deploy_lab import use_installation

pytestmark = pytest.mark.timeout(900)

COMPOSE = """
services:
  DB:
    image: nginx
    command: [sh, -c, "EXCLUSIVE"]
    expose: [80]
    volumes: ["db:/data"]
  web:
    build: .
    volumes: ["uploads:/uploads"]
volumes: {db: null, uploads: null}
"""
# Like a database, the store needs some time to shut down. It logs if it ever shares its volume.
EXCLUSIVE = (
    "mkdir /data/lock || echo overlap >>/data/log; echo start >>/data/log; "
    "trap 'sleep 4; rmdir /data/lock; exit' TERM QUIT; nginx; sleep 9999 & wait"
)
DOCKERFILE = "FROM nginx\nCOPY nginx.conf /etc/nginx/\n"
# Like Django, the site rejects a request for another hostname.
CONFIG = """
events {}
http {
  server { listen 80; return 400; }
  server { listen 80; server_name shop.site.test; access_log /uploads/requests; return RESPONSE; }
}
"""


def write_project(user, response, store="db"):
    compose = COMPOSE.replace("DB", store).replace("EXCLUSIVE", EXCLUSIVE)
    user.write({"compose.yaml": compose, "Dockerfile": DOCKERFILE, "nginx.conf": CONFIG.replace("RESPONSE", response)})


def test_site_with_volumes_survives_releases_and_a_rollback(installed, pebble, tmp_path):
    ImageBuilder().load(["nginx"])
    lab = use_installation(installed, pebble, tmp_path)
    user = lab.admin("shop")
    write_project(user, "200 one")
    lab.wait_for_certificate(user.json("fairlead deploy --host shop.site.test=web:80"))

    with lab.count_pages("shop") as pages:
        write_project(user, "500")
        broken = user.json("fairlead deploy", code=1)
        assert (broken["failure"]["code"], broken["restored_release"]) == ("site-failed", 1)

        write_project(user, "200 two", store="postgres")
        assert user.json("fairlead deploy --yes")["sites"][0]["status"] == 200
        assert lab.request("shop") == (200, "two")
        user.run("kubectl -n shop delete pod -l fairlead.dev/service=postgres")
        user.run("kubectl -n shop wait pod -l fairlead.dev/service=postgres --for=condition=Ready --timeout=2m")

        user.run("fairlead app rollback --yes")
        assert lab.request("shop") == (200, "one")
    assert pages.keys() == {"one", "two"}, pages
    assert user.run("fairlead app exec db cat /data/log").split() == ["start"] * 4
    user.run("fairlead app rm shop --volumes --yes")
