"""Parsing the file of acknowledged regressions."""

import json

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from stressor.access.config.yaml_loader import parse_yaml
from stressor.base.errors import ConfigError
from stressor.track.regression.ack_matching import Ack
from stressor.track.regression.acks import ACK_KEYS, parse_acks
from stressor.track.tables.model import normalize_text

GOOD = """
- metric: density/pod_ready_p99_s
  run: r28
  reason: the new kubelet, issue 12
  expires: 2027-01-31
"""


def test_ack_expires_at_start_of_its_day() -> None:
    (ack,) = parse_acks(parse_yaml("acks.yaml", GOOD))
    reason = "the new kubelet, issue 12"
    assert ack == Ack("density/pod_ready_p99_s", "r28", reason, 1801353600.0)
    assert parse_acks(parse_yaml("acks.yaml", "[]")) == ()


@pytest.mark.parametrize("expires", ["31.01.2027", "1/31/2027", "2027/01/31", "31 Jan 2027"])
def test_expiry_may_have_any_unambiguous_spelling(expires: str) -> None:
    (ack,) = parse_acks(parse_yaml("acks.yaml", GOOD.replace("2027-01-31", expires)))
    assert ack.until_s == 1801353600.0


@pytest.mark.parametrize(
    ("old", "new", "message"),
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
def test_errors_are_reported_with_their_line(old: str, new: str, message: str) -> None:
    with pytest.raises(ConfigError) as error:
        parse_acks(parse_yaml("acks.yaml", GOOD.replace(old, new)))
    assert any(item.startswith(message) for item in error.value.problems), error.value.problems


@given(st.dictionaries(st.sampled_from([*ACK_KEYS, "x"]), st.text() | st.dates().map(str)))
@example({"metric": "m", "run": "r1", "reason": "new kernel \U0001f427", "expires": "2027-01-01"})
@settings(max_examples=50)
def test_any_entry_parses_or_raises_config_error(entry: dict[str, str]) -> None:
    try:
        (ack,) = parse_acks(parse_yaml("acks.yaml", json.dumps([entry])))
    except ConfigError:
        return
    assert ack.reason == normalize_text(entry["reason"]).strip()
