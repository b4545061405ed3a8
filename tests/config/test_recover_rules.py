"""Validation of the `recover` section of a phase file."""

from dataclasses import replace
from pathlib import Path

import pytest

from stressor.config.phases import load_suite
from stressor.config.planfile import _validate_inputs
from stressor.config.recover_rules import recover_s
from stressor.errors import ConfigError
from stressor.model import Host, Inventory, Role, Suite
from tests.footings import INVENTORY, PLAN_INPUTS

FILE = """\
suite: nightly
recover: {recover}
phases:
  - {{name: a, kind: cpu, placement: {{nodes: [n1]}}, hold: 10s, deadline: 60s,
     params: {{workers: 1}}}}
"""
STAGING = Inventory("staging", (Host("n1", (), frozenset({Role.WORKER})),), recover_unattended=True)


def suite(tmp_path: Path, recover: str, inventory: Inventory | None = STAGING) -> Suite:
    path = tmp_path / "phase.yaml"
    path.write_text(FILE.format(recover=recover))
    return load_suite(path, inventory=inventory)


def test_off_unless_a_time_is_given(tmp_path: Path) -> None:
    assert suite(tmp_path, "off").recover_s is None
    assert suite(tmp_path, "{auto: 10m}").recover_s == 600.0
    path = tmp_path / "phase.yaml"
    path.write_text(path.read_text().replace("recover: {auto: 10m}\n", ""))
    assert load_suite(path, inventory=STAGING).recover_s is None


@pytest.mark.parametrize(
    ("value", "words"),
    [
        ("auto", "must be `off`, or `{auto: 10m}`"),
        (True, "must be `off`"),
        (None, "must be `off`"),
        ({"auto": "10m", "yes": True}, "must be `off`"),
        ({"auto": 600}, "is not a duration"),
        ({"auto": "179s"}, "not between 180s and 3600s"),
        ({"auto": "61m"}, "not between"),
    ],
)
def test_without_its_time_it_is_a_mistake(value: object, words: str) -> None:
    with pytest.raises(ValueError, match=words):
        recover_s(value)


def test_a_mistake_has_its_line(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"phase\.yaml:2: `recover`: must be `off`"):
        suite(tmp_path, "auto")


def test_a_cluster_that_is_not_marked_refuses_it_before_anything_starts(tmp_path: Path) -> None:
    prod = replace(STAGING, cluster="prod", recover_unattended=False)
    with pytest.raises(ConfigError, match=r"yaml:2: `recover`: unattended recovery is not allowed for prod"):
        suite(tmp_path, "{auto: 10m}", prod)
    assert suite(tmp_path, "off", prod).recover_s is None


def test_no_plan_file_says_what_no_phase_file_may() -> None:
    assert not list(_validate_inputs(PLAN_INPUTS))
    alone = replace(PLAN_INPUTS, inventory=replace(INVENTORY, recover_unattended=False))
    assert [text for text in _validate_inputs(alone) if "unattended recovery is not allowed for c" in text]
    long = replace(PLAN_INPUTS, suite=replace(PLAN_INPUTS.suite, recover_s=7200.0))
    assert [text for text in _validate_inputs(long) if "not between 180s and 3600s" in text]
