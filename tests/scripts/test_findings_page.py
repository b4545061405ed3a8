"""docs/reference/findings.md lists every code of the source, and explains no other."""

import pytest

from scripts.pages import findings
from scripts.pages.findings import Area, find_codes, render_findings


def test_page_lists_the_codes_of_the_source():
    page = render_findings(findings.load_areas(), findings.collect_codes())
    assert findings.PAGE.read_text() == page, "run `make docs`"


@pytest.mark.parametrize(
    ("source", "codes"),
    [
        ("Refused(text, code='host-locked')", {"host-locked"}),
        ("Finding(verdict, text, advice, 'cpu-leader-moved')", {"cpu-leader-moved"}),
        ("CODES = {Reason.OOM: 'out-of-memory'}", {"out-of-memory"}),
        ("check.fail(text, code=f'login-{reason}')", {"login-*"}),
        ("code = f'{setting}-unsafe' if is_risky else ''", {"*-unsafe"}),
        ("Check('free-disk'); NAME = 'run-folder'; PIN_CHECK = 'cluster-pin'; data.decode('utf-8')", set()),
    ],
)
def test_scan_finds_codes_but_not_the_names_of_checks(source, codes):
    assert find_codes(source) == codes


def test_explanation_of_a_removed_code_is_an_error():
    area = Area("Plans", ["plan/"], "", {"plan-gone": "It was removed"})
    with pytest.raises(ValueError, match="no code plan-gone"):
        render_findings([area], {"plan/service.py": {"plan-invalid"}})
