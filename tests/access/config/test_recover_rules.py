"""Validation of the `recover` section of a phase file."""

from dataclasses import replace
from pathlib import Path

import pytest

from stressor.access.config.schema import parse_recover_budget
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Host, Inventory, Role
from stressor.base.model.plans import Suite
from stressor.load.plan.phase_file import load_suite
from stressor.load.plan.plan_file import _validate_inputs
from tests.support.plan_inputs import INVENTORY, PLAN_INPUTS

FILE = """\
suite: nightly
recover: {recover}
phases:
  - {{name: a, kind: cpu, placement: {{nodes: [n1]}}, hold: 10s, deadline: 60s,
     params: {{workers: 1}}}}
"""
STAGING = Inventory("staging", (Host("n1", (), frozenset({Role.WORKER})),), recover_unattended=True)


def load_with_recover(tmp_path: Path, recover: str, inventory: Inventory | None = STAGING) -> Suite:
    path = tmp_path / "phase.yaml"
    path.write_text(FILE.format(recover=recover))
    return load_suite(path, inventory=inventory)


def test_recover_is_off_unless_a_time_limit_is_given(tmp_path: Path) -> None:
    assert load_with_recover(tmp_path, "off").recover_s is None
    assert load_with_recover(tmp_path, "{auto: 10m}").recover_s == 600.0
    path = tmp_path / "phase.yaml"
    path.write_text(path.read_text().replace("recover: {auto: 10m}\n", ""))
    assert load_suite(path, inventory=STAGING).recover_s is None


@pytest.mark.parametrize(
    ("value", "message"),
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
def test_invalid_recover_value_is_rejected(value: object, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        parse_recover_budget(value)


def test_error_names_the_line(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"phase\.yaml:2: `recover`: must be `off`"):
        load_with_recover(tmp_path, "auto")


def test_auto_recovery_is_rejected_unless_the_inventory_allows_it(tmp_path: Path) -> None:
    prod = replace(STAGING, cluster="prod", recover_unattended=False)
    with pytest.raises(ConfigError, match=r"yaml:2: `recover`: unattended recovery is not allowed for prod"):
        load_with_recover(tmp_path, "{auto: 10m}", prod)
    assert load_with_recover(tmp_path, "off", prod).recover_s is None


def test_plan_file_is_validated_like_a_phase_file() -> None:
    assert not list(_validate_inputs(PLAN_INPUTS))
    not_allowed = replace(PLAN_INPUTS, inventory=replace(INVENTORY, recover_unattended=False))
    assert [text for text in _validate_inputs(not_allowed) if "unattended recovery is not allowed for c" in text]
    long = replace(PLAN_INPUTS, suite=replace(PLAN_INPUTS.suite, recover_s=7200.0))
    assert [text for text in _validate_inputs(long) if "not between 180s and 3600s" in text]
