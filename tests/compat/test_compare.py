"""The comparison lets output grow, and nothing else."""

import pytest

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
