"""The table that the screens of `fairlead fleet top` use."""

from __future__ import annotations

from collections.abc import Sequence

from rich.text import Text
from textual.widgets import DataTable

from fairlead_wire.display.formatting import get_state_color, strip_controls


def render_cell(text: str) -> Text:
    """Render text literally, never as markup, and color it if it is a state name."""
    return Text.assemble((strip_controls(text), get_state_color(text)))


class TextTable(DataTable[Text]):
    """A table of plain text whose columns are always wide enough for their cells.

    Textual measures new cells only when it is idle. If it paints them first, it caches them truncated to the previous
    column width until the table changes again. This class widens the column before it adds the cell.
    """

    def __init__(self) -> None:
        super().__init__(cursor_type="row")

    def add_text_row(self, texts: Sequence[str], key: str | None = None) -> None:
        """Append a row with one text per column."""
        self.add_row(*(self._fit_cell(index, text) for index, text in enumerate(texts)), key=key)

    def set_text(self, row_key: str, column_index: int, text: str) -> None:
        """Replace the text of one cell."""
        column = self.ordered_columns[column_index]
        previous_width = column.content_width
        cell = self._fit_cell(column_index, text)
        self.update_cell(row_key, column.key, cell, update_width=column.content_width > previous_width)

    def _fit_cell(self, column_index: int, text: str) -> Text:
        """Render a cell and widen its column to fit it."""
        cell = render_cell(text)
        column = self.ordered_columns[column_index]
        column.content_width = max(column.content_width, cell.cell_len)
        return cell
