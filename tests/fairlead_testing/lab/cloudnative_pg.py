"""Builds the images of CloudNativePG, and returns the objects that install the operator and the manual's database."""

from __future__ import annotations

import platform
import re
import shutil
import tempfile
import textwrap
from pathlib import Path
from typing import Any

import yaml

from fairlead_cli.lab.host import docker
from fairlead_testing import programs
from fairlead_testing.doc_pages import ROOT
from fairlead_testing.lab import postgres_image
from fairlead_wire.images.platforms import normalize_platform

OPERATOR_IMAGE = f"fairlead-test/cloudnative-pg:{programs.CLOUDNATIVE_PG_VERSION}"
POSTGRES_IMAGE = "fairlead-test/postgresql:17"
"""The operator reads PostgreSQL's major version from the tag."""
GUIDE = ROOT / "docs/guides/postgresql.md"
_UPSTREAM_IMAGE = f"ghcr.io/cloudnative-pg/cloudnative-pg:{programs.CLOUDNATIVE_PG_VERSION}"
_OPERATOR_DOCKERFILE = "FROM scratch\nCOPY root /\nUSER 65532:65532\n"
# The operator runs PostgreSQL as user 26, whom initdb must find in /etc/passwd. The base image has no LLVM for the JIT.
_POSTGRES_DOCKERFILE = f"""\
FROM {postgres_image.IMAGE}
USER root
RUN /usr/sbin/usermod --uid 26 postgres && rm -rf /usr/lib/postgresql/17/lib/llvmjit*
USER 26
"""


def build_images() -> tuple[str, str]:
    """Build the images of the operator and of PostgreSQL in this machine's Docker, and return their names."""
    with tempfile.TemporaryDirectory(dir="/var/tmp") as directory:
        context = Path(directory)
        architecture = normalize_platform(platform.machine()).partition("/")[2]
        program = Path("operator", f"manager_{architecture}")
        (context / "root/operator").mkdir(parents=True)
        shutil.copy(programs.ensure_cloudnative_pg(), context / "root" / program)
        for path in (program.parent, program):
            (context / "root" / path).chmod(0o755)
        (context / "root/manager").symlink_to(program)
        (context / "Dockerfile").write_text(_OPERATOR_DOCKERFILE)
        docker.run("build", "--force-rm", "--tag", OPERATOR_IMAGE, directory, timeout=900)
    docker.run("load", "--input", str(postgres_image.ensure_image_archive()), timeout=900)
    docker.run("build", "--force-rm", "--tag", POSTGRES_IMAGE, "-", stdin=_POSTGRES_DOCKERFILE, timeout=900)
    return OPERATOR_IMAGE, POSTGRES_IMAGE


def read_operator_objects() -> list[dict[str, Any]]:
    """Return upstream's manifest with the test's image.

    The program is compiled without optimizations and shares its CPUs with three servers. It therefore gets no resource
    limits and more time for its probes.
    """
    manifest = programs.read_cloudnative_pg_manifest().replace(_UPSTREAM_IMAGE, OPERATOR_IMAGE)
    objects = list(yaml.safe_load_all(manifest))
    [deployment] = (item for item in objects if item["kind"] == "Deployment")
    [container] = deployment["spec"]["template"]["spec"]["containers"]
    assert container["image"] == OPERATOR_IMAGE
    container["imagePullPolicy"] = "IfNotPresent"
    del container["resources"]["limits"]
    container["startupProbe"]["failureThreshold"] = 60
    for probe in ("startupProbe", "livenessProbe", "readinessProbe"):
        container[probe]["timeoutSeconds"] = 10
    return objects


def read_database_object() -> dict[str, Any]:
    """Return the manual's database with the test's image."""
    [text] = re.findall(r"```yaml\n(.*?) *```", GUIDE.read_text(), re.DOTALL)
    database: dict[str, Any] = yaml.safe_load(textwrap.dedent(text))
    database["spec"]["imageName"] = POSTGRES_IMAGE
    return database
