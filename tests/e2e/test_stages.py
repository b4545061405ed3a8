"""A soak in stages on the stock lab: its answer, two planted limits, and an abort without the API."""

import os
import re
import time
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from stressor.access.state.lifeline import get_journal_path, get_state_dir
from stressor.base.model.outcomes import Verdict
from stressor.engine.journal.reader import read_journal
from stressor.measure.report.builder import build_report
from tests.e2e.access import WORKERS, start_stock_lab
from tests.e2e.harness import wait_for
from tests.e2e.health_service import Service, watch_service
from tests.e2e.searches import SEARCH_LIMIT_S, run_search, wait_until_settled
from tests.e2e.test_planted_limits import plant_limit
from tests.e2e.test_soak_objective import change_lab

pytestmark = [pytest.mark.lab(profile="stock"), pytest.mark.timeout(900, func_only=True)]

SHORT = ("--for", "3m", "--stages", "10%,30%,40%")
PROBE_WRITES_PER_S = 18


@pytest.fixture(scope="module")
def stock():
    return start_stock_lab()


@pytest.fixture(scope="module")
def capacity_run(stock):
    """STRESSOR_CAPACITY_RUN reuses an earlier `run capacity`: its ID, or the path of its journal."""
    if run := os.environ.get("STRESSOR_CAPACITY_RUN"):
        return run
    return run_search(stock.make_env(), "pods-held", {}, after=("cpu", "memory", "api")).journal.header.run


@contextmanager
def run_stages(lab, folder, *options):
    wait_until_settled(lab)
    run = lab.start("soak", *options, log=folder / "soak.log", nodes=WORKERS)
    try:
        yield run
    finally:
        print(run.read_output())
        lab.heal()
        run.clean_up()


def read_soak(lab, run):
    (phase,) = build_report(read_journal(get_journal_path(get_state_dir(lab.make_env()), run.name))).phases
    return phase


def list_verdicts(phase):
    return [stage.verdict for stage in phase.soak.stages]


@pytest.mark.timeout(SEARCH_LIMIT_S, func_only=True)
def test_three_stages_of_the_measured_capacity_give_rows_and_totals(stock, capacity_run, tmp_path):
    options = ("--for", "15m", "--levels-from", capacity_run, "--stages", "25%,50%,75%", "--churn", "0.2")
    with watch_service(stock, tmp_path, Service()) as lab, run_stages(lab, tmp_path, *options) as run:
        exit_code = run.wait_for_exit(SEARCH_LIMIT_S)
        check_three_stages(exit_code, read_soak(lab, run), run.read_output())


def check_three_stages(exit_code, phase, output):
    """Each capacity uses up the two cores that all nodes share, so the lab need not hold half of all of them."""
    assert re.findall(r"^  (\d+%) ", output, re.MULTILINE) == ["25%", "50%", "75%"]
    assert "held together on 2 nodes" in output
    first = phase.soak.stages[0]
    assert (first.verdict, first.health_checks > 250) == (Verdict.PASS, True)
    assert first.load.left_out.keys() <= {"part of the idle pods"}  # One worker may have fewer free slots.
    assert first.load.held.pods == len(WORKERS) * first.load.planned.pods
    assert first.load.held.requests_per_s == pytest.approx(first.load.planned.requests_per_s, rel=0.1)
    higher = [verdict for verdict in list_verdicts(phase) if verdict is not Verdict.PASS]
    assert (exit_code, higher) in ((0, []), (7, [Verdict.FAIL]), (7, [Verdict.FAIL, None])), phase.measured
    # The last progress line has the time so far, and the plan's time for the rest.
    minutes, seconds = re.search(r"about (\d+)m(\d+)s, at most", " ".join(output.split())).groups()
    took_s, left_minutes, left_s = map(float, re.findall(r" ([\d.]+)s .* (\d+):(\d+) in total", output)[-1])
    assert 60 * int(minutes) + int(seconds) == pytest.approx(took_s + 60 * left_minutes + left_s, rel=0.15)


def measure_load_mib():
    """Return the memory that stress-ng holds on this machine. Unlike its CPU time, that is steady."""
    pages = 0
    for path in Path("/proc").glob("[0-9]*/stat"):
        with suppress(FileNotFoundError, ProcessLookupError):
            head, _, tail = path.read_text().rpartition(")")
            pages += int(tail.split()[21]) if "(stress-ng" in head else 0
    return pages * os.sysconf("SC_PAGE_SIZE") / 2**20


def test_a_service_that_fails_between_two_stages_is_named(stock, tmp_path):
    """Of the free memory, both workers together hold about 600 MiB at 10%, and 1,600 MiB at 30%."""
    service = Service(lambda _: 503 if measure_load_mib() > 1100 else 200)
    with watch_service(stock, tmp_path, service) as lab, run_stages(lab, tmp_path, *SHORT) as run:
        assert run.wait_for_exit(600.0) == 99
        phase = read_soak(lab, run)
    assert list_verdicts(phase) == [Verdict.PASS, Verdict.FAIL, None]
    assert re.match("holds at 10%.*, not at 30%: .*shop", phase.measured), phase.measured


def test_a_limit_of_writes_between_two_stages_is_named(stock, capacity_run, tmp_path):
    options = (*SHORT, "--levels-from", capacity_run)
    rates = re.findall(r"(\d+) API requests/s", " ".join(stock.stressor("plan", "soak", *options).stdout.split()))
    between_per_s = (int(rates[0]) + int(rates[1])) / 2
    plant_limit(stock, "writerate", ["all"], round(PROBE_WRITES_PER_S + 0.3 * between_per_s))
    with run_stages(stock, tmp_path, *options) as run:
        assert run.wait_for_exit(800.0) == 7
        phase = read_soak(stock, run)
    assert list_verdicts(phase) == [Verdict.PASS, Verdict.FAIL, None]
    assert re.match("holds at 10%.*, not at 30%: .*writes", phase.measured), phase.measured


def test_i3_abort_in_the_second_stage_is_verified_and_no_third_starts(stock, capacity_run, tmp_path):
    with run_stages(stock, tmp_path, *SHORT, "--levels-from", capacity_run) as run:
        wait_for(lambda: run.read_output().count(" LOAD   phase ") == 2 or None, 400.0, run.read_output)
        change_lab(stock, "break", "apiserver", "all", "--frozen")
        abort = stock.stressor("abort", "--run", run.name)
        assert (abort.returncode, run.wait_for_exit(180.0)) == (0, 99), abort.stdout
        assert "proven dead on 5 of 5 guarded hosts" in " ".join(run.read_output().split())
        change_lab(stock, "heal")
        until_s = time.monotonic() + 30.0
        while time.monotonic() < until_s:
            assert [stock.list_marked_processes(host, run.name) for host in WORKERS] == [(), ()]
        assert run.list_kinds().count("effect.StartLoad") == 2
