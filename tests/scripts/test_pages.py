"""The generated pages match the recorded results. No test depends on the age of a result."""

import datetime
import re

import pytest

from scripts.pages.generate import render_result_pages
from scripts.pages.results import FOLDER, load_result


def test_pages_match_recorded_results():
    outdated = [path.name for path, text in render_result_pages() if path.read_text() != text]
    assert outdated == [], "run `make docs`"


@pytest.mark.parametrize("name", sorted(path.stem for path in FOLDER.glob("*.json")))
def test_result_has_commit_date_and_machine(name):
    result = load_result(name)
    assert re.fullmatch(r"[0-9a-f]{7,}(-dirty)?", result["revision"])
    assert datetime.date.fromisoformat(result["date"])
    assert result["machine"]
    assert result["figures"]
