"""The command `stressor nightly` from an empty history. Only the runs and their measurements are imitated."""

import json
from dataclasses import replace
from itertools import chain

import pytest

from stressor.base.common.markup import escape_markdown
from stressor.base.common.text import format_compact
from stressor.main import main
from stressor.track.nightly import rerun, service
from tests.support.nightly_runs import FIRST_START_S, build_journal_with_iops, write_journal
from tests.support.simulated_nights import ALLOCATION, START_TIME, build_night, scale_values, simulate_values

pytestmark = pytest.mark.slow
VALUES = list(simulate_values(0, 8, noise_scale=0.2))
MORE_WORK = {ALLOCATION: 1.9}
API_ALLOCATION = "api/apiserver_allocated_per_request_bytes"


@pytest.fixture
def run_night(receiver, tmp_path, monkeypatch):
    """Return a function that runs a night, and returns its exit code and messages. Factors multiply its values."""

    def imitate_run(module, run):
        write_journal(tmp_path, run.run, build_journal_with_iops(812.5), FIRST_START_S)
        monkeypatch.setattr(module, "build_run_command", lambda _: ("echo", json.dumps({"run": run.run})))
        monkeypatch.setattr(module, "load_run_from_journal", lambda _: run)

    def run(day, factors, *options, rerun_factors=None):
        imitate_run(service, build_night(day, scale_values(VALUES[day], factors)))
        if rerun_factors is not None:
            night = build_night(day, scale_values(VALUES[day + 1], rerun_factors))
            imitate_run(rerun, replace(night, run=f"r{day}b", suite="regression-again"))
        receiver.requests.clear()
        with pytest.raises(SystemExit) as ended:
            main(["nightly", "--notify", "notify.yaml", *options])
        return ended.value.code, [request.json for request in receiver.requests]

    return run


@pytest.mark.parametrize(
    "factors",
    [
        pytest.param(MORE_WORK, id="one phase"),
        pytest.param(MORE_WORK | {API_ALLOCATION: 1.9, START_TIME: 1.35}, id="two phases, and a time that is unknown"),
    ],
)
def test_more_allocation_is_suspected_confirmed_and_resolved_with_one_message_each(run_night, factors):
    nights = [run_night(day, item) for day, item in enumerate([{}] * 3 + [factors] * 2 + [{}] * 2)]
    events = [(code, *(item["event"].removeprefix("regression_") for item in messages)) for code, messages in nights]
    assert events == [(6,), (0,), (0,), (6, "suspected"), (8, "confirmed"), (8,), (0, "resolved")]
    (suspected,), (confirmed,) = nights[3][1], nights[4][1]
    assert set(confirmed["change"]["metrics"]) >= factors.keys() - {START_TIME}
    assert (f"cannot be told: {START_TIME}" in suspected["text"]) == (START_TIME in factors)


@pytest.mark.parametrize(
    ("rerun_factors", "code", "text"),
    [
        ({}, 0, "the rerun showed that no suspected value is worse"),
        (MORE_WORK, 6, f"{ALLOCATION}: reproduced by the rerun"),
    ],
)
def test_the_rerun_of_the_suite_regression_can_clear_a_suspect(run_night, tmp_path, rerun_factors, code, text):
    for day in range(2):
        run_night(day, {})
    factors = MORE_WORK | {API_ALLOCATION: 1.9}
    exit_code, (message,) = run_night(2, factors, "--confirm-within", "30m", rerun_factors=rerun_factors)
    assert (exit_code, message["event"]) == (code, "regression_suspected")
    assert text in message["text"]
    phase_file = (tmp_path / "runs/r2/again.yaml").read_text()
    assert [name for name in ("pod-fill", "pod-work", "api") if f"name: {name}\n" in phase_file] == ["pod-work", "api"]


def test_first_night_prints_its_values_in_private_reports(run_night, tmp_path, capsys):
    names = {"--markdown": "out/a.md", "--junit": "out/a.xml", "--html": "out/a.html"}
    run_night(0, {}, *chain.from_iterable(names.items()))
    value = f"{ALLOCATION.partition('/')[2]} {format_compact(VALUES[0][ALLOCATION])}"
    assert value in " ".join(capsys.readouterr().out.split())
    assert escape_markdown(value) in (tmp_path / "out/a.md").read_text()
    assert [(tmp_path / name).stat().st_mode & 0o777 for name in ("out", *names.values())] == [0o700, *[0o600] * 3]
    run_night(1, {})
    assert "BASELINE" not in capsys.readouterr().out


def test_commands_of_a_schedule_work_in_the_operators_shell(run_night, tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("STRESSOR_COMMAND", "sudo stressor")
    run_night(0, {})
    _, (message,) = run_night(1, MORE_WORK, "--markdown", "a.md")
    assert capsys.readouterr().out.endswith("NEXT      sudo stressor compare r0 r1\n")
    assert "next: sudo stressor compare r0 r1\n" in message["text"]
    assert "Next: sudo stressor compare r0 r1\n" in (tmp_path / "a.md").read_text()
