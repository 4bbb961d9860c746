"""A Django site keeps its data and its visitors through ordinary mistakes, after the README's installation."""

import json

import pytest

from fairlead_testing.lab import django_site
from fairlead_testing.lab.deploy_lab import use_installation

pytestmark = pytest.mark.timeout(1800)
RATE = 3
"""Requests per second. Django shares two cores with three servers. `make bench` tests a higher rate with nginx."""
GIT = "git -c user.name=test -c user.email=test@site.test"


def test_site_survives_a_rename_a_broken_template_and_a_checkout_without_secrets(installed, pebble, tmp_path):
    django_site.build_base_images()
    lab = use_installation(installed, pebble, tmp_path)
    user = lab.admin("shop")
    django_site.build_version(user, 1, "one")
    for line in ("init", "remote add origin git@git.site.test:team/shop.git"):
        user.run(f"{GIT} {line}")
    lab.wait_for_certificate(user.json("fairlead deploy --host shop.site.test=web:8000"))

    django_site.build_version(user, 2, "two")
    with lab.count_pages("shop", "/upload", rate=RATE) as uploads, lab.count_pages("shop", rate=RATE) as pages:
        user.run("fairlead deploy")
    assert pages.keys() == {"one", "two"}, pages
    assert all(text.startswith("stored ") for text in uploads), uploads
    stored = sorted(text.removeprefix("stored ") for text in uploads)
    assert sorted(json.loads(lab.request("shop", "/uploads")[1])) == stored

    django_site.build_version(user, 3, "{% no_such_tag %}")
    with lab.count_pages("shop", rate=RATE) as pages:
        broken = user.json("fairlead deploy", code=1)
    assert (broken["failure"]["code"], broken["restored_release"], pages.keys()) == ("site-failed", 2, {"two"}), pages
    assert any("no_such_tag" in line for line in broken["failure"]["log_lines"])

    django_site.build_version(user, 4, "four", store="postgres")
    user.run("fairlead deploy", code=1)
    with lab.count_pages("shop", "/upload", rate=RATE) as uploads:
        user.run("fairlead deploy --yes")
    acknowledged = {text.removeprefix("stored ") for text in uploads if text.startswith("stored ")}
    assert set(json.loads(lab.request("shop", "/uploads")[1])) >= {*stored, *acknowledged}

    for line in ("add .", "commit -m Shop", "clone . ../colleague/shop"):
        user.run(f"{GIT} {line}")
    colleague = lab.admin("colleague/shop")
    colleague.run(f"{GIT} remote set-url origin https://git.site.test/team/shop")
    colleague.run("env TAG=4 fairlead deploy", code=1)
    assert colleague.json("env TAG=4 fairlead deploy --dry-run")["warnings"]
    assert (lab.request("shop"), user.json("fairlead deploy")["state"]) == ((200, "four"), "unchanged")
    user.run("fairlead app rm shop --volumes --yes")
