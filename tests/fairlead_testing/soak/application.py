"""The application of the soak test: a site from a Helm chart, and a StatefulSet that stores records in its volume.

Both run one image, which the user builds from a Dockerfile. The site has what the upgrade guide requests: two replicas
and a PodDisruptionBudget.
"""

from __future__ import annotations

import io
import json
import tarfile
from pathlib import Path

import yaml

from fairlead_cli.lab.host import docker
from fairlead_testing.lab.workloads import build_ingress, build_object, build_pvc, build_service

SITE, STORE = "shop", "store"
SITE_HOST, STORE_HOST = "shop.example.test", "store.example.test"
STORE_POD = f"{STORE}-0"
CLAIM = f"default/data-{STORE_POD}"
REPLICAS = {SITE: 2, STORE: 1}
STORE_START_SECONDS = 15
"""The store starts as slowly as a database."""
READ_RECORDS = "find /data/records -type f -exec cat {} +"
_DOCKERFILE = """\
FROM nginx
COPY nginx.conf start.sh /srv/
RUN mkdir -p /data /srv/site && echo {page} >/srv/site/index.html
CMD ["sh", "/srv/start.sh"]
"""
_START_SCRIPT = """\
awk '$1 == "nameserver" {print "resolver", $2, "valid=1s ipv6=off;"}' /etc/resolv.conf >/tmp/resolver.conf
exec nginx -c /srv/nginx.conf
"""
_NGINX_CONFIG = f"""\
daemon off;
user root;
events {{}}
http {{
  access_log off;
  add_header X-Pod $hostname;
  client_body_temp_path /data/incoming;
  include /tmp/resolver.conf;
  server {{
    listen 80;
    root /srv/site;
    location /service {{
      set $service {SITE}.default.svc.cluster.local;
      proxy_pass http://$service/index.html;
    }}
    location /records/ {{
      root /data;
      dav_methods PUT;
      create_full_put_path on;
    }}
  }}
}}
"""


def format_image(version: int) -> str:
    return f"fairlead-test/{SITE}:{version}"


def format_page(version: int) -> str:
    return f"{SITE} {version}"


def build_image(directory: Path, version: int) -> None:
    """Build a version of the image in this machine's Docker."""
    directory.mkdir(exist_ok=True)
    (directory / "Dockerfile").write_text(_DOCKERFILE.replace("{page}", format_page(version)))
    (directory / "nginx.conf").write_text(_NGINX_CONFIG)
    (directory / "start.sh").write_text(_START_SCRIPT)
    docker.run("build", "--tag", format_image(version), str(directory))


def build_budget(min_available: int) -> dict:
    selector = {"matchLabels": {"app": SITE}}
    return build_object("PodDisruptionBudget", SITE, "policy/v1", minAvailable=min_available, selector=selector)


def write_chart(path: Path, version: int) -> None:
    """Write the site's chart as an archive, which needs no Helm on the workstation."""
    objects = (
        _build_workload("Deployment", SITE, version, lifecycle={"preStop": {"sleep": {"seconds": 5}}}),
        build_service(SITE),
        build_ingress(SITE, {SITE_HOST: SITE}),
    )
    files = {
        "Chart.yaml": yaml.safe_dump({"apiVersion": "v2", "name": SITE, "version": f"{version}.0.0"}),
        **{f"templates/{item['kind']}.yaml": json.dumps(item) for item in objects},
    }
    with tarfile.open(path, "w:gz") as archive:
        for name, text in files.items():
            member = tarfile.TarInfo(f"{SITE}/{name}")
            member.size = len(text)
            archive.addfile(member, io.BytesIO(text.encode()))


def build_store_objects() -> list[dict]:
    """Build the StatefulSet, its Service and its Ingress."""
    mounts = [{"name": "data", "mountPath": "/data"}]
    stateful_set = _build_workload("StatefulSet", STORE, 1, STORE_START_SECONDS, volumeMounts=mounts)
    stateful_set["spec"] |= {"serviceName": STORE, "volumeClaimTemplates": [build_pvc("data")]}
    return [stateful_set, build_service(STORE), build_ingress(STORE, {STORE_HOST: STORE})]


def build_new_routes() -> tuple[list[dict], list[str]]:
    """Build two more routes to the site, and return their objects and hostnames. One route goes through kube-proxy."""
    objects, hosts = [], []
    for name, uses_cluster_ip in (("pods", "false"), ("cluster-ip", "true")):
        host = f"{SITE}.{name}.example.test"
        service = build_object("Service", name, selector={"app": SITE}, ports=[{"port": 80}])
        service["metadata"]["annotations"] = {"traefik.ingress.kubernetes.io/service.nativelb": uses_cluster_ip}
        objects += [service, build_ingress(name, {host: name})]
        hosts.append(host)
    return objects, hosts


def _build_workload(kind: str, name: str, version: int, start_seconds: int = 0, **settings: object) -> dict:
    probe = {"httpGet": {"port": 80}, "initialDelaySeconds": start_seconds, "periodSeconds": 2, "timeoutSeconds": 10}
    container = {"name": name, "image": format_image(version), "readinessProbe": probe, **settings}
    template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container]}}
    selector = {"matchLabels": {"app": name}}
    return build_object(kind, name, "apps/v1", replicas=REPLICAS[name], selector=selector, template=template)
