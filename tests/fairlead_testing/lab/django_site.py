"""A Django site with PostgreSQL and uploads, whose image a CI job has built. It starts in about ten seconds."""

from fairlead_cli.lab.host import docker
from fairlead_testing.lab import compose_shop

_BASE_IMAGE = "fairlead-test/django:4"
_BASE_DOCKERFILE = f"""\
FROM {compose_shop.PYTHON_IMAGE}
RUN apt-get update && apt-get install -y --no-install-recommends python3-django && rm -rf /var/lib/apt/lists/*
"""
IMAGE = "fairlead-test/django-site"
_COMPOSE = f"""\
x-app: &app
  image: {IMAGE}:${{TAG}}
  environment:
    SECRET_KEY: ${{SECRET_KEY:-development}}
    DB_HOST: STORE
    DB_PASSWORD: ${{DB_PASSWORD}}
services:
  STORE:
    image: {compose_shop.DATABASE_IMAGE}
    environment:
      POSTGRES_PASSWORD: ${{DB_PASSWORD}}
    volumes: ["db:/var/lib/postgresql/data"]
  migrate:
    <<: *app
    command: python3 -m django migrate --run-syncdb
    restart: "no"
  web:
    <<: *app
    volumes: ["media:/media"]
volumes: {{db: null, media: null}}
"""
_FILES = {
    ".dockerignore": ".env\n.git\ncompose*.yaml\n",
    ".gitignore": ".env\n",
    "Dockerfile": f"""\
FROM {_BASE_IMAGE}
WORKDIR /app
COPY . .
ENV DJANGO_SETTINGS_MODULE=settings
CMD ["gunicorn", "--bind", "0.0.0.0:8000", "--threads", "8", "wsgi"]
""",
    "wsgi.py": f"""\
import time
from django.core.wsgi import get_wsgi_application

time.sleep({compose_shop.START_SECONDS})
application = get_wsgi_application()
""",
    "settings.py": """\
from os import environ

SECRET_KEY = environ["SECRET_KEY"]
ALLOWED_HOSTS = ["shop.site.test"]
SECURE_SSL_REDIRECT = True
SECURE_PROXY_SSL_HEADER = ("HTTP_X_FORWARDED_PROTO", "https")
MIDDLEWARE = ["django.middleware.security.SecurityMiddleware", "django.middleware.common.CommonMiddleware"]
INSTALLED_APPS = ["shop"]
LOGGING = {"version": 1, "handlers": {"log": {"class": "logging.StreamHandler"}}, "root": {"handlers": ["log"]}}
ROOT_URLCONF = "shop.views"
MEDIA_ROOT = "/media"
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
TEMPLATES = [{"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True}]
DATABASES = {"default": {
    "ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "USER": "postgres",
    "HOST": environ["DB_HOST"], "PASSWORD": environ["DB_PASSWORD"],
}}
LOGGING = {"version": 1, "handlers": {"log": {"class": "logging.StreamHandler"}}, "root": {"handlers": ["log"]}}
""",
    "shop/__init__.py": "",
    "shop/models.py": """\
from django.db import models

class Upload(models.Model):
    file = models.FileField()
""",
    "shop/views.py": """\
from django.core.files.base import ContentFile
from django.http import HttpResponse, JsonResponse
from django.shortcuts import render
from django.urls import path
from shop.models import Upload

def upload(request):
    Upload.objects.create(file=ContentFile(request.body, "upload"))
    return HttpResponse(b"stored " + request.body)

def list_uploads(request):
    return JsonResponse([open(item.file.path).read() for item in Upload.objects.all()], safe=False)

urlpatterns = [
    path("", lambda request: render(request, "home.html")),
    path("upload", upload),
    path("uploads", list_uploads),
]
""",
}


def build_base_images():
    compose_shop.build_base_images()
    docker.run("build", "--force-rm", "--network=host", "--tag", _BASE_IMAGE, "-", stdin=_BASE_DOCKERFILE, timeout=900)


def build_version(user, tag, template, store="db"):
    """Write and build one version of the site."""
    user.write({**_FILES, "compose.yaml": _COMPOSE.replace("STORE", store), "shop/templates/home.html": template})
    user.write({".env": f"TAG={tag}\nSECRET_KEY=kept-out-of-git\nDB_PASSWORD=correct-horse\n"})
    user.run(f"docker build --force-rm --tag {IMAGE}:{tag} .")
