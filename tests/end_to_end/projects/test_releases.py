"""An admin, a tenant's member and a CI job each take an unchanged Compose project through its life."""

import json

import pytest

from fairlead_testing.lab.compose_shop import write_project
from fairlead_testing.lab.deploy_lab import TENANT
from fairlead_testing.lab.developer import Developer
from fairlead_testing.lab.workloads import wait_for_value

pytestmark = pytest.mark.timeout(1800)


def list_pods(lab, project):
    """Return the running pods. Those of earlier releases may still be stopping."""
    pods = lab.admin(project).json(f"kubectl -n {project} get pods --field-selector status.phase=Running")["items"]
    return {pod["metadata"]["uid"] for pod in pods if "deletionTimestamp" not in pod["metadata"]}


def read_list(lab, project, path):
    status, body = lab.request(project, path)
    return json.loads(body) if status == 200 else status


def release_first_version(lab, user):
    write_project(user.directory, 1)
    result = user.json(f"fairlead deploy --host {user.project}.site.test=web:8000")
    [site] = result["sites"]
    assert (result["state"], site["is_served"], site["has_dns_record"]) == ("deployed", True, False)
    lab.wait_for_certificate(result)
    assert lab.request(user.project) == (200, "Shop 1")


def release_and_roll_back(lab, user, version):
    """Release a working and a broken version after `version`, and return to it. Visitors see only working ones."""
    project = user.project
    migrations = read_list(lab, project, "/migrations")
    with lab.count_pages(project) as pages:
        pods = list_pods(lab, project)
        assert user.json("fairlead deploy")["state"] == "unchanged"
        assert list_pods(lab, project) == pods

        write_project(user.directory, version + 1)
        working = user.json("fairlead deploy")
        assert lab.request(project) == (200, f"Shop {version + 1}")
        assert len(list_pods(lab, project) & pods) == 1  # the database

        write_project(user.directory, version + 2, is_broken=True)
        broken = user.json("fairlead deploy", code=1)
        assert (broken["failure"]["code"], broken["restored_release"]) == ("crash-loop", working["release"])
        assert any("PAYMENT_KEY" in line for line in broken["failure"]["log_lines"])
        assert f"Worker {version + 1} " in user.run("fairlead app logs worker")

        user.run("fairlead app rollback")
        assert lab.request(project) == (200, f"Shop {version}")
    assert pages.keys() == {f"Shop {version}", f"Shop {version + 1}"}, pages
    assert read_list(lab, project, "/migrations") == [*migrations, version + 1, version + 2]
    states = [item["state"] for item in user.json("fairlead app history")]
    assert states[-3:] == ["deployed", "failed", "deployed"]


def restore_database(lab, user):
    project = user.project
    lab.request(project, "/order/apple")
    orders = read_list(lab, project, "/orders")
    user.run(f"fairlead volume backup {project}/db")
    user.run("fairlead app exec db psql -h /tmp -c 'delete from orders'")
    assert read_list(lab, project, "/orders") == []
    user.run(f"fairlead volume restore {project}/db --cluster main --yes")
    wait_for_value(lambda: read_list(lab, project, "/orders"), orders)
    user.run(f"fairlead volume confirm {project}/db --cluster main --yes")


def test_admin_releases_rolls_back_and_restores(deploy_lab):
    admin = deploy_lab.admin("shop")
    release_first_version(deploy_lab, admin)
    release_and_roll_back(deploy_lab, admin, 1)
    restore_database(deploy_lab, admin)


def test_ci_continues_with_a_credential_for_only_that_project(deploy_lab, tmp_path):
    admin = deploy_lab.admin("shop")
    pods = list_pods(deploy_lab, "shop")
    credential = admin.run("fairlead user create ci --project shop -f ../cluster.yaml --yes --out -")
    ci = Developer(tmp_path, "shop", {"FAIRLEAD_CREDENTIAL": credential})
    write_project(ci.directory, 1)
    ci.run("fairlead deploy")
    assert list_pods(deploy_lab, "shop") == pods

    release_and_roll_back(deploy_lab, ci, 1)
    restore_database(deploy_lab, ci)
    for line in ("deploy -p other", f"deploy --host {TENANT}.site.test=web:8000", "node ls", f"app logs -p {TENANT}"):
        ci.run(f"fairlead {line}", code=1)


def test_removed_project_keeps_its_data_for_the_next_release(deploy_lab):
    admin = deploy_lab.admin("shop")
    orders = read_list(deploy_lab, "shop", "/orders")
    assert admin.json("fairlead app rm shop --yes")["kept_volumes"] == ["db"]
    assert list_pods(deploy_lab, "shop") == set()
    assert "/shop/shop/" not in admin.run("fairlead images ls")

    release_first_version(deploy_lab, admin)
    assert read_list(deploy_lab, "shop", "/orders") == orders != []
    admin.run("fairlead app rm shop --volumes --yes")
    assert admin.json("kubectl -n shop get pvc")["items"] == []


def test_member_releases_rolls_back_and_restores(deploy_lab, tmp_path):
    invitation = deploy_lab.admin(TENANT).run(f"fairlead user invite alice --tenant {TENANT} --role developer")
    member = Developer(tmp_path, TENANT)
    member.run("fairlead login", stdin=invitation)
    release_first_version(deploy_lab, member)
    release_and_roll_back(deploy_lab, member, 1)
    restore_database(deploy_lab, member)
    assert [project["name"] for project in member.json("fairlead app ls")] == [TENANT]
    member.run(f"fairlead app rm {TENANT} --volumes --yes")
