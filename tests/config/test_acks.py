"""Parsing the file of acknowledged regressions."""

import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stressor.config.acks import KEYS, parse_acks
from stressor.config.yamlfile import parse_yaml
from stressor.core.tonight import Ack
from stressor.errors import ConfigError
from stressor.tables.model import normalize_text

GOOD = """
- metric: density/pod_ready_p99_s
  run: r28
  reason: the new kubelet, issue 12
  expires: 2027-01-31
"""


def test_an_acceptance_holds_until_its_day_begins() -> None:
    (found,) = parse_acks(parse_yaml("acks.yaml", GOOD))
    reason = "the new kubelet, issue 12"
    assert found == Ack("density/pod_ready_p99_s", "r28", reason, 1801353600.0)
    assert parse_acks(parse_yaml("acks.yaml", "[]")) == ()


@pytest.mark.parametrize("expires", ["31.01.2027", "1/31/2027", "2027/01/31", "31 Jan 2027"])
def test_expiry_may_have_any_unambiguous_spelling(expires: str) -> None:
    (ack,) = parse_acks(parse_yaml("acks.yaml", GOOD.replace("2027-01-31", expires)))
    assert ack.until_s == 1801353600.0


@pytest.mark.parametrize(
    ("old", "new", "said"),
    [
        ("  run: r28\n", "", "acks.yaml:2: `run` is missing"),
        ("r28", "28", "acks.yaml:3: `run` must be text: put it in quotes"),
        ("2027-01-31", "soon", "acks.yaml:5: `expires` must be a date like 2027-01-31"),
        ("2027-01-31", "03/04/2027", "acks.yaml:5: `expires` must be a date like 2027-01-31: `03"),
        ("r28", "", "acks.yaml:3: `run` is empty"),
        ("reason", "reson", "acks.yaml:4: unknown key `reson` (did you mean `reason`?)"),
        ("- metric", "metric", "acks.yaml:3: not valid YAML"),
        (GOOD, "known: 7", "acks.yaml:1: expected a list of entries with metric, run, reason"),
        (GOOD, "[7]", "acks.yaml:1: an entry must be a mapping with metric, run, reason, expires"),
    ],
)
def test_mistakes_are_told_with_their_line(old: str, new: str, said: str) -> None:
    with pytest.raises(ConfigError) as error:
        parse_acks(parse_yaml("acks.yaml", GOOD.replace(old, new)))
    assert any(one.startswith(said) for one in error.value.problems), error.value.problems


@given(st.dictionaries(st.sampled_from([*KEYS, "x"]), st.text() | st.dates().map(str)))
@settings(max_examples=50)
def test_any_entry_is_read_or_told(entry: dict[str, str]) -> None:
    try:
        (found,) = parse_acks(parse_yaml("acks.yaml", json.dumps([entry])))
    except ConfigError:
        return
    assert found.reason == normalize_text(entry["reason"]).strip()
