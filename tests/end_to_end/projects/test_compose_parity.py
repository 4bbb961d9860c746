"""Each container of a project sees the same under `fairlead deploy` as under `docker compose up`."""

import shlex

import pytest

pytestmark = pytest.mark.timeout(900)
# The arguments are the NAME:PORT addresses and the paths that matter to a project.
REPORT = r"""
tr '\0' '|' </proc/1/cmdline | grep -v '^nginx: master'; echo
grep -E '^[UG]id' /proc/1/status; id -G | tr ' ' '\n' | sort; pwd
env -0 | sort -z | grep -zvE '^(HOSTNAME|KUBERNETES_\w+)=' | tr '\0' '\n'
for item; do case $item in
  /volumes/*) find "$item" -printf '%p %y %U:%G %m %l\n' -type f -exec cat {} \; | sort ;;
  /*) find "$item" -printf '%p %y\n' -type f -exec cat {} \; -executable -printf '%p runs\n' | sort ;;
  *) timeout 10 bash -c 'exec 3<>/dev/tcp/${0/:/\/} && printf "GET / HTTP/1.0\r\n\r\n" >&3 && tail -1 <&3' "$item"
     echo " from $item" ;;
esac; done
"""


def build_server(page, port):
    return f'events {{}} http {{ server {{ listen {port}; return 200 "{page}"; }} }}'


PROJECTS = {
    "variables": (
        "",
        {
            "compose.yaml": r"""
services:
  app:
    image: nginx
    init: false
    command: [sh, -c, 'trap exit QUIT; sleep 9999 & wait # $$HOME $$(FROM_FILE) $$$$', "${WORD} two", ""]
    env_file: [one.env, {path: absent.env, required: false}]
    environment: {EMPTY: "", UNSET: null, REFERENCE: "$$(FROM_FILE)", "Nested:Key[0]": é, NUMBER: 0123, WORD: null}
  hidden:
    image: nginx
    profiles: [debug]
""",
            ".env": "WORD='one $ dollar'\n",
            "one.env": 'FROM_FILE="quoted # text"\r\nLINES="a\\nb"\r\nWORD=overridden\r\n',
        },
    ),
    "users": (
        "",
        {
            "Dockerfile": 'FROM nginx\nRUN useradd -u 1234 -m -G www-data app\nUSER app\nENTRYPOINT ["nice"]\n'
            'CMD ["sleep", "9999"]\nSTOPSIGNAL SIGKILL\n',
            "compose.yaml": """
services:
  inherited: {build: .}
  named: {build: ., user: www-data, group_add: [mail, 4321], working_dir: /tmp}
  numeric: {build: ., user: "1234:8", command: sleep 8888}
  unknown: {build: ., user: "777", entrypoint: [], command: sleep 7777}
  replaced: {build: ., user: root, entrypoint: sleep 6666}
""",
        },
    ),
    "files": (
        "/etc/app /bin/tool /run/secrets/token /run/secrets/key /inline /scratch /srv/site",
        {
            "compose.yaml": """
services:
  app:
    image: nginx
    user: www-data
    command: sleep 9999
    stop_grace_period: 1s
    volumes: ["./settings:/etc/app:ro", "./tool:/bin/tool:ro", "./site:/srv/site"]
    secrets: [token, {source: from-variable, target: key}]
    configs: [inline]
    tmpfs: /scratch
secrets:
  token: {file: token.txt}
  from-variable: {environment: KEY}
configs:
  inline: {content: "costs 5 $$\\n"}
x-fairlead:
  directories: {./site: files}
""",
            ".env": 'KEY="first\\nsecond\\n"\n',
            "settings/app.ini": "a=1\n",
            "settings/conf.d/.hidden file": "b=2\n",
            "site/index.html": "Hello\n",
            "tool": "#!/bin/sh\n",
            "token.txt": "secret\n",
        },
    ),
    "volumes": (
        "/volumes/data /volumes/declared /volumes/no-shell",
        {
            "Dockerfile": """\
FROM nginx AS full
RUN install -d -o 999 -g 998 -m 750 /volumes/data /volumes/data/.cache /volumes/declared /private \\
 && echo seed >/volumes/data/file && chown 33 /volumes/data/file && ln -s file /volumes/data/link \\
 && echo key >/private/key && chown 65532 /private /private/key
FROM full AS no-shell
RUN rm /bin/sh
FROM full
VOLUME /volumes/declared
""",
            "compose.yaml": """
services:
  first:
    build: {context: ., target: no-shell}
    command: sleep 9999
    stop_grace_period: 1s
    volumes: ["small:/private"]
    healthcheck: {test: [CMD, "true"], interval: 1s}
  prepare:
    build: .
    command: sh -c 'echo prepared >/volumes/data/prepared'
    volumes: ["data:/volumes/data"]
  app:
    build: .
    volumes: ["data:/volumes/data", "small:/volumes/no-shell:ro"]
    depends_on:
      first: {condition: service_healthy}
      prepare: {condition: service_completed_successfully}
volumes: {data: null, small: null}
""",
        },
    ),
    "names": (
        "Main_DB:5432 shop_database:5432 legacy:5432 linked:5432 portless:7777 fixed:80 app:80",
        {
            "compose.yaml": """
services:
  Main_DB:
    image: nginx
    container_name: shop_database
    networks: {default: {aliases: [legacy]}}
    environment: {LISTEN_PORT: 5432}
    healthcheck: {test: "bash -c '</dev/tcp/legacy/5432'", interval: 1s}
    volumes: ["./db.conf:/etc/nginx/nginx.conf:ro"]
  portless:
    image: nginx
    command: nginx -g 'daemon off;'
    volumes: ["./portless.conf:/etc/nginx/nginx.conf:ro"]
  app:
    image: nginx
    links: ["Main_DB:linked"]
    extra_hosts: ["fixed:127.0.0.1"]
    depends_on: [portless]
    volumes: ["./app.conf:/etc/nginx/nginx.conf:ro"]
""",
            "db.conf": build_server("database", 5432),
            "portless.conf": build_server("portless", 7777),
            "app.conf": build_server("app", 80),
        },
    ),
}


@pytest.mark.parametrize("name", PROJECTS)
def test_containers_match_those_of_docker_compose(deploy_lab, name):
    items, files = PROJECTS[name]
    user = deploy_lab.admin(f"parity-{name}")
    user.write(files)
    report = f"bash -c {shlex.quote(REPORT)} bash {items}"
    try:
        user.run("docker compose up --detach --build")
        user.run("fairlead deploy")
        running = sorted(user.run("docker compose ps --services").split())
        [project] = [item for item in user.json("fairlead app ls") if item["name"] == user.project]
        assert len(project["services"]) == len(running)
        for service in ["app"] if items else running:
            expected = user.run(f"docker compose exec {service} {report}")
            assert "\nPATH=" in expected
            assert "\n from " not in expected
            assert user.run(f"fairlead app exec {service} {report}") == expected
    finally:
        user.run("docker compose down --volumes --rmi local --timeout 0")
    user.run(f"fairlead app rm {user.project} --volumes --yes")
