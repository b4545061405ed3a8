"""Text tables fit their width."""

import pytest

from stressor.report.table import table

HEAD = ("name", "what", "note")


def test_a_small_table_is_as_narrow_as_its_cells() -> None:
    rows = [("a", "one two", "x"), ("bcdefg", "three", "y")]
    assert list(table(HEAD, rows)) == [
        "name    what     note",
        "a       one two  x",
        "bcdefg  three    y",
    ]


def test_a_column_that_says_nothing_is_left_out() -> None:
    assert list(table(HEAD, [("a", "", "x"), ("b", " ", "")])) == ["name  note", "a     x", "b"]


@pytest.mark.parametrize("width", [30, 50, 80])
def test_long_cells_are_wrapped_and_nothing_is_lost(width: int) -> None:
    rows = [("control-plane", "word " * 20, "other " * 9), ("b", "x" * 70, "\x1b[2J")]
    lines = list(table(HEAD, rows, width))
    assert max(map(len, lines)) <= width
    shown = "".join(lines).replace(" ", "")
    assert shown.count("word") == 20
    assert sum(line.count("x") for line in lines) >= 70
    assert all(line.isprintable() for line in lines)


def test_the_column_gives_way_that_makes_the_table_the_least_longer() -> None:
    rows = [("alpha beta", "some words that take two lines here"), ("x", "y")]
    assert list(table(("name", "what"), rows, 26)) == [
        "name   what",
        "alpha  some words that",
        "beta   take two lines here",
        "x      y",
    ]
