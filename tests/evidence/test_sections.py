import pytest

from tests.evidence.sections import SECTIONS, page


@pytest.mark.parametrize("name", SECTIONS)
def test_a_page_says_what_was_measured(name: str) -> None:
    path, text = page(name)
    assert path.read_text() == text
