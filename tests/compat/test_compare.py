"""The comparison lets output grow, and lose only what the changelog names."""

import pytest

from tests.compat import compare
from tests.compat.changelog import list_announced_names
from tests.compat.compare import find_breaks

RELEASED = {"verdict": "pass", "text": "all is well", "took_s": 1.0, "hosts": [{"n": 1}, {"n": 2}]}


@pytest.mark.parametrize(
    "change",
    [
        {"new_key": 1},
        {"text": "no problems found"},
        {"took_s": 2.0},
        {"hosts": [{"n": 0}, {"n": 1, "new_key": 1}, {"n": 2}]},
    ],
)
def test_additions_and_rewording_pass(change):
    assert list(find_breaks(RELEASED, RELEASED | change)) == []


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"verdict": "fail"}, ".verdict is 'fail', was 'pass'"),
        ({"text": None}, ".text is None, was 'all is well'"),
        ({"hosts": [{"n": 1}]}, '.hosts[1] is missing: {"n": 2}'),
        ({"hosts": [{"n": 1}, {"count": 2}]}, ".hosts[1].n is missing"),
        ({"hosts": [{"n": True}, {"n": 2}]}, ".hosts[0].n is True, was 1"),
    ],
)
def test_changed_values_fail(change, message):
    assert list(find_breaks(RELEASED, RELEASED | change)) == [message]


@pytest.mark.parametrize("key", RELEASED)
def test_removed_keys_fail(key):
    current = {name: value for name, value in RELEASED.items() if name != key}
    assert list(find_breaks(RELEASED, current)) == [f".{key} is missing"]


def test_only_backquoted_words_of_the_newest_section_are_announced():
    changelog = "`promise`\n## 0.5.0\n- `run --old-option` and `a.b[]` are gone, like `c`.\n## 0.4.0\n- `older`\n"
    assert list_announced_names(changelog) == {"run", "--old-option", "a", "b", "c"}


def test_announced_key_may_be_gone_but_not_changed():
    announced = {"n", "verdict"}
    assert list(find_breaks(RELEASED, RELEASED | {"hosts": [{}, {}]}, announced=announced)) == []
    assert list(find_breaks(RELEASED, RELEASED | {"verdict": "fail"}, announced=announced)) != []


def test_announcement_does_not_excuse_a_lost_stored_value(tmp_path, monkeypatch):
    monkeypatch.setattr(compare, "read_announced_names", lambda: frozenset({"figures"}))
    (tmp_path / "expected").mkdir()
    for name in ("compare", "report-r1"):
        (tmp_path / "expected" / f"{name}.json").write_text('{"figures": [1]}')

    compare.assert_compatible("compare", {}, tmp_path)
    with pytest.raises(AssertionError, match="figures is missing"):
        compare.assert_compatible("report-r1", {}, tmp_path)
