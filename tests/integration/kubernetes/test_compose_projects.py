"""The real Docker Compose reads projects, and a real API server admits their translation."""

import json
import os
from pathlib import Path

import pytest
import yaml

from fairlead_cli.deploy.compose import ComposeOptions, open_compose
from fairlead_cli.deploy.translation.inputs import Image, Target
from fairlead_cli.deploy.translation.keys import PROJECT_RULES, SERVICE_RULES, Support
from fairlead_cli.deploy.translation.objects import get_name, get_pod_template
from fairlead_cli.deploy.translation.translate import translate_project
from fairlead_testing.lab.plain_control_plane import run_empty_control_plane
from fairlead_testing.programs import ensure_compose

pytestmark = pytest.mark.engine

SHOP = """
name: default
version: "3.8"
include: [db/compose.yaml]
x-fairlead: {directories: {./uploads: volume, ./conf: files, ./src: image}}
networks: {default: {name: shop, driver: bridge}, back: {internal: true}, outer: {external: true}}
volumes:
  cache: {driver: local, x-fairlead: {size: 500Mi, storage_class: fast}}
  old: {external: true, name: Old_Data}
configs:
  a: {name: a, file: conf/app.conf}
  b: {content: text}
  c: {environment: KEY}
secrets:
  d: {name: d, file: conf/app.conf}
  e: {environment: KEY}
services:
  base: {image: shop, profiles: [never], env_file: .env, label_file: .env}
  web:
    extends: base
    profiles: !override []
    build: .
    platform: linux/amd64
    pull_policy: build
    ports: ["80:8000", "53:53/udp"]
    x-ports: [shop.example.com:8000/https, bücher.example:9000/http]
    x-fairlead: {password: secret, user: guest, role: app, check_path: /up}
    networks: [default, outer]
    deploy: {mode: replicated, replicas: 2, endpoint_mode: dnsrr, update_config: {order: stop-first}}
    depends_on: {migrate: {condition: service_completed_successfully}, db: {condition: service_healthy, restart: true}}
    links: ["db:sql"]
    configs: [a, {source: b, target: /etc/b, mode: 0555}, c]
    secrets: [d, {source: e, target: key, mode: 0400}]
    volumes:
      - ./uploads/images:/images
      - ./conf:/conf
      - ./src:/src
      - {type: bind, source: ./conf/app.conf, target: /app.conf, read_only: true, bind: {create_host_path: false}}
      - {type: volume, source: cache, target: /cache, volume: {nocopy: true, subpath: web}}
      - {type: tmpfs, target: /tmp, tmpfs: {size: 10m}}
      - old:/old:ro
  migrate: {image: shop, restart: on-failure, pull_policy: never, volumes: ["cache:/cache"]}
  report:
    image: shop
    networks: [back]
    pull_policy: missing
    x-fairlead: {schedule: "30 2 * * *", time_zone: Europe/Berlin}
"""
DATABASE = """
services:
  db:
    image: postgres
    pull_policy: always
    x-fairlead: {role: store}
    expose: [5432]
    healthcheck: {test: pg_isready -h db, interval: 500ms, timeout: 1m, retries: 5, start_period: 10s}
    volumes: ["data:/var/lib/postgresql", /anonymous]
volumes: {data: }
"""
PROCESSES = """
name: default
services:
  1_Odd.Name:
    image: shop
    pull_policy: if_not_present
    entrypoint: [sh, -c]
    command: ["echo $$(date)"]
    environment: {spring.profile: a, "odd name": b, 1st: c, EMPTY: ""}
    working_dir: /srv
    user: app:media
    group_add: [media, 7]
    tty: true
    stdin_open: true
    read_only: true
    init: true
    stop_grace_period: 1m30s
    stop_signal: SIGTERM
    cap_add: [CAP_SYS_ADMIN]
    cap_drop: [all]
    security_opt: [no-new-privileges, "no-new-privileges:true", no-new-privileges=true]
    extra_hosts: ["Legacy:10.0.0.1", "six:::1"]
    dns_opt: ["ndots:2", rotate]
    dns_search: [example.com]
    shm_size: 1g
    tmpfs: ["/run:size=1m"]
    container_name: 2nd_name
    hostname: odd.example.com
    networks: {default: {aliases: [Alias_1]}}
    scale: 0
    cpus: 0.01
    mem_limit: 32m
    mem_reservation: 16m
  a-service-with-a-name-that-is-longer-than-any-name-in-kubernetes-can-be:
    image: shop
    depends_on: {1_Odd.Name: {condition: service_started, required: false}}
    deploy:
      restart_policy: {condition: none}
      resources: {limits: {cpus: "2", memory: 1g}, reservations: {cpus: "4", memory: 2g}}
  media: {image: shop, cpus: -1, expose: [1-65535], x-ports: ["media.example.com:65535"]}
"""
IMAGES = {
    "shell": Image("shop", "shop", "key", "amd64", users={"app": [1000, 1000]}, groups={"media": 44}),
    "scratch": Image(
        *("shop", "shop", "key", "arm64"),
        users={"app": [1000, 1000]},
        groups={"media": 44},
        has_shell=False,
        seeds={"/cache": "", "/old": "", "/anonymous": "", "/var/lib/postgresql": "YQ=="},
    ),
}
WEB = "services: {web: {image: shop, %s}}\n"


@pytest.fixture
def read(tmp_path, monkeypatch):
    """Return a function that writes files to the current directory, and reads them as a project."""
    (tmp_path / "real").mkdir()
    directory = tmp_path / "shop"
    directory.symlink_to("real")
    monkeypatch.setenv("PATH", str(ensure_compose().parent), prepend=os.pathsep)
    monkeypatch.chdir(directory)
    monkeypatch.setenv("PWD", str(directory))

    def read_files(texts, **options):
        for name, text in texts.items():
            Path(name).parent.mkdir(exist_ok=True)
            Path(name).write_bytes(text.encode())
        with open_compose(ComposeOptions(**options)) as compose:
            return compose.read_project(print)

    return read_files


@pytest.fixture(scope="module")
def api(tmp_path_factory):
    flag = "--disable-admission-plugins=ServiceAccount"
    with run_empty_control_plane("v1.37.2", tmp_path_factory.mktemp("apiserver"), flag) as api:
        yield api


def assert_admitted(api, document):
    group = "api" if document["apiVersion"] == "v1" else "apis"
    resource = f"{document['kind'].lower()}s".replace("sss", "sses").replace("cys", "cies")
    path = f"/{group}/{document['apiVersion']}/namespaces/default/{resource}?dryRun=All&fieldValidation=Strict"
    response = api.request("POST", path, body=json.dumps(document), headers={"Content-Type": "application/json"})
    assert response.status == 201, response.json()["message"]


@pytest.mark.parametrize("image", IMAGES.values(), ids=IMAGES)
@pytest.mark.parametrize("text", [SHOP, PROCESSES], ids=["shop", "processes"])
def test_api_server_admits_the_objects_and_their_pods(api, read, text, image):
    project = read({"compose.yaml": text, "db/compose.yaml": DATABASE, ".env": "KEY=a\n", "conf/app.conf": "a"})
    target = Target(memory_quota_bytes=2**32, storage_quota_bytes=2**33)
    for stage in translate_project(project, dict.fromkeys(project.services, image), target).stages:
        for document in stage:
            assert_admitted(api, document)
            if template := get_pod_template(document):
                metadata = {**template["metadata"], "name": get_name(document)}
                assert_admitted(api, {**template, "apiVersion": "v1", "kind": "Pod", "metadata": metadata})


def is_key_used(value, keys, wanted):
    if isinstance(value, list):
        return any(is_key_used(item, keys, wanted) for item in value)
    if not keys:
        return wanted in ("", value)
    items = value.items() if isinstance(value, dict) else ()
    return any(is_key_used(item, keys[1:], wanted) for key, item in items if keys[0] in (key, "*"))


def test_projects_use_every_supported_key():
    documents = [yaml.load(text, yaml.BaseLoader) for text in (SHOP, DATABASE, PROCESSES)]
    for prefix, rules in (("", PROJECT_RULES), ("services.*.", SERVICE_RULES)):
        for path in (path for rule in rules if rule.support is Support.SUPPORTED for path in rule.paths.split()):
            key, _, value = f"{prefix}{path}".partition("=")
            assert is_key_used(documents, key.split("."), value), path


def test_values_arrive_as_in_a_container(read):
    spec = r'env_file: app.env, environment: {A: "$$a $$$$ ${V}", B: "1\n\"2\""}, x-fairlead: {password: "$$${V}"}'
    project = read({"compose.yaml": WEB % spec, ".env": "V='$1$$'\n", "app.env": "\ufeffC='$c $$'\r\n"})
    assert project.services["web"]["environment"] == {"A": "$a $$ $1$$", "B": '1\n"2"', "C": "$c $$"}
    assert project.services["web"]["x-fairlead"] == {"password": "$$1$$"}


def test_secret_from_a_variable_keeps_all_its_lines(read):
    key = "[section]\nname=value\nCOMPOSE_FILE=/other/compose.yaml\nYQ==\n$$\n"
    secrets = "secrets: {a: {environment: KEY}, b: {environment: EMPTY}, c: {environment: UNSET}}"
    project = read({"compose.yaml": WEB % "secrets: [a, b, c]" + secrets, ".env": f"KEY='{key}'\nEMPTY=\n"})
    assert project.variables == {"KEY": key, "EMPTY": ""}
    assert project.directory == os.environ["PWD"]


@pytest.mark.parametrize("options", [{"files": ["sub/app.yaml"]}, {"files": ["sub/app.yaml"], "env_files": [".env"]}])
def test_project_in_another_directory_has_the_paths_and_variables_of_compose(read, options):
    spec = 'volumes: ["./data:/data"], secrets: [a, b], environment: {A: "${A-}", B: "${B-}"}'
    text = WEB % spec + "secrets: {a: {environment: A}, b: {environment: B}}"
    files = {"sub/app.yaml": text, ".env": "COMPOSE_FILE=sub/app.yaml\nA=top\n", "sub/.env": "A=sub\nB=sub\n"}
    project = read(files, **options)
    assert list(project.paths) == [f"{project.directory}/data"]
    assert {"B": "", **project.variables} == project.services["web"]["environment"]


def test_extensions_keep_their_types_through_extends_and_overrides(read):
    files = {
        "base.yaml": WEB % 'x-fairlead: {password: 0123, user: "123"}, deploy: {x-fairlead: {a: "="}}',
        "compose.yaml": WEB % "extends: {file: base.yaml, service: web}",
        "compose.override.yaml": WEB % "x-fairlead: {schedule: null}",
    }
    spec = read(files, files=["compose.yaml", "compose.override.yaml"]).services["web"]
    assert spec["x-fairlead"] == {"password": 83, "user": "123", "schedule": None}
    assert spec["deploy"]["x-fairlead"] == {"a": "="}


def test_lone_dockerfile_is_the_service_web(read):
    project = read({"Dockerfile": "FROM scratch\n"})
    assert (project.name, project.services["web"]["build"]["context"]) == ("shop", project.directory)
