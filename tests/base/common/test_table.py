"""Text tables fit their width."""

import pytest

from stressor.base.common.table import render_table

HEADER = ("name", "what", "note")


def test_a_small_table_is_as_narrow_as_its_cells() -> None:
    rows = [("a", "one two", "x"), ("bcdefg", "three", "y")]
    assert list(render_table(HEADER, rows)) == ["name    what     note", "a       one two  x", "bcdefg  three    y"]


def test_empty_column_is_omitted() -> None:
    assert list(render_table(HEADER, [("a", "", "x"), ("b", " ", "")])) == ["name  note", "a     x", "b"]


@pytest.mark.parametrize("width", [30, 50, 80])
def test_long_cells_are_wrapped_and_nothing_is_lost(width: int) -> None:
    rows = [("control-plane", "word " * 20, "other " * 9), ("b", "x" * 70, "\x1b[2J")]
    lines = list(render_table(HEADER, rows, width))
    assert max(map(len, lines)) <= width
    text = "".join(lines).replace(" ", "")
    assert text.count("word") == 20
    assert sum(line.count("x") for line in lines) >= 70
    assert all(line.isprintable() for line in lines)


def test_column_that_adds_the_fewest_lines_is_narrowed() -> None:
    rows = [("alpha beta", "some words that take two lines here"), ("x", "y")]
    assert list(render_table(("name", "what"), rows, 26)) == [
        "name   what",
        "alpha  some words that",
        "beta   take two lines here",
        "x      y",
    ]


@pytest.mark.parametrize("cell", ["[bold red]x[/]", "[/closes-nothing]", ":fire: 12 https://example.org", "a\\[b]"])
def test_cells_are_not_read_as_markup(cell: str) -> None:
    assert render_table((cell,), [(cell,)]) == [cell, cell]


def test_environment_changes_neither_layout_nor_colour(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in {"FORCE_COLOR": "1", "TERM": "dumb", "COLUMNS": "5", "LINES": "1"}.items():
        monkeypatch.setenv(name, value)
    assert render_table(("a", "b"), [("東京", "x" * 100)], 200) == ["a     b", f"東京  {'x' * 100}"]


def test_table_without_rows_has_no_lines() -> None:
    assert render_table(HEADER, []) == []
