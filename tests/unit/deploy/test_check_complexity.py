"""`make check` refuses complex functions, and keeps the list of exceptions exact."""

import check_complexity
import pytest
from check_complexity import list_problems, measure_source, measure_tree


@pytest.mark.parametrize(
    ("body", "complexity"),
    [
        ("return a", 1),
        ("assert a", 1),
        ("return a and b or c", 3),
        ("return [x for x in a if x]", 3),
        ("def inner():\n        return a if b else c", 2),
    ],
)
def test_operators_comprehensions_and_nested_functions_count(body, complexity):
    assert dict(measure_source(f"def decide(a, b, c):\n    {body}\n")) == {"decide": complexity}


def test_only_functions_above_the_limit_are_listed(tmp_path):
    (tmp_path / "cli").mkdir()
    condition = " and ".join("a" * check_complexity.MAX_COMPLEXITY)
    source = f"class Plan:\n  def fits(a): return {condition}\n  async def exceeds(a): return {condition} and a\n"
    (tmp_path / "cli" / "plan.py").write_text(source)
    assert measure_tree(tmp_path) == {"cli/plan.py::Plan.exceeds": check_complexity.MAX_COMPLEXITY + 1}


@pytest.mark.parametrize(
    ("measured", "exceptions", "is_refused"),
    [
        pytest.param({"f": 20}, {"f": 20}, False, id="unchanged"),
        pytest.param({"f": 16}, {}, True, id="new"),
        pytest.param({"f": 21}, {"f": 20}, True, id="grown"),
        pytest.param({"f": 19}, {"f": 20}, True, id="could-grow-again"),
        pytest.param({}, {"f": 20}, True, id="no-longer-needed"),
    ],
)
def test_exception_must_match_its_function(measured, exceptions, is_refused):
    assert bool(list(list_problems(measured, exceptions))) == is_refused
