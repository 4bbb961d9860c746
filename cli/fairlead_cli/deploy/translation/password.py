"""Protects a site with HTTP basic authentication, through nginx in the service's pods.

The ingress cannot do that for a tenant, because its middlewares are a part of the cluster spec.
"""

from __future__ import annotations

import base64
import hashlib
import re
from collections.abc import Mapping

from fairlead_cli.deploy.translation.findings import Findings
from fairlead_cli.deploy.translation.inputs import Document
from fairlead_cli.deploy.translation.objects import HELPER_RESOURCES, build_secret, compute_hash, get_name
from fairlead_cli.deploy.translation.services import Service

PROXY_IMAGE = "docker.io/library/nginx:latest"
DEFAULT_USER = "staging"
FIRST_PROXY_PORT = 61080
"""Above the range from which Linux chooses the local ports of outgoing connections."""
_NAME = "check-password"
_CONFIG = """\
pid /tmp/nginx.pid;
error_log stderr;
events {}
http {
  access_log off;
  auth_basic "Restricted";
  auth_basic_user_file /password/users;
  client_max_body_size 0;
  underscores_in_headers on;
  map $http_upgrade $connection_header { default upgrade; "" close; }
  proxy_http_version 1.1;
  proxy_buffering off;
  proxy_buffer_size 32k;
  proxy_buffers 4 32k;
  proxy_request_buffering off;
  proxy_read_timeout 1h;
  proxy_set_header Host $http_host;
  proxy_set_header Authorization "";
  proxy_set_header Upgrade $http_upgrade;
  proxy_set_header Connection $connection_header;
SERVERS}
"""


def needs_password(service: Service, is_published: bool, findings: Findings) -> bool:
    """Return whether a service gets the proxy. An empty password is refused, because a variable may be unset."""
    password = service.get_extension("password")
    if password == "":
        findings.refuse(service.format_key("x-fairlead.password"), "The password is empty. Set it, or remove the key.")
    if not re.fullmatch(r"[^:#\s]+", service.get_extension("user") or DEFAULT_USER):
        findings.refuse(service.format_key("x-fairlead.user"), "Use a name without spaces, `:` and `#`.")
    if password and not is_published:
        findings.add_note("no-effect", service.name, "`x-fairlead.password` has no effect without a hostname.")
    return bool(password) and is_published


def build_proxy(
    namespace: str, service: Service, port_names: Mapping[int, str], salt: str
) -> tuple[Document, Document, Document]:
    """Return the proxy's container, volume and Secret. The container gets the names of the published ports."""
    proxy_ports = {port: FIRST_PROXY_PORT + index for index, port in enumerate(port_names)}
    servers = "".join(
        f"  server {{ listen {proxy_port}; location / {{ proxy_pass http://$server_addr:{port}; }} }}\n"
        for port, proxy_port in proxy_ports.items()
    )
    password_salt = compute_hash(service.name, salt).encode()
    password = str(service.get_extension("password")).encode()
    digest = hashlib.sha1(password + password_salt).digest()  # noqa: S324 - nginx checks the hash for every request
    entry = (
        f"{service.get_extension('user') or DEFAULT_USER}:{{SSHA}}{base64.b64encode(digest + password_salt).decode()}"
    )
    contents = {"nginx.conf": _CONFIG.replace("SERVERS", servers).encode(), "users": f"{entry}\n".encode()}
    secret = build_secret(namespace, service.object_name, "password", contents, salt)
    container = {
        "name": _NAME,
        "image": PROXY_IMAGE,
        "imagePullPolicy": "IfNotPresent",
        "command": ["nginx", "-c", "/password/nginx.conf", "-g", "daemon off;"],
        "ports": [{"name": name, "containerPort": proxy_ports[port]} for port, name in port_names.items()],
        "readinessProbe": {"tcpSocket": {"port": FIRST_PROXY_PORT}, "periodSeconds": 2},
        "resources": HELPER_RESOURCES,
        "volumeMounts": [{"name": _NAME, "mountPath": "/password", "readOnly": True}],
    }
    return container, {"name": _NAME, "secret": {"secretName": get_name(secret)}}, secret
