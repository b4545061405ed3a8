"""Building the phase file of a rerun."""

from dataclasses import replace
from pathlib import Path

import pytest

from stressor.base.errors import ConfigError
from stressor.load.plan.phase_file import load_suite
from stressor.track.nightly.rerun import build_rerun_phase_file
from tests.support.paths import ROOT, STAGED_CHAIN

PHASES = ROOT / "phases"


@pytest.mark.parametrize("name", ["smoke", "regression", "staging-full", "demo"])
def test_each_shipped_phase_can_be_extracted_unchanged(tmp_path: Path, name: str) -> None:
    """Includes phases that the suite imports from another file."""
    path = PHASES / f"{name}.yaml"
    suite = load_suite(path, inventory=None)
    for phase in (phase for phase in suite.phases if not phase.optional_sources):
        rerun_path = tmp_path / f"{phase.name}.yaml"
        rerun_path.write_text(build_rerun_phase_file(path, (phase.name,)))
        extracted = load_suite(rerun_path, inventory=None)
        assert extracted.phases == (replace(phase, needs=(), depends_on=()),)
        assert extracted.name == f"{name}-again"
        assert (extracted.baseline_s, extracted.guard) == (suite.baseline_s, suite.guard)


def test_stages_are_not_rerun_without_the_searches_that_size_them() -> None:
    with pytest.raises(ConfigError, match="the stages of soak cannot run without"):
        build_rerun_phase_file(Path(STAGED_CHAIN), ("soak",))


def test_ambiguous_yaml_scalars_survive_extraction(tmp_path: Path) -> None:
    path = tmp_path / "a.yaml"
    steps = "steps: [{workers: 1, load: '1e3'}]"
    path.write_text(
        "suite: a\nguard: {limits: {psi_io_full: off}}\nphases:\n"
        f"  - {{name: b, params: {{x: 0.00001, y: 'off', z: '10'}}, {steps}}}\n"
        "  - {from: c.yaml, needs: [b], params: &p {x: 1}}\n"
    )
    (tmp_path / "c.yaml").write_text("suite: c\nphases: [{name: c1}, {name: c2}]\n")
    assert build_rerun_phase_file(path, ("b", "c1", "c2")) == (
        "suite: a-again\nguard:\n  limits:\n    psi_io_full: false\nphases:\n"
        "- name: b\n  params:\n    x: 1.0e-05\n    y: 'off'\n    z: '10'\n"
        "  steps:\n  - workers: 1\n    load: 1e3\n"
        "- name: c1\n  params:\n    x: 1\n- name: c2\n  params:\n    x: 1\n"
    )


def test_missing_phase_raises_config_error(tmp_path: Path) -> None:
    path = tmp_path / "a.yaml"
    for text in ("suite: a\nphases: [{name: b}]\n", "[]\n", "suite: a\nphases: 3\n"):
        path.write_text(text)
        with pytest.raises(ConfigError, match=r"a\.yaml: no longer has the phase c"):
            build_rerun_phase_file(path, ("c",))
