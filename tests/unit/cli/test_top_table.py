"""The table of `fairlead fleet top`."""

import pytest
from textual.app import App

from fairlead_cli.top.table import TextTable


@pytest.mark.parametrize(
    "change",
    [lambda table: table.add_text_row(["unreachable"]), lambda table: table.set_text("first", 0, "unreachable")],
    ids=["new row", "changed cell"],
)
async def test_wider_cell_is_complete_if_painted_before_the_table_is_idle(change):
    app, table = App(), TextTable()
    table.styles.height = "1fr"  # as on the screens: a resize would clear the cached cells
    async with app.run_test() as pilot:
        await app.mount(table)
        table.add_column("STATE")
        table.add_text_row(["free"], key="first")
        await pilot.pause()

        change(table)
        table.render_line(table.row_count)
        await pilot.pause()

        assert "unreachable" in table.render_line(table.row_count).text
