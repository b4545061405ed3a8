"""The levels of a capacity search suit nodes of any size, and bad ranges get a clear error."""

from itertools import pairwise

import pytest

from stressor.base.common.run_options import RunOptions
from stressor.base.errors import ConfigError
from stressor.engine.controller.capacity.rule import list_rises
from stressor.engine.controller.schedule import validate_plan
from stressor.load.plan.service import apply_usable_resources, load_plan_source
from stressor.load.plan.suites import resolve_phase_file
from stressor.measure.registry import TRAITS_BY_KIND
from stressor.measure.workloads.base.scaling import UsableResources
from tests.load.plan.test_overview import INVENTORY

GIB = 2**30


@pytest.fixture
def plan_search(tmp_path, monkeypatch):
    """Plan one phase of the built-in suite, offline or on nodes of the given size."""
    (tmp_path / "inventory.yaml").write_text(INVENTORY)
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))

    def plan_search(phase, *settings, cores=None, memory_bytes=None):
        overrides = tuple(f"{phase}.{setting}" for setting in settings)
        options = RunOptions(str(tmp_path / "inventory.yaml"), phases=phase, overrides=overrides)
        source = load_plan_source(resolve_phase_file("capacity", tmp_path), options, {})
        if cores or memory_bytes:
            usable = dict.fromkeys(("cp1", "w1"), UsableResources(cores, cores, memory_bytes))
            source = apply_usable_resources(source, usable)
        assert validate_plan(source.plan, TRAITS_BY_KIND) == ()
        return source.plan.ramps[phase]

    return plan_search


def get_start_and_ceiling(ramp):
    return ramp.levels[ramp.rules.first_level].value, ramp.levels[-1].value


@pytest.mark.parametrize("cores", [1.9, 2, 3.92, 16, 63.5, 128])
def test_cpu_rises_from_two_fifths_to_all_cores_by_at_most_the_growth(plan_search, cores):
    ramp = plan_search("cpu", cores=cores)
    assert get_start_and_ceiling(ramp) == (pytest.approx(0.39 * cores, rel=0.03), cores)
    rises = [ramp.levels[level].value for level in list_rises(ramp)]
    assert max(high / low for low, high in pairwise(rises)) <= 1.28
    assert len(rises) <= 9
    assert ramp.levels[0].value <= cores / 16


@pytest.mark.parametrize("gib", [4, 30, 512])
def test_memory_starts_at_its_ceiling_and_can_fall_by_fifths(plan_search, gib):
    ramp = plan_search("memory", memory_bytes=gib * GIB)
    amounts = [0.75 * gib * GIB * 0.8**number for number in range(7, -1, -1)]
    assert [level.value for level in ramp.levels] == pytest.approx(amounts, rel=0.01)
    assert (ramp.stride, ramp.rules.first_level, ramp.fills_memory) == (1, 7, True)


@pytest.mark.parametrize(
    ("settings", "start", "ceiling"),
    [
        (("ramp.to=4",), 2, 4),
        (("ramp.to=20%",), 1.6, 3.2),
        (("ramp.to=64",), 6.23, 16),
        (("ramp.from=2", "ramp.to=50%"), 2, 8),
        (("ramp.from=50%", "ramp.to=12"), 8, 12),
        (("ramp.from=50%", "ramp.to=4"), 4, 4),
    ],
)
def test_a_written_range_never_exceeds_its_ceiling_or_the_node(plan_search, settings, start, ceiling):
    ramp = plan_search("cpu", *settings, cores=16)
    assert get_start_and_ceiling(ramp) == pytest.approx((start, ceiling), rel=0.02)
    assert max(level.value for level in ramp.levels) <= ceiling + 1e-9


@pytest.mark.parametrize(
    ("phase", "settings", "unit", "start", "ceiling"),
    [
        ("cpu", (), "%", 39, 100),
        ("memory", (), "%", 75, 75),
        ("cpu", ("ramp.to=4",), "cores", 2, 4),
        ("cpu", ("ramp.from=1", "ramp.to=4"), "cores", 1, 4),
    ],
)
def test_offline_levels_are_percentages_unless_the_ceiling_is_an_amount(
    plan_search, phase, settings, unit, start, ceiling
):
    ramp = plan_search(phase, *settings)
    assert (ramp.unit, *get_start_and_ceiling(ramp)) == (unit, start, ceiling)


@pytest.mark.parametrize(
    ("phase", "settings", "message"),
    [
        ("cpu", ("ramp.growth=50%",), "`growth` must be 10% to 25%"),
        ("cpu", ("ramp.growth=fast",), "`growth` must be 10% to 25%"),
        ("cpu", ("ramp.growth=[1]",), "`growth` must be 10% to 25%"),
        ("cpu", ("ramp.step=10%",), "`step` was removed"),
        ("cpu", ("ramp.to=150%",), "`to` must be 1% to 100%"),
        ("cpu", ("ramp.to=0",), "`to` must be"),
        ("cpu", ("ramp.to=many",), "`to` "),
        ("cpu", ("ramp.from=80%", "ramp.to=50%"), "`from` must not be above `to`"),
        ("cpu", ("extend.hold=240s",), "`extend` was removed"),
        ("memory", ("ramp.from=10%",), "in one trial"),
        ("pod-starts", ("ramp.from=1",), "`from` cannot be used"),
        ("disk", ("ramp.to=IOPS",), "`to` "),
        ("disk", ("ramp.to=50%",), "`to` "),
        ("network", ("steps=null", "ramp.growth=25%"), "has no capacity search"),
    ],
)
def test_a_bad_range_is_an_error_that_names_its_key(plan_search, phase, settings, message):
    with pytest.raises(ConfigError, match=message):
        plan_search(phase, *settings)
