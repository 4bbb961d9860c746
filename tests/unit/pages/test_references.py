"""The generated references cover every spec field, command and Compose key."""

from reference_pages.cli import render_cli_reference
from reference_pages.compose_keys import render_compose_key_reference
from reference_pages.markdown import escape_text
from reference_pages.spec import render_spec_reference

from fairlead_cli.deploy.translation.keys import PROJECT_RULES, SERVICE_RULES
from fairlead_controller.spec.descriptions import DESCRIPTIONS
from fairlead_controller.spec.schema import build_json_schema


def test_spec_reference_describes_every_field():
    page = render_spec_reference(build_json_schema()).replace("\\|", "|")
    descriptions = [text for fields in DESCRIPTIONS.values() for text in fields.values()]
    assert [text for text in descriptions if escape_text(text) not in page] == []


def test_cli_reference_includes_nested_commands_and_all_programs():
    headings = {line.lstrip("# ") for line in render_cli_reference().splitlines() if line.startswith("##")}
    assert headings >= {"fairlead docker image ls", "fairlead node drain", "fairlead-controller init", "fairlead-agent"}


def test_compose_reference_lists_each_key_under_its_treatment():
    _, *parts = render_compose_key_reference().split("\n## ")
    for part, rules in zip(parts, (SERVICE_RULES, PROJECT_RULES), strict=True):
        tables = dict(section.split("\n", 1) for section in part.split("\n### ")[1:])
        keys = [(path, rule.support) for rule in rules for path in rule.paths.split()]
        assert [path for path, support in keys if f"`{path}`" not in tables[support]] == []
