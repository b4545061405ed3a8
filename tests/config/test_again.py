"""Building the phase file of a rerun."""

from dataclasses import replace
from pathlib import Path

import pytest

from stressor.config.again import only
from stressor.config.phases import load_suite
from stressor.errors import ConfigError

PHASES = Path(__file__).resolve().parents[2] / "phases"


@pytest.mark.parametrize("name", ["smoke", "nightly", "staging-full", "demo"])
def test_each_phase_of_a_suite_can_be_run_alone_as_it_was(tmp_path: Path, name: str) -> None:
    """Includes phases that the suite imports from another file."""
    path = PHASES / f"{name}.yaml"
    whole = load_suite(path, inventory=None)
    for phase in whole.phases:
        alone = tmp_path / f"{phase.name}.yaml"
        alone.write_text(only(path, (phase.name,)))
        found = load_suite(alone, inventory=None)
        assert found.phases == (replace(phase, needs=(), depends_on=()),)
        assert found.name == f"{name}-again"
        assert (found.baseline_s, found.guard) == (whole.baseline_s, whole.guard)


def test_what_yaml_reads_otherwise_stays_what_it_is(tmp_path: Path) -> None:
    path = tmp_path / "a.yaml"
    steps = "steps: [{workers: 1, load: '1e3'}]"
    path.write_text(
        "suite: a\nguard: {limits: {psi_io_full: off}}\nphases:\n"
        f"  - {{name: b, params: {{x: 0.00001, y: 'off', z: '10'}}, {steps}}}\n"
        "  - {from: c.yaml, needs: [b], params: &p {x: 1}}\n"
    )
    (tmp_path / "c.yaml").write_text("suite: c\nphases: [{name: c1}, {name: c2}]\n")
    assert only(path, ("b", "c1", "c2")) == (
        "suite: a-again\nguard:\n  limits:\n    psi_io_full: false\nphases:\n"
        "- name: b\n  params:\n    x: 1.0e-05\n    y: 'off'\n    z: '10'\n"
        "  steps:\n  - workers: 1\n    load: 1e3\n"
        "- name: c1\n  params:\n    x: 1\n- name: c2\n  params:\n    x: 1\n"
    )


def test_a_file_that_has_lost_the_phase_is_said_to_have(tmp_path: Path) -> None:
    path = tmp_path / "a.yaml"
    for text in ("suite: a\nphases: [{name: b}]\n", "[]\n", "suite: a\nphases: 3\n"):
        path.write_text(text)
        with pytest.raises(ConfigError, match=r"a\.yaml: no longer has the phase c"):
            only(path, ("c",))
