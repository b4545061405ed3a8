"""--for, --set and a phase's objective."""

import shlex
from dataclasses import replace

import pytest
import yaml

from stressor.base.common.run_options import RunOptions, build_resume_command, parse_arguments
from stressor.base.common.units import format_duration_literal, parse_duration
from stressor.base.errors import ConfigError
from stressor.base.model.plans import Objective
from stressor.engine.controller.dependencies import SustainedLoad
from stressor.load.plan.plan_file import read_plan, write_plan
from stressor.load.plan.preview import build_plan_file, preview_plan
from stressor.load.plan.render import render_plan_summary, render_plan_text
from stressor.load.plan.service import build_plan_options, load_plan_source
from stressor.load.plan.suites import resolve_phase_file
from stressor.load.preflight.cli import preflight
from stressor.load.run.cli import run
from stressor.load.run.follow_up import list_follow_up_plans
from stressor.measure.registry import list_unmet_requirements
from stressor.measure.soak.inherited_levels import apply_sustained_levels
from stressor.measure.soak.parts import plan_parts, validate_parts
from stressor.track.nightly import rerun
from tests.support.paths import STAGED_CHAIN

OPTIONS = RunOptions("inventories/example.yaml", "load:1")
LOAD, CHURN = "soak.params.load=50%", "soak.params.churn_per_s=0.2"
ARGS = ("--for", "8h", "--set", LOAD)


def load(suite, *overrides, **options):
    return load_plan_source(resolve_phase_file(str(suite)), replace(OPTIONS, overrides=overrides, **options), {})


def read_error(suite, *overrides, **options):
    with pytest.raises(ConfigError) as raised:
        load(suite, *overrides, **options)
    (problem,) = raised.value.problems
    return problem


@pytest.mark.parametrize(
    ("suite", "option"),
    [
        ("cpu", "cpu-ramp.steps=[{workers: 1}]"),
        ("cpu", "cpu-ramp.params.cpu=500m"),
        ("memory", "memory.params={bytes: 1GiB}"),
        ("api", "api-ramp.params.requests_per_s=20"),
    ],
)
def test_fixed_level_replaces_the_ramp(suite, option):
    plan = load(suite, option).plan
    assert (len(plan.steps), plan.ramps) == (1, {})
    assert load(suite, option, f"{option.partition('.')[0]}.ramp=null").plan.steps == plan.steps


def test_ramp_stays_with_other_parameters_and_is_not_dropped_if_an_option_sets_it():
    assert load("cpu", "cpu-ramp.params.smooth=false").plan.ramps
    assert "cannot be used with `ramp`" in read_error("cpu", "cpu-ramp.ramp.to=50%", "cpu-ramp.steps=[{workers: 1}]")


def test_for_sets_the_hold_and_keeps_the_margin_and_the_load():
    short, long = load("soak").plan, load("soak", soak_for="8h").plan
    assert long.steps == (replace(short.steps[0], hold_s=28800, deadline_s=28860),)
    assert long.deadline_s - short.deadline_s == 28500
    assert (short.soak_for_s, short.objectives, long.soak_for_s) == (None, {}, 28800)


@pytest.mark.parametrize(("suite", "longest"), [("soak", "23h59m"), ("soak-full", "23h58m30s")])
def test_too_long_a_soak_names_the_longest_that_works(suite, longest):
    for soak_for in ("24h", "10d", f"{longest}1s"):
        assert read_error(suite, soak_for=soak_for).endswith(f"use {longest} or less")
    source = load(suite, soak_for=longest)
    assert source.plan.steps[0].load_deadline_s == 86400
    assert not list_unmet_requirements(source.plan, source.inventory)


def test_warm_up_that_takes_traffic_past_a_day_is_refused():
    source = load("soak-full", soak_for="23h58m")
    step = replace(source.plan.steps[0], warm_up_s=600, deadline_s=87050)
    plan = replace(source.plan, steps=(replace(step, parts=plan_parts(step, source.inventory)),))
    (error,) = validate_parts(plan, source.inventory)
    assert error.endswith("use --for 23h50m or less")


def test_generous_deadline_stops_at_the_limit(tmp_path):
    (tmp_path / "s.yaml").write_text("suite: s\nphases: [{from: soak, deadline: 24h}]")
    assert load(tmp_path / "s.yaml", soak_for="8h").plan.steps[0].deadline_s == 86400


def test_for_is_divided_among_steps():
    plan = load("soak", "soak.steps=[{load: 10%}, {load: 20%}]", "soak.steps.1.load=30%", soak_for="2h").plan
    assert [(step.hold_s, step.params["load"]) for step in plan.steps] == [(3600, "10%"), (3600, "30%")]


def test_hold_alone_moves_the_deadline_of_an_extended_ramp():
    before, after = load("cpu").plan.steps[0], load("cpu", "cpu-ramp.hold=10m").plan.steps[0]
    assert (after.hold_s, after.deadline_s - 600) == (600, before.deadline_s - before.hold_s)


def test_set_changes_one_of_the_phases_that_share_an_include(tmp_path):
    (tmp_path / "s.yaml").write_text("suite: s\nphases: [{from: disk, objective: {within: 2s}}]")
    objectives = load(tmp_path / "s.yaml", "pods.objective.within=3s").plan.objectives
    assert (objectives["fsync"], objectives["pods"]) == (Objective(2), Objective(3))


def test_commands_in_the_comments_of_the_soak_suites_work():
    assert load("soak", "soak.params.cpu=50%").suite.phases[0].params == {"cpu": "50%", "bytes": "128MiB"}
    (step,) = load("soak-full", "soak.kind=soak", "soak.params.rate_iops=null", "soak.params.host_path=null").plan.steps
    assert (step.kind, len(step.parts)) == ("soak", 3)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("hold=1h", "write it as PHASE.KEY=VALUE"),
        ("soak.hold", "write it as PHASE.KEY=VALUE"),
        ("soak.hold=", "the value is empty"),
        ("soak.hold=10", "is not a duration"),
        ("soak.hold=[", "not valid YAML"),
        ("soak.hold=!vault x", "is not supported"),
        ("soak.hold.x=1", "is a single value"),
        ("soak.name=b", "cannot be renamed"),
        ("sok.hold=1h", "did you mean `soak`"),
        ("soak.parms.load=5%", "did you mean `params`"),
        ("soak.params.laod=null", "did you mean `load`"),
        ("soak.params.load=500%", "`load` must be"),
        ("soak.deadline=1m", "is shorter than warm_up + hold"),
        ("soak.deadline=25h", "exceeds the 24h limit"),
        ("soak.objective=1s", "must be a mapping"),
        ("soak.objective.witin=1s", "did you mean `within`"),
        ("soak.objective.within=9ms", "not between 10 ms and 5 s"),
        ("soak.objective.within=6s", "not between 10 ms and 5 s"),
        ("soak.objective.share=0.99", "is not a percentage"),
        ("soak.objective.share=1%", "not between 50% and 100%"),
        ("soak.objective.share=101%", "not between 50% and 100%"),
    ],
)
def test_invalid_set_names_the_option(text, message):
    error = read_error("soak", text)
    assert error.startswith(f"--set {text}:")
    assert message in error


@pytest.mark.parametrize(
    ("suite", "overrides", "soak_for", "message"),
    [
        ("soak", (), "8", "--for: `8` is not a duration"),
        ("soak", (), "0s", "shorter than 1s"),
        ("cpu", (), "8h", "the suite has no soak: run the suite soak, or use --set cpu-ramp.hold=DURATION"),
        ("soak", ("soak.hold=# 1h",), None, "the value is empty"),
        ("soak", ("soak.hold=1h",), "8h", "use only one of them"),
        ("soak", ("soak.deadline=1h",), "8h", "is shorter than warm_up + hold"),
        ("soak", ("soak.placement.turns=4",), "8h", "has `turns`"),
        ("soak", ("soak.placement.role=null",), None, "; with --set soak.placement.role=null"),
        ("smoke", ("cpu-ramp.params.workers=1",), None, "step 0 sets its own `workers`"),
        ("smoke", ("cpu-ramp.steps.1.workers=1",), None, "use a number below 1"),
    ],
)
def test_option_that_does_not_fit_the_suite_is_an_error(suite, overrides, soak_for, message):
    assert message in read_error(suite, *overrides, soak_for=soak_for)


def test_options_for_phases_that_are_left_out_give_notes():
    notes = load("staging-full", CHURN, soak_for="8h", phases="memory").notes
    assert [note.partition(" has no effect")[0] for note in notes] == ["--for", f"--set {CHURN}"]


def test_level_from_set_outranks_an_earlier_run():
    (phase,) = load("soak", LOAD, soak_for="8h").suite.phases
    loads = [SustainedLoad("r1", kind, kind, phase.nodes, size, "") for kind, size in (("cpu", 8), ("memory", 2**30))]
    phase = apply_sustained_levels(phase, loads)
    assert (phase.hold_s, phase.params) == (28800, {"workers": 1, "load": "50%", "bytes": "1024MiB"})


def test_saved_plan_keeps_both_options_and_refuses_new_ones(tmp_path):
    source, path = load("soak", LOAD, "soak.objective.share=99.9%", soak_for="8h"), tmp_path / "plan"
    write_plan(path, build_plan_file(source, None))
    saved = load_plan_source(path, RunOptions(), {})
    assert (saved.plan, saved.notes, build_plan_options(saved)) == (source.plan, (), build_plan_options(source))
    assert "--for cannot be changed in a saved plan" in read_error(path, soak_for="1h", image=None)
    assert "--set cannot be changed in a saved plan" in read_error(path, LOAD, image=None)


def test_saved_objective_out_of_range_is_refused(tmp_path):
    plan = build_plan_file(load("soak"), None)
    suite = replace(plan.inputs.suite, phases=(replace(plan.inputs.suite.phases[0], objective=Objective(60.0, 0.0)),))
    write_plan(tmp_path / "plan", replace(plan, inputs=replace(plan.inputs, suite=suite)))
    with pytest.raises(ConfigError, match=r"`within` is not between.*`share` is not between"):
        read_plan(tmp_path / "plan")


@pytest.mark.parametrize("render", [render_plan_summary, render_plan_text])
@pytest.mark.parametrize(("suite", "requests"), [("soak", "writes"), ("soak-full", "reads")])
def test_plan_shows_the_objective_and_the_cost_of_long_writing(render, suite, requests):
    source = load(suite, "soak.objective.within=500ms", soak_for="20h")
    text = render(preview_plan(source, OPTIONS, fit_to_cluster=None, out=None, force=False))
    assert f"OBJECTIVE soak: 99% of {requests} succeed within 500 ms" in text
    assert ("if etcd is never compacted" in text) == (requests == "writes")


def test_follow_up_and_resume_command_carry_both_options():
    source = load(STAGED_CHAIN, CHURN, soak_for="9h")
    (plan,) = list_follow_up_plans(source)
    assert (plan.soak_for_s, plan.steps[0].params["churn_per_s"]) == (32400, 0.2)
    assert [(step.phase, step.hold_s) for step in plan.steps] == [*[("soak", 10800)] * 3, ("density", 20)]


def test_detached_run_and_its_resume_command_carry_both_options():
    args = parse_arguments("run", ["soak", "-d", *ARGS]).list_arguments("run")
    command = build_resume_command("r1", "soak", ("stressor", "run", *args))
    params = run.make_context("run", shlex.split(command)[2:]).params
    assert (params["soak_for"], params["overrides"], params["resume"]) == ("8h", (LOAD,), "r1")


@pytest.mark.parametrize("flags", [(), ("--prepare",)])
def test_preflight_without_a_phase_file_rejects_the_options(flags):
    with pytest.raises(ConfigError, match="need a phase file"):
        preflight.main([*flags, *ARGS], standalone_mode=False)


def test_nightly_keeps_its_own_set_and_reruns_with_the_same_values(tmp_path):
    args = ["soak", "--set", "job=etcd", "--for", "8h", "--", "--set", LOAD]
    options = parse_arguments("nightly", args)
    assert (options.metrics_variables, options.list_arguments("plan")) == (("job=etcd",), ("soak", *ARGS))
    again = rerun.prepare_rerun(options, "r1", {"soak"}, tmp_path / "again.yaml")
    (phase,) = yaml.safe_load((tmp_path / "again.yaml").read_text())["phases"]
    assert (again.soak_for, again.overrides, phase["hold"], phase["params"]["load"]) == (None, (LOAD,), "8h", "50%")
    other = replace(options, phasefile="staging-full")
    assert not rerun.prepare_rerun(other, "r1", {"memory"}, tmp_path / "other.yaml").overrides


@pytest.mark.parametrize("text", ["0s", "0.5s", "10s", "40m", "20h", "23h58m30s"])
def test_duration_literal_reads_back(text):
    assert format_duration_literal(parse_duration(text)) == text
