"""The role of each service, and the start order that follows from the roles."""

import pytest

from fairlead_cli.deploy.translation.inputs import Project, Target
from fairlead_cli.deploy.translation.objects import SERVICE_LABEL, get_label, get_pod_template
from fairlead_cli.deploy.translation.services import ROLE_LABEL
from fairlead_cli.deploy.translation.translate import translate_project
from fairlead_testing.projects.user import SITE, depend_on, describe_image, mount
from fairlead_wire.errors import Invalid

DATABASE = {"image": "postgres", **mount("db")}
SHOP = {"image": "shop", **mount("uploads")}
BUILT = {"build": {"context": "."}}
ONCE = {"restart": "no"}
MIGRATION = {"image": "shop", **ONCE}


def translate(services):
    images = {name: describe_image(spec) for name, spec in services.items()}
    stages = translate_project(Project({"name": "shop", "services": services}, "/shop"), images, Target()).stages
    return [stage for stage in stages if get_pod_template(stage[0])]


def declare(role):
    return {"x-fairlead": {"role": role}}


@pytest.mark.parametrize(
    ("spec", "others", "role"),
    [
        (DATABASE, {}, "store"),
        (DATABASE, {"init": {"image": "postgres", **ONCE, **depend_on("it")}}, "store"),
        (DATABASE, {"dump": {"image": "postgres", "x-fairlead": {"schedule": "@daily"}}}, "store"),
        ({"image": "search", **mount("index")}, {}, "store"),
        ({"image": "redis"}, {}, "app"),
        ({"image": "nginx", **mount("uploads", read_only=True)}, {}, "app"),
        (SHOP | SITE, {}, "app"),
        (SHOP | BUILT, {}, "app"),
        (SHOP, {"migrate": MIGRATION}, "app"),
        (SHOP, {"web": SHOP | SITE}, "app"),
        (MIGRATION, {}, "job"),
        ({"image": "shop", "x-fairlead": {"schedule": "@daily"}}, {}, "cron"),
        (DATABASE | BUILT | declare("store"), {}, "store"),
        (DATABASE | declare("app"), {}, "app"),
        (MIGRATION | declare("app"), {}, "app"),
        ({"image": "shop", "expose": ["80"], **declare("job")}, {}, "job"),
    ],
)
def test_role_follows_from_what_the_file_declares(spec, others, role):
    workloads = (item for stage in translate({"it": spec, **others}) for item in stage)
    assert [get_label(item, ROLE_LABEL) for item in workloads if get_label(item, SERVICE_LABEL) == "it"] == [role]


@pytest.mark.parametrize(
    ("spec", "others"),
    [
        (DATABASE | BUILT, {}),
        (DATABASE | SITE, {}),
        (DATABASE, {"init": {"image": "postgres", **ONCE}}),
        (SHOP | BUILT, {"seed": {"image": "tools", **ONCE, **depend_on("it")}}),
        (SHOP | depend_on("db"), {"db": DATABASE}),
        (SHOP | declare("database"), {}),
        (SHOP | declare("cron"), {}),
        (
            SHOP | declare("app"),
            {"web": {"image": "web", **depend_on("it", condition="service_completed_successfully")}},
        ),
    ],
)
def test_role_that_is_uncertain_or_impossible_is_refused(spec, others):
    with pytest.raises(Invalid) as caught:
        translate({"it": spec, **others})
    assert [problem.where for problem in caught.value.problems] == ["services.it.x-fairlead.role"]


@pytest.mark.parametrize(
    ("services", "expected"),
    [
        ({"db": DATABASE, "migrate": MIGRATION, "web": SHOP | SITE}, ["db", "migrate", "web"]),
        ({"db": DATABASE, "web": SHOP | SITE}, ["db", "web"]),
        (
            {"api": SHOP, "migrate": MIGRATION, "proxy": {"image": "nginx", **SITE, **depend_on("api")}},
            ["migrate", "api", "proxy"],
        ),
        (
            {"web": SHOP | SITE, "api": {"image": "api", **depend_on("cache")}, "cache": {"image": "redis"}},
            ["cache", "api web"],
        ),
        (
            {"metrics": DATABASE | depend_on("web"), "migrate": MIGRATION, "web": SHOP | SITE},
            ["migrate", "web", "metrics"],
        ),
        (
            {"db": DATABASE | depend_on("logs"), "logs": {"image": "vector"}, "migrate": MIGRATION},
            ["migrate", "logs", "db"],
        ),
        (
            {"db": DATABASE | depend_on("logs"), "logs": {"image": "vector"}, "migrate": MIGRATION | depend_on("db")},
            ["logs", "db", "migrate"],
        ),
        (
            {"db": DATABASE, "api": {"image": "api"}, "metrics": DATABASE | mount("metrics") | depend_on("api")}
            | {"migrate": MIGRATION},
            ["db", "migrate", "api", "metrics"],
        ),
        (
            {
                "db": DATABASE,
                "api": {"image": "api", **depend_on("db")},
                "metrics": {"image": "postgres-exporter", **mount("metrics"), **depend_on("api")},
                "migrate": MIGRATION,
            },
            ["db", "migrate", "api", "metrics"],
        ),
        ({"db": DATABASE | depend_on("init"), "init": {"image": "tools", **ONCE}}, ["init", "db"]),
        ({"db": DATABASE, "chown": {"image": "tools", **ONCE, **mount("db")}}, ["chown db"]),
    ],
)
def test_stores_start_before_jobs_and_jobs_before_apps(services, expected):
    assert [" ".join(get_label(item, SERVICE_LABEL) for item in stage) for stage in translate(services)] == expected
