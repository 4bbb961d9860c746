"""Charts in `manifests`, rendered by the real `helm` from directories and from local servers."""

import hashlib
import json
import os
import shutil
import ssl
import subprocess
import threading
from base64 import b64encode
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
import yaml

from fairlead import read_source
from fairlead_testing.controller.cli_runner import SPEC
from fairlead_testing.programs import ensure_helm
from fairlead_wire.errors import Invalid

pytestmark = pytest.mark.external

METADATA = {"apiVersion": "v2", "name": "app", "version": "1.2.3"}
CRD = """\
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: mice.GROUP}
spec: {group: GROUP, scope: Namespaced, names: {kind: Mouse, plural: mice}, versions: [{name: v1, served: true}]}
"""


@pytest.fixture(scope="module")
def helm_program():
    return ensure_helm()


@pytest.fixture(autouse=True)
def isolate_helm(helm_program, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(helm_program.parent), prepend=os.pathsep)
    for name in ("HELM_CACHE_HOME", "HELM_CONFIG_HOME", "HELM_DATA_HOME", "DOCKER_CONFIG"):
        monkeypatch.setenv(name, str(tmp_path / name))


def format_object(data="{}", name="a", hook=""):
    annotations = json.dumps({"helm.sh/hook": hook} if hook else {})
    return f"apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: {name}\n  annotations: {annotations}\ndata: {data}\n"


def write_chart(directory="app", group="", **templates):
    files = {"Chart.yaml": json.dumps(METADATA)} | {f"templates/{name}.yaml": text for name, text in templates.items()}
    for name, text in (files | ({"crds/a.yaml": CRD.replace("GROUP", group)} if group else {})).items():
        Path(directory, name).parent.mkdir(parents=True, exist_ok=True)
        Path(directory, name).write_text(text)


def write_spec(*entries):
    Path("cluster.yaml").write_text(f"{SPEC}  manifests:\n" + "".join(f"  - {entry}\n" for entry in entries))


def render_data(*entries):
    write_spec(*entries)
    return [*yaml.safe_load_all(read_source("cluster.yaml").files["helm:default/a"])][-1]["data"]


def test_a_chart_is_planned_pruned_and_rolled_back(fairlead, cluster):
    hooks = {hook: format_object(name="skip{{ randNumeric 9 }}", hook=hook) for hook in ("test", "pre-delete")}
    write_chart(group="zoo.io", a=format_object(name="{{ .Values.name }}"), **hooks)
    apply, plan = ((verb, "-f", "cluster.yaml") for verb in ("apply", "plan"))
    entry = "{name: a, chart: app, namespace: shop, valuesFiles: [old]}"
    for name in ("old", "new"):
        Path(name).write_text(f"name: {name}")
    write_spec(entry)
    first = fairlead(*plan).out
    assert all(name in first for name in ("namespace/shop", "configmap/shop/old", "mice.zoo.io"))
    assert "shop/skip" not in first
    assert (fairlead(*apply).code, fairlead(*plan).code) == (0, 0)
    write_spec(entry.replace("old", "new"))
    assert "configmap/shop/old" in fairlead(*plan).out
    assert fairlead(*apply).code == 0
    assert fairlead("rollout", "undo", "lab", "--yes").code == 0
    Path("cluster.yaml").write_text(shown := fairlead("cluster", "show", "lab", "--spec").out)
    assert (entry in shown, fairlead(*plan).code) == (True, 0)


def test_later_values_files_override_earlier_files():
    write_chart("--app", a=format_object("{{ toJson .Values }}"))
    Path("a, b.yaml").write_text("{a: 1, b: 1, c: 1}")
    Path("-").write_text("{b: 2, c: 2}")
    assert render_data("{name: a, chart: --app, valuesFiles: ['a, b.yaml', '-']}") == {"a": 1, "b": 2, "c": 2}


def test_capabilities_come_from_the_spec():
    write_chart("earlier", "earlier.io")
    data = "{{ append .Capabilities.APIVersions .Capabilities.KubeVersion.Version | sortAlpha | toJson }}"
    write_chart("app", "own.io", a=format_object(data))
    Path("crd.yaml").write_text(CRD.replace("GROUP", "file.io"))
    found = render_data("{name: b, chart: earlier}", "{name: a, chart: app, apiVersions: [more.io/v1]}", "crd.yaml")
    expected = {"earlier.io/v1", "own.io/v1/Mouse", "file.io/v1", "more.io/v1", "policy/v1/PodDisruptionBudget"}
    assert {*expected, yaml.safe_load(SPEC)["spec"]["kubernetes"]} <= set(found)


@pytest.mark.parametrize(
    ("template", "fields", "named"),
    [
        (format_object("hunter2{{ randAlpha 20 }}"), "chart: app", "app/templates/a.yaml"),
        ('{{ fail "set a host" }}', "chart: app", "set a host"),
        ("", "chart: app", "default/a"),
        ("# License", "chart: app", "default/a"),
        (format_object(hook="pre-delete"), "chart: app", "default/a"),
        (format_object(), "chart: app, valuesFiles: [/dev/stdin]", "/dev/stdin"),
        (format_object(), "chart: app, version: 2.0.0", "1.2.3"),
        (format_object(), "chart: app, valuesFiles: [absent.yaml]", "absent.yaml"),
        (format_object(), "chart: absent/app", "absent/app"),
    ],
    ids=["random", "failing", "empty", "comment", "hook", "stdin", "other version", "no values file", "no chart"],
)
def test_an_error_names_its_cause(template, fields, named):
    write_chart(a=template)
    with pytest.raises(Invalid) as caught:
        render_data(f"{{name: a, {fields}}}")
    text = f"{caught.value} {caught.value.problems}"
    assert (named in text, "hunter2" in text) == (True, False)


@pytest.fixture
def server(tmp_path, monkeypatch):
    """Serve one chart over HTTPS from a public repository, a private repository and an OCI registry."""
    write_chart(a=format_object("remote"))
    archive = Path(shutil.make_archive("app", "gztar", base_dir="app")).read_bytes()
    write_chart(a=format_object("local"))  # `helm template` would prefer this directory
    index = {"apiVersion": "v1", "entries": {"app": [METADATA | {"urls": ["app.tgz"]}]}}
    bodies = {"index.yaml": json.dumps(index).encode(), "app.tgz": archive}

    def add_blob(body, kind=""):
        bodies[digest := f"sha256:{hashlib.sha256(body).hexdigest()}"] = body
        return {"mediaType": f"application/vnd.cncf.helm.{kind}", "digest": digest, "size": len(body)}

    config = add_blob(json.dumps(METADATA).encode(), "config.v1+json")
    layers = [add_blob(archive, "chart.content.v1.tar+gzip")]
    bodies["1.2.3"] = json.dumps({"schemaVersion": 2, "config": config, "layers": layers}).encode()

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            body = bodies.get(self.path.rpartition("/")[2], b"")
            is_known = self.headers["Authorization"] == f"Basic {b64encode(b'me:pw').decode()}"
            self.send_response(401 if "private" in self.path and not is_known else 200 if body else 404)
            self.send_header("Content-Type", "application/vnd.oci.image.manifest.v1+json")
            self.send_header("Content-Length", str(len(body)))
            self.send_header("Docker-Content-Digest", add_blob(body)["digest"])
            self.end_headers()
            self.wfile.write(body if self.command == "GET" else b"")

        def do_HEAD(self):
            self.do_GET()

    options = "-x509 -newkey ed25519 -nodes -keyout key -out crt -subj /CN=a -addext subjectAltName=IP:127.0.0.1"
    subprocess.run(["openssl", "req", *options.split()], check=True)
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "crt"))
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain("crt", "key")
    with HTTPServer(("127.0.0.1", 0), Handler) as http:
        http.socket = tls.wrap_socket(http.socket, server_side=True)
        threading.Thread(target=http.serve_forever, args=(0.01,)).start()
        yield f"127.0.0.1:{http.server_port}"
        http.shutdown()


@pytest.mark.parametrize("source", ["app, repo: 'https://HOST'", "app, repo: 'oci://HOST/a/'", "'oci://HOST/a/app'"])
def test_the_exact_version_is_downloaded(server, source):
    entry = f"{{name: a, version: 1.2.3, chart: {source.replace('HOST', server)}}}"
    assert render_data(entry) == "remote"
    with pytest.raises(Invalid):
        render_data(entry.replace("1.2.3", "1.2.2"))


def test_a_private_repository_works_after_helm_repo_add(server):
    entry = f"{{name: a, version: 1.2.3, chart: app, repo: 'https://{server}/private/'}}"
    with pytest.raises(Invalid, match="helm repo add"):
        render_data(entry)
    add = ["helm", "repo", "add", "mine", f"https://{server}/private", "--username=me", "--password-stdin"]
    subprocess.run(add, input=b"pw", check=True)
    assert render_data(entry) == "remote"
