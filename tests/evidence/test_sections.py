import pytest

from tests.evidence.sections import PICTURES, SECTIONS, page, picture


@pytest.mark.parametrize("name", SECTIONS)
def test_a_page_says_what_was_measured(name: str) -> None:
    path, text = page(name)
    assert path.read_text() == text


@pytest.mark.parametrize("name", PICTURES)
def test_a_curve_shows_what_was_measured(name: str) -> None:
    path, text = picture(name)
    assert path.read_text() == text
