"""A small team's Compose project: a slow Flask site without a health check, PostgreSQL, a migration and a worker."""

from pathlib import Path

from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.lab.host import docker
from fairlead_testing.lab import postgres_image

DATABASE_IMAGE = "fairlead-test/postgres:17"
PYTHON_IMAGE = "fairlead-test/flask:3"
START_SECONDS = 8
_PYTHON_DOCKERFILE = """\
FROM nginx
RUN apt-get update && apt-get install -y --no-install-recommends gunicorn python3-flask python3-psycopg2 \
 && rm -rf /var/lib/apt/lists/*
STOPSIGNAL SIGTERM
"""
# Like Docker Hub's image, this one has a port and a volume that only the database's user can write.
_DATABASE_DOCKERFILE = f"""\
FROM {postgres_image.IMAGE}
USER root
RUN install -d -o postgres -g postgres -m 700 /var/lib/postgresql/data
USER postgres
ENV PGDATA=/var/lib/postgresql/data
VOLUME /var/lib/postgresql/data
EXPOSE 5432
STOPSIGNAL SIGINT
CMD test -e $PGDATA/PG_VERSION || {{ echo "$POSTGRES_PASSWORD" >/tmp/password && initdb --pwfile=/tmp/password \
 && echo 'host all all all scram-sha-256' >>$PGDATA/pg_hba.conf; }}; exec postgres -h '*' -k /tmp
"""
_FILES = {
    "compose.yaml": f"""\
x-app: &app
  build: .
  env_file: app.env
services:
  db:
    image: {DATABASE_IMAGE}
    environment:
      POSTGRES_PASSWORD: ${{DB_PASSWORD}}
    volumes: ["db:/var/lib/postgresql/data"]
  migrate:
    <<: *app
    command: python3 migrate.py
    depends_on: [db]
  web:
    <<: *app
    ports: ["8000:8000"]
    depends_on:
      migrate: {{condition: service_completed_successfully}}
  worker:
    <<: *app
    command: python3 -u worker.py
    init: true
volumes:
  db:
""",
    ".env": "DB_PASSWORD=correct-horse\n",
    ".dockerignore": "*.env\ncompose*.yaml\n",
    "app.env": 'DATABASE_URL="postgresql://postgres:correct-horse@db/postgres"\n',
    "Dockerfile": f"""\
FROM {PYTHON_IMAGE}
WORKDIR /app
COPY . .
EXPOSE 8000
CMD ["gunicorn", "--bind", "0.0.0.0:8000", "--threads", "4", "--access-logfile", "-", "web:app"]
""",
    "database.py": """\
import contextlib, os, psycopg2

def query(statement, *values):
    with contextlib.closing(psycopg2.connect(os.environ["DATABASE_URL"])) as connection, connection:
        cursor = connection.cursor()
        cursor.execute(statement, values)
        return [row[0] for row in cursor] if cursor.description else []
""",
    "migrate.py": """\
from database import query
from settings import VERSION

query("create table if not exists orders (name text); create table if not exists migrations (version int)")
query("insert into migrations values (%s)", VERSION)
""",
    "web.py": f"""\
import time
from flask import Flask
from database import query
import settings

time.sleep({START_SECONDS})
if settings.IS_BROKEN:
    raise RuntimeError("PAYMENT_KEY is not set")
app = Flask(__name__)
app.get("/", endpoint="front")(lambda: f"Shop {{settings.VERSION}}")
app.get("/orders", endpoint="orders")(lambda: query("select name from orders"))
app.get("/migrations", endpoint="migrations")(lambda: query("select version from migrations"))
app.get("/order/<name>", endpoint="order")(lambda name: query("insert into orders values (%s)", name))
""",
    "worker.py": """\
import time
from database import query
from settings import VERSION

print("Worker", VERSION, "found", len(query("select name from orders")), "orders")
time.sleep(1e6)
""",
}


def build_base_images() -> None:
    """Build the stand-ins for public images in this machine's Docker."""
    ImageBuilder().load(["nginx"])
    docker.run("load", "--input", str(postgres_image.ensure_image_archive()), timeout=900)
    for name, dockerfile in ((DATABASE_IMAGE, _DATABASE_DOCKERFILE), (PYTHON_IMAGE, _PYTHON_DOCKERFILE)):
        docker.run("build", "--force-rm", "--network=host", "--tag", name, "-", stdin=dockerfile, timeout=900)


def write_project(directory: Path, version: int, is_broken: bool = False) -> None:
    """Write one version of the project. A broken one opens its port, and fails only after its slow start."""
    directory.mkdir(parents=True, exist_ok=True)
    for name, text in (_FILES | {"settings.py": f"VERSION = {version}\nIS_BROKEN = {is_broken}\n"}).items():
        (directory / name).write_text(text)
