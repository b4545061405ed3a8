"""--tolerate-silence: its range, its refusals, and the files and commands that keep it."""

import gzip
from contextlib import nullcontext
from dataclasses import replace

import pytest

from stressor.access.state.lifeline import get_journal_path
from stressor.base.common.run_options import RunOptions, parse_arguments
from stressor.base.errors import ConfigError, Refused
from stressor.load.plan.plan_file import write_plan
from stressor.load.plan.preview import build_plan_file
from stressor.load.plan.service import build_plan_options, load_plan_source
from stressor.load.plan.silence import compute_keepalive_count
from stressor.load.preflight.cli import preflight
from stressor.load.run import service as run_service
from stressor.track.nightly import rerun
from tests.load.plan.test_overrides import load, read_error
from tests.load.preflight.test_excluded_nodes import operator as operator
from tests.support.paths import ROOT
from tests.support.soak_parts import CUT, PHASE_FILE, ImitatedSoak

OPTION = "--tolerate-silence 15s"
CAPACITY_RUN = "r3b7762"
"""A real `stressor run capacity`, without options."""


@pytest.mark.parametrize(
    ("text", "written_heartbeat", "expected"),
    [
        (None, "5s", (None, 5, None)),
        (None, "30s", (None, 30, None)),
        ("3s", "2s", (3, 5, 5)),
        ("7500ms", "5s", (7.5, 10, 10)),
        ("20s", "5s", (20, 22, 22)),
        ("15s", "30s", (15, 30, 30)),
    ],
)
def test_guard_and_ssh_wait_longer_than_the_tolerated_silence(tmp_path, text, written_heartbeat, expected):
    (tmp_path / "s.yaml").write_text(f"{PHASE_FILE}guard: {{beat: {written_heartbeat}}}\n")
    plan = load(tmp_path / "s.yaml", "soak.placement={role: worker}", tolerate_silence=text).plan
    assert (plan.tolerate_silence_s, plan.beat_timeout_s, compute_keepalive_count(plan)) == expected


@pytest.mark.parametrize("text", ["0s", "2.9s", "20.1s", "15m"])
def test_time_out_of_range_is_named_with_the_limits(text):
    assert f"{text} is not between 3s and 20s" in read_error("soak", tolerate_silence=text)


@pytest.mark.parametrize("text", ["", "nan", "-5s", "long"])
def test_text_that_is_no_duration_is_an_error(text):
    assert read_error("soak", tolerate_silence=text).startswith("--tolerate-silence: ")


@pytest.mark.parametrize(
    ("suite", "overrides", "reason"),
    [
        ("soak-full", ("soak.params.requests_per_s=null",), "soak has disk load"),
        ("soak", ("soak.params.requests_per_s=5",), "soak writes to etcd"),
        ("soak", ("soak.steps=[{load: 10%}, {requests_per_s: 5}]",), "soak writes to etcd"),
        ("capacity", (), "cpu is not a soak"),
        ("staging-full", (), "density is not a soak"),
    ],
)
def test_other_load_is_refused_only_with_the_option(suite, overrides, reason):
    assert load(suite, *overrides).plan.steps
    with pytest.raises(Refused, match=reason) as raised:
        load(suite, *overrides, tolerate_silence="15s")
    assert raised.value.code == "silence-not-allowed"


def test_idle_pods_and_network_traffic_are_allowed():
    plan = load("soak", "soak.params.idle_pods=3", "soak.params.network_mbps=20", tolerate_silence="15s").plan
    assert (plan.tolerate_silence_s, len(plan.steps[0].parts)) == (15, 2)


def test_saved_plan_keeps_the_option_and_refuses_a_new_value(tmp_path):
    source, path = load("soak", tolerate_silence="15s"), tmp_path / "plan"
    write_plan(path, build_plan_file(source, None))
    saved = load_plan_source(path, RunOptions(), {})
    assert (saved.plan, saved.notes) == (source.plan, ())
    assert OPTION in build_plan_options(saved).format_command("plan")
    assert "--tolerate-silence cannot be changed" in read_error(path, tolerate_silence="20s", image=None)


@pytest.mark.parametrize(
    ("suite", "silence_s", "error", "message"),
    [("soak", 21.0, ConfigError, "21s is not between"), ("soak-full", 15.0, Refused, "has disk load")],
)
def test_plan_written_by_other_means_is_checked_again(tmp_path, suite, silence_s, error, message):
    plan = build_plan_file(load(suite), None)
    inputs = replace(plan.inputs, suite=replace(plan.inputs.suite, tolerate_silence_s=silence_s))
    write_plan(tmp_path / "plan", replace(plan, inputs=inputs))
    with pytest.raises(error, match=message):
        load_plan_source(tmp_path / "plan", RunOptions(), {})


@pytest.fixture
def soak(tmp_path, monkeypatch):
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    return ImitatedSoak(tmp_path)


def test_resume_adds_inherits_and_changes_the_option(soak):
    soak.run(soak_for="3m", end=CUT, after_s=20)
    assert soak.plan("r1")[0].plan.tolerate_silence_s is None
    soak.run("r1", tolerate_silence="15s", end=CUT, after_s=20)
    assert soak.plan("r1")[0].plan.tolerate_silence_s == 15
    assert soak.plan("r2", tolerate_silence="8s")[0].plan.beat_timeout_s == 10
    commands = [finding.command for finding in soak.run("r2").phases[0].findings]
    assert f"stressor run soak --for 6h {OPTION}" in commands


def test_soak_of_a_mixed_suite_resumes_with_the_advised_phases(soak):
    other_phase = "  - {name: cpu, kind: cpu, placement: {nodes: [n1]}, hold: 10s, deadline: 60s}\n"
    (soak.folder / "soak.yaml").write_text(PHASE_FILE + other_phase)
    soak.run(soak_for="3m", end=CUT, after_s=22)
    with pytest.raises(Refused, match=r"or pass --phases soak$"):
        soak.plan("r1", tolerate_silence="15s")
    plan = soak.plan("r1", tolerate_silence="15s", phases="soak")[0].plan
    assert (plan.tolerate_silence_s, plan.steps[0].hold_s) == (15, 160)


def test_nightly_repeats_the_option_in_its_advice_and_rerun(tmp_path):
    args = ("soak", *OPTION.split())
    options = parse_arguments("nightly", args)
    assert options.list_arguments("preflight") == args
    again = rerun.prepare_rerun(options, "r1", {"soak"}, tmp_path / "again.yaml")
    assert again.tolerate_silence == args[2]


@pytest.mark.parametrize("flags", [(), ("--prepare",)])
def test_preflight_without_a_phase_file_rejects_the_option(flags):
    with pytest.raises(ConfigError, match="need a phase file"):
        preflight.main([*flags, *OPTION.split()], standalone_mode=False)


@pytest.mark.slow
@pytest.mark.parametrize("command", ["plan soak", "plan soak --verbose"])
def test_plan_states_how_long_load_may_outlive_a_connection(operator, command):
    output = " ".join(operator.invoke(f"{command} {OPTION}").output.split())
    assert "silence is tolerated for 15 s; load may outlive a lost connection by about 17 s" in output
    assert f"soak {OPTION}" in output
    assert "silence" not in operator.invoke(command).output


@pytest.mark.slow
def test_soak_starts_at_the_levels_of_a_default_capacity_run(operator, tmp_path, monkeypatch):
    stored = ROOT / "tests/compat/633d3315/state/runs" / CAPACITY_RUN / "journal.jsonl.gz"
    journal = get_journal_path(tmp_path, CAPACITY_RUN)
    journal.parent.mkdir(parents=True)
    journal.write_bytes(gzip.decompress(stored.read_bytes()).replace(b'"cluster":"staging"', b'"cluster":"c"'))
    standby_counts = []

    def keep_standby_connections(_hosts, _warn, keepalive_count):
        standby_counts.append(keepalive_count)
        return nullcontext()

    monkeypatch.setattr(run_service, "keep_standby_connections", keep_standby_connections)
    command = f"stressor run soak --for 2h --levels-from {CAPACITY_RUN} {OPTION}"
    not_drilled = operator.refuse(command)
    assert OPTION in not_drilled.fields["next_command"]
    operator.drill("w1")
    plan = operator.start(command)
    assert (plan.tolerate_silence_s, plan.beat_timeout_s, standby_counts) == (15, 17, [17])
    assert (plan.steps[0].hold_s, plan.steps[0].parts, plan.probe_write_phases) == (7200, (), ("soak",))
    cpu_level, memory_level = plan.levels["soak"]
    assert f") from cpu of run {CAPACITY_RUN}" in cpu_level
    assert f") from memory of run {CAPACITY_RUN}" in memory_level
