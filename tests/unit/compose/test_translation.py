"""The translation of Compose projects, from documents as `docker compose config` normalizes them."""

import base64
from dataclasses import replace

import pytest

from fairlead_cli.deploy.translation.inputs import (
    MAX_FILE_BYTES,
    Image,
    LocalFile,
    LocalPath,
    PathKind,
    Project,
    Target,
)
from fairlead_cli.deploy.translation.objects import get_name, get_pod_template, list_claims
from fairlead_cli.deploy.translation.sites import is_plain_http
from fairlead_cli.deploy.translation.translate import translate_project
from fairlead_wire.errors import Invalid
from fairlead_wire.reasons import Reason

ROOT = "/home/ann/shop"
IMAGE = Image("registry.test/shop@sha256:1", "shop", "key", "amd64", users={"app": [1000, 1001]}, groups={"media": 44})
SITE = {"x-ports": ["shop.example.com:8000/https"]}
COMPLETED = {"condition": "service_completed_successfully", "required": True}
STARTED = {"condition": "service_started", "required": True}
DIRECTORY = LocalPath(PathKind.DIRECTORY, {"a/app.conf": LocalFile(b"text")})


class Release:
    """The translation of the project `shop`. `top` has the keys beside `services`."""

    def __init__(self, services, top=None, *, paths=None, hosts=None, image=IMAGE, root=ROOT):
        specs = {name: {"image": "shop", "networks": {"default": None}, **spec} for name, spec in services.items()}
        project = Project({"name": "shop", "services": specs, **(top or {})}, root, paths or {})
        translation = translate_project(project, dict.fromkeys(specs, image), Target(hosts or {}))
        self.stages = translation.stages
        self.objects = [item for stage in self.stages for item in stage]
        self.notes = {(note.code, note.service) for note in translation.notes}

    def select(self, kind):
        return {get_name(item): item for item in self.objects if item["kind"] == kind}

    def get_pod(self, service="web"):
        pods = (get_pod_template(item).get("spec") for item in self.objects)
        return next(pod for pod in pods if pod and pod["containers"][0]["name"] == service)

    def get_container(self, service="web"):
        return self.get_pod(service)["containers"][0]

    def get_mounts(self):
        return {mount["mountPath"]: mount for mount in self.get_container().get("volumeMounts", ())}

    def read_file(self, path):
        [secret] = (volume["secret"] for volume in self.get_pod()["volumes"] if volume["name"] == "files")
        mount = next(mount for target, mount in self.get_mounts().items() if path.startswith(target))
        [key] = (
            item["key"]
            for item in secret["items"]
            if item["path"] == path.replace(mount["mountPath"], mount["subPath"])
        )
        return base64.b64decode(self.select("Secret")[secret["secretName"]]["data"][key])

    def list_routes(self):
        """Return the service and the container port to which each hostname leads."""
        routes = {}
        for ingress in self.select("Ingress").values():
            [rule] = ingress["spec"]["rules"]
            spec = self.select("Service")[rule["http"]["paths"][0]["backend"]["service"]["name"]]["spec"]
            service = spec["selector"]["fairlead.dev/service"]
            ports = (port for item in self.get_pod(service)["containers"] for port in item.get("ports", ()))
            [number] = (port["containerPort"] for port in ports if port["name"] == spec["ports"][0]["targetPort"])
            routes[rule["host"]] = (service, number)
        return routes


def list_refused_keys(*arguments, **options):
    with pytest.raises(Invalid) as caught:
        Release(*arguments, **options)
    assert caught.value.reason == Reason.COMPOSE_UNSUPPORTED
    return {problem.where for problem in caught.value.problems}


def publish(*ports):
    return {"ports": [{"mode": "ingress", "target": port, "published": str(port), "protocol": "tcp"} for port in ports]}


def mount_volume(source, **fields):
    return {"volumes": [{"type": "volume", "source": source, "target": "/data", "volume": {}, **fields}]}


def mount_path(source, **fields):
    return {"volumes": [{"type": "bind", "source": source, "target": "/data", "bind": {}, **fields}]}


def classify(written, use):
    return {"x-fairlead": {"directories": {written: use}}}


# Hostnames


def test_ports_without_a_hostname_stay_private():
    release = Release({"web": publish(8000)})
    assert not release.select("Ingress")
    assert "type" not in release.select("Service")["web"]["spec"]
    assert "ports" not in release.get_container()
    assert ("private-port", "web") in release.notes


@pytest.mark.parametrize("destination", ["web:8000", "web", ":8000", ""])
def test_host_option_publishes_the_only_matching_port(destination):
    release = Release({"web": publish(8000), "worker": {}}, hosts={"shop.example.com": destination})
    assert release.list_routes() == {"shop.example.com": ("web", 8000)}
    assert ("private-port", "web") not in release.notes


@pytest.mark.parametrize("destination", ["", "web", "other:80", "web:0", "web:65536", "web:http", "migrate:80"])
def test_host_option_that_selects_no_single_port_is_refused(destination):
    services = {"web": publish(80, 81), "db": publish(5432), "migrate": {"restart": "no"}}
    assert list_refused_keys(services, hosts={"a.test": destination}) == {"--host a.test"}


def test_x_ports_publish_each_port_at_its_hostname():
    release = Release({"web": {"x-ports": ["Shop.Example.com.:8000/https", "bücher.test:9000/http"]}})
    assert release.list_routes() == {"shop.example.com": ("web", 8000), "xn--bcher-kva.test": ("web", 9000)}
    assert list(map(is_plain_http, release.select("Ingress").values())) == [False, True]


def test_host_option_replaces_x_ports_so_that_a_preview_keeps_off_production():
    release = Release({"web": SITE}, hosts={"pr-7.example.com": "web:8000"})
    assert list(release.list_routes()) == ["pr-7.example.com"]
    assert ("no-effect", "web") in release.notes


@pytest.mark.parametrize(
    "entry", ["8000/https", "a.test:53/udp", "a.test:0", "10.0.0.1:80", "a..test:80", 80, {"a": 1}]
)
def test_invalid_x_ports_are_refused(entry):
    assert list_refused_keys({"web": {"x-ports": [entry]}}) == {"services.web.x-ports"}


def test_hostname_of_two_services_is_refused():
    assert list_refused_keys({"web": SITE, "api": SITE}) == {"services.api.x-ports"}


def test_password_routes_requests_to_the_proxy_and_is_stored_only_as_a_hash():
    release = Release({"web": {**SITE, "x-fairlead": {"password": "open sesame"}}})
    proxy = release.get_pod()["containers"][1]
    assert release.list_routes() == {"shop.example.com": ("web", proxy["ports"][0]["containerPort"])}
    [secret] = release.select("Secret").values()
    assert base64.b64decode(secret["data"]["users"]).startswith(b"staging:{SSHA}")
    assert "sesame" not in str([release.objects, *map(base64.b64decode, secret["data"].values())])


@pytest.mark.parametrize(
    ("spec", "key"),
    [
        *(({"x-fairlead": {"password": value}}, "x-fairlead.password") for value in ("", None, 83, False, ["a"])),
        ({"x-fairlead": {"pasword": "a"}}, "x-fairlead.pasword"),
        ({"x-fairlead": {"x-password": "a"}}, "x-fairlead.x-password"),
        ({"x-fairlead": [{"password": "a"}]}, "x-fairlead"),
        ({"x-fairleed": {"password": "a"}}, "x-fairleed"),
        ({"deploy": {"x-fairlead": {"password": "a"}}}, "deploy.x-fairlead"),
    ],
)
def test_mistake_in_a_password_never_publishes_the_site(spec, key):
    assert list_refused_keys({"web": {**SITE, **spec}}) == {f"services.web.{key}"}


def test_schedule_becomes_a_cron_job_whose_runs_do_not_overlap():
    release = Release({"report": {"x-fairlead": {"schedule": "30 2 * * *"}}})
    [job] = release.select("CronJob").values()
    assert job["kind"] == "CronJob"
    assert {"schedule": "30 2 * * *", "timeZone": "Etc/UTC", "concurrencyPolicy": "Forbid"}.items() <= job[
        "spec"
    ].items()
    assert list_refused_keys({"a": {"x-fairlead": {"schedule": "daily"}}}) == {"services.a.x-fairlead.schedule"}


# Safe defaults


def test_new_pod_of_a_site_is_ready_before_the_old_one_stops():
    release = Release({"web": {**SITE, "stop_grace_period": "1m30s"}})
    spec = release.select("Deployment")["web"]["spec"]
    assert (spec["replicas"], spec["strategy"]["rollingUpdate"]["maxUnavailable"]) == (1, 0)
    assert release.get_container()["readinessProbe"]["tcpSocket"] == {"port": 8000}
    delay = release.get_container()["lifecycle"]["preStop"]["sleep"]["seconds"]
    assert release.get_pod()["terminationGracePeriodSeconds"] == 90 + delay > 90
    assert ("one-replica", "web") in release.notes
    assert ("one-replica", "web") not in Release({"web": {**SITE, "deploy": {"replicas": 2}}}).notes


@pytest.mark.parametrize(
    ("check", "command"),
    [
        ({"test": ["CMD-SHELL", "ping $(HOST)"]}, ["/bin/sh", "-c", "ping $$(HOST)"]),
        ({"interval": "5s"}, ["inherited"]),
        ({"disable": True}, None),
        ({"test": ["NONE"]}, None),
    ],
)
def test_health_check_from_compose_or_the_image_is_the_readiness_probe(check, command):
    image = replace(IMAGE, config={"Healthcheck": {"Test": ["CMD", "inherited"]}})
    container = Release({"web": {"healthcheck": check}}, image=image).get_container()
    assert container.get("readinessProbe", {}).get("exec", {}).get("command") == command
    assert "livenessProbe" not in container


def test_migration_runs_after_its_database_and_before_all_other_services():
    services = {"web": {**SITE, "depends_on": {"migrate": COMPLETED}}, "worker": {}, "db": {}}
    release = Release({**services, "migrate": {"depends_on": {"db": STARTED}}})
    stages = [[(item["kind"], get_name(item).split("-")[0]) for item in stage] for stage in release.stages[1:]]
    servers = [("Deployment", "web"), ("Deployment", "worker")]
    assert stages == [[("Deployment", "db")], [("Job", "migrate")], servers, [("Ingress", "site")]]
    assert next(iter(release.select("Job").values()))["spec"]["backoffLimit"] == 0


@pytest.mark.parametrize(
    ("spec", "kind", "has_note"),
    [
        ({"restart": "no"}, "Job", False),
        ({"restart": "no", "healthcheck": {"disable": True}}, "Job", False),
        ({"restart": "no", "healthcheck": {"test": ["NONE"]}}, "Job", False),
        ({"restart": "no", "expose": ["80"]}, "Deployment", True),
        ({"restart": "on-failure:3"}, "Deployment", True),
        ({"restart": "unless-stopped"}, "Deployment", False),
    ],
)
def test_restart_policy_selects_the_workload(spec, kind, has_note):
    release = Release({"web": spec})
    assert release.select(kind)
    assert (("always-restarts", "web") in release.notes) == has_note


def test_variables_stay_in_secrets_and_a_change_replaces_only_their_pods():
    old, new = (
        Release({"web": {"environment": {"KEY": value, "odd name": value, "UNSET": None}}, "db": {}})
        for value in ("hush $(A)\n'", "other")
    )
    assert "hush" not in str(old.objects)
    values = [base64.b64decode(value) for secret in old.select("Secret").values() for value in secret["data"].values()]
    assert values == [b"hush $(A)\n'"] * 2
    assert old.get_pod() != new.get_pod()
    assert old.select("Deployment")["db"] == new.select("Deployment")["db"]


def test_changed_file_replaces_the_pods():
    source = f"{ROOT}/app.conf"
    spec = mount_path(source, read_only=True)
    old, new = (
        Release({"web": spec}, paths={source: LocalPath(PathKind.FILE, {"": LocalFile(content)})})
        for content in (b"old", b"new")
    )
    assert new.read_file("/data") == b"new"
    assert old.get_pod() != new.get_pod()


@pytest.mark.parametrize(
    ("spec", "command", "arguments"),
    [
        ({"command": ["echo", "$(A) $$"], "entrypoint": None}, None, ["echo", "$$(A) $$$$"]),
        ({"command": None, "entrypoint": ["run"]}, ["run"], None),
        ({"command": ["run"], "entrypoint": []}, ["run"], None),
        ({"command": None, "entrypoint": []}, ["default"], None),
    ],
)
def test_command_and_entrypoint_combine_as_in_docker(spec, command, arguments):
    container = Release({"web": spec}, image=replace(IMAGE, config={"Cmd": ["default"]})).get_container()
    assert (container.get("command"), container.get("args")) == (command, arguments)


@pytest.mark.parametrize(("user", "ids"), [("app", (1000, 1001)), ("app:media", (1000, 44)), ("0:7", (0, 7))])
def test_user_gets_its_ids_from_the_image(user, ids):
    context = Release({"web": {"user": user}}).get_container()["securityContext"]
    assert (context["runAsUser"], context["runAsGroup"]) == ids


def test_service_has_each_of_its_names_and_the_ports_that_others_use():
    database = {"container_name": "Shop_DB", "networks": {"default": {"aliases": ["sql", "db.local"]}}}
    release = Release({"web": {"environment": {"URL": "postgres://u:1234@sql:5432/shop"}}, "db": database})
    ports = {
        name: [port["port"] for port in item["spec"].get("ports", ())]
        for name, item in release.select("Service").items()
    }
    assert ports == {"web": [], "db": [5432], "shop-db": [5432], "sql": [5432]}
    assert ("name-unresolvable", "db") in release.notes


def test_huge_port_range_gets_a_headless_service():
    assert Release({"web": {"expose": ["1-65535"]}}).select("Service")["web"]["spec"]["clusterIP"] == "None"


# Volumes


@pytest.mark.parametrize(("is_read_only", "strategy"), [(False, "Recreate"), (True, "RollingUpdate")])
def test_only_a_writer_of_a_volume_stops_first(is_read_only, strategy):
    release = Release({"web": mount_volume("data", read_only=is_read_only)})
    assert release.select("Deployment")["web"]["spec"]["strategy"]["type"] == strategy


@pytest.mark.parametrize(
    ("spec", "claim", "is_created"),
    [
        ({"name": "shop_db_data"}, "db-data", True),
        ({"name": "legacy"}, "legacy", True),
        ({"name": "legacy", "external": True}, "legacy", False),
    ],
)
def test_name_identifies_a_volume(spec, claim, is_created):
    release = Release({"web": mount_volume("db_data")}, {"volumes": {"db_data": spec}})
    assert list_claims({"spec": release.get_pod()}) == [claim]
    assert (claim in release.select("PersistentVolumeClaim")) == is_created


def test_different_volumes_never_share_a_claim():
    assert list_refused_keys({"web": mount_volume("a_b"), "db": mount_volume("a-b")}) == {"volumes.a-b"}


def test_new_volume_gets_the_files_of_the_image_unless_nocopy_is_set():
    [filler] = Release({"web": mount_volume("data")}).get_pod()["initContainers"]
    assert filler["image"] == IMAGE.reference
    assert filler["command"][-2:] == ["/data", filler["volumeMounts"][0]["mountPath"]]
    assert "initContainers" not in Release({"web": mount_volume("data", volume={"nocopy": True})}).get_pod()


def test_volume_of_the_image_is_persistent_and_not_shared_by_replicas():
    image = replace(IMAGE, config={"Volumes": {"/var/lib/db/": {}}})
    release = Release({"web": {}}, image=image)
    assert list(release.select("PersistentVolumeClaim")) == ["web-var-lib-db"]
    assert ("anonymous-volume", "web") in release.notes
    assert list_refused_keys({"web": {"scale": 2}}, image=image) == {"services.web.volumes"}
    assert not Release({"web": {"tmpfs": ["/var/lib/db"]}}, image=image).select("PersistentVolumeClaim")


@pytest.mark.parametrize("local", [DIRECTORY, LocalPath(PathKind.MISSING)])
def test_writable_directory_must_be_classified(local):
    source = f"{ROOT}/data"
    assert list_refused_keys({"web": mount_path(source)}, paths={source: local}) == {"x-fairlead.directories../data"}


def test_read_only_directory_is_copied_unless_another_service_writes_it():
    source = f"{ROOT}/data"
    services = {"web": mount_path(source, read_only=True)}
    assert Release(services, paths={source: DIRECTORY}).read_file("/data/a/app.conf") == b"text"
    refused = list_refused_keys({**services, "db": mount_path(f"{source}/a")}, paths={source: DIRECTORY})
    assert "x-fairlead.directories../data" in refused


@pytest.mark.parametrize(("use", "volumes"), [("volume", ["volume-dir-data"]), ("files", ["files"]), ("image", [])])
def test_classification_decides_what_a_directory_becomes(use, volumes):
    release = Release({"web": mount_path(f"{ROOT}/data")}, classify("./data/", use), paths={f"{ROOT}/data": DIRECTORY})
    assert [mount["name"] for mount in release.get_mounts().values()] == volumes
    assert ("no-effect", "") not in release.notes


def test_volume_of_a_directory_does_not_depend_on_the_checkout_or_its_data():
    def translate(root, local):
        source = f"{root}/data/db"
        return Release({"web": mount_path(source)}, classify("./data", "volume"), paths={source: local}, root=root)

    laptop = translate(ROOT, LocalPath(PathKind.DIRECTORY, {"log": LocalFile(b"GET web:8123")}))
    assert laptop.objects == translate("/ci/build", LocalPath(PathKind.MISSING)).objects
    assert laptop.get_mounts()["/data"]["subPath"] == "db"


@pytest.mark.parametrize(("name", "has_note"), [("nginx.conf", True), ("Caddyfile", True), ("conf.d", False)])
def test_missing_file_that_is_classified_as_a_volume_gets_a_note(name, has_note):
    release = Release({"web": mount_path(f"{ROOT}/{name}")}, classify(f"./{name}", "volume"))
    assert (("directory-not-file", "") in release.notes) == has_note


# Nothing is silently ignored


@pytest.mark.parametrize(
    "spec",
    [
        {"labels": {"traefik.enable": "true"}},
        {"pull_policy": "daily"},
        {"stop_signal": "SIGINT"},
        {"security_opt": ["no-new-privileges:true", "seccomp=unconfined"]},
        {"networks": {"default": {"ipv4_address": "10.0.0.2"}}},
        {"extra_hosts": ["host.docker.internal=host-gateway"]},
        {"x-other": {"a": "b"}},
    ],
)
def test_key_without_effect_gets_a_note(spec):
    assert ("no-effect", "web") in Release({"web": spec}).notes


def test_supported_and_unset_keys_get_no_note():
    spec = {"pull_policy": "always", "stop_signal": "SIGTERM", "privileged": False, "deploy": {"placement": {}}}
    assert Release({"web": spec}, {"x-defaults": {"a": "b"}}).notes == {("no-probe", "web")}


def test_classification_of_an_unmounted_directory_gets_a_note():
    assert ("no-effect", "") in Release({"web": {}}, classify("./data", "volume")).notes


def test_removed_entrypoint_of_an_unknown_image_gets_a_note():
    assert ("image-unknown", "web") in Release({"web": {"entrypoint": []}}, image=Image("shop", "shop")).notes


@pytest.mark.parametrize(
    ("spec", "key"),
    [
        ({"privileged": True}, "privileged"),
        ({"network_mode": "host"}, "network_mode"),
        ({"deploy": {"mode": "global"}}, "deploy.mode"),
        ({"future_key": "a"}, "future_key"),
        ({"volumes": [{"type": "image", "source": "a", "target": "/a"}]}, "volumes.type"),
        (mount_path("/var/run/docker.sock"), "volumes"),
        ({"user": "unknown"}, "user"),
        ({"user": "4294967294"}, "user"),
        ({"ports": [{"protocol": "tcp"}]}, "ports"),
        ({"environment": {"A": "a" * MAX_FILE_BYTES, "B": "b"}}, "environment"),
    ],
)
def test_all_refusals_are_reported_together_with_their_service(spec, key):
    assert list_refused_keys({"web": spec, "db": {"pid": "host"}}) == {f"services.web.{key}", "services.db.pid"}


@pytest.mark.parametrize(
    ("top", "key"),
    [
        ({"volumes": {"data": {"driver_opts": {"type": "nfs"}}}}, "volumes.data.driver_opts"),
        ({"volumes": {"data": {"x-fairlead": {"size": "5 GB"}}}}, "volumes.data.x-fairlead.size"),
        ({"volumes": {"data": {"x-fairlead": {"storage_class": "A_b"}}}}, "volumes.data.x-fairlead.storage_class"),
        ({"x-fairlead": {"directories": ["./data"]}}, "x-fairlead.directories"),
        ({"x-fairleed": {"directories": {"./data": "volume"}}}, "x-fairleed"),
        (classify("./data", "persistent"), "x-fairlead.directories../data"),
    ],
)
def test_invalid_setting_of_the_project_is_refused(top, key):
    assert list_refused_keys({"web": mount_volume("data")}, top) == {key}


def test_services_with_the_same_name_in_kubernetes_are_refused():
    assert list_refused_keys({"a_b": {}, "a-b": {}}) == {"services.a-b"}
    assert list_refused_keys({"web": SITE, "web-http": {}}) == {"services.web-http"}


def test_writable_file_that_is_classified_as_a_volume_never_becomes_a_copy():
    source = f"{ROOT}/shop.db"
    paths = {source: LocalPath(PathKind.FILE, {"": LocalFile(b"rows")})}
    refused = list_refused_keys({"web": mount_path(source)}, classify("./shop.db", "volume"), paths=paths)
    assert refused == {"services.web.volumes"}


@pytest.mark.parametrize("spec", [{"tmpfs": ["/run:size=1m,noexec"]}, {"configs": [{"source": "a", "mode": "0600"}]}])
def test_mount_option_without_effect_gets_a_note(spec):
    assert ("no-effect", "web") in Release({"web": spec}, {"configs": {"a": {"content": "a"}}}).notes


def test_config_with_empty_content_is_an_empty_file():
    release = Release({"web": {"configs": [{"source": "a"}]}}, {"configs": {"a": {"name": "shop_a"}}})
    assert release.read_file("/a") == b""


def test_replaced_mount_does_not_get_the_content_of_the_next_one():
    configs = [{"source": "a", "target": "/first"}, {"source": "b", "target": "/second"}]
    top = {"configs": {name: {"content": name} for name in "ab"}}
    assert Release({"web": {"tmpfs": ["/first"], "configs": configs}}, top).read_file("/first") == b"a"


def test_tmpfs_can_be_read_only():
    spec = {"volumes": [{"type": "tmpfs", "target": "/run", "read_only": True}]}
    assert Release({"web": spec}).get_mounts()["/run"]["readOnly"]


def test_search_domain_is_lowercase_as_kubernetes_requires():
    assert Release({"web": {"dns_search": ["Example.COM"]}}).get_pod()["dnsConfig"] == {"searches": ["example.com"]}
