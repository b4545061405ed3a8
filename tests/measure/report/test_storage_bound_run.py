"""The summary of a real capacity run on the lab profile `storage-bound`, whose idle fsyncs take 34 to 42 ms."""

import gzip
import html
import json
import re
from dataclasses import replace

import pytest
from click.testing import CliRunner

from stressor.base.common.results import Measurement
from stressor.engine.journal.reader import parse_journal
from stressor.engine.signals.etcd import DB_SIZE_SIGNAL
from stressor.main import stressor
from stressor.measure.report.builder import build_report
from stressor.measure.report.formats.html.render import render_html_report
from stressor.measure.report.formats.json import render_json_report
from stressor.measure.report.formats.markdown import render_markdown_report
from stressor.measure.report.formats.screen import render_screen_report
from stressor.measure.report.formats.text import render_text_report
from stressor.measure.report.results.headline import build_headline
from tests.support.journals import build_aborted_run, build_journal
from tests.support.paths import ROOT

JOURNAL = ROOT / "tests/compat/6897d6e3/state/runs/r61908c/journal.jsonl.gz"


@pytest.fixture(scope="module")
def journal():
    return parse_journal(gzip.decompress(JOURNAL.read_bytes()), "journal")


@pytest.fixture(scope="module")
def report(journal):
    return build_report(journal)


def get_phase(report, name):
    return next(phase for phase in report.phases if phase.phase == name)


def test_readyz_margin_at_two_levels_is_the_limit_of_the_api_rate(report):
    capacity = get_phase(report, "api").capacity
    assert (capacity.carried, capacity.exceeded, capacity.search.component) == (74.575, 107, "etcd's disk (fsync)")


def test_misses_of_an_idle_check_belong_to_the_search_before_it(report):
    assert sum(period.missed for period in get_phase(report, "api").requests.periods) == 7
    assert get_phase(report, "pods-held").requests.periods == ()
    assert sum(period.missed for period in get_phase(report, "network").requests.periods) == 11


@pytest.mark.slow
def test_every_format_names_the_disk_first_and_says_how_to_shrink_the_database(journal, report):
    headline = json.loads(render_json_report(report))["headline"]
    assert "a mean fsync takes 42 ms (guideline: p99 < 10 ms)" in headline["first_limit"]
    assert headline["etcd_growth"].startswith("etcd's database grew from 1.11 MiB to 14.5 MiB.")
    assert render_screen_report(report).splitlines()[2].startswith("LIMIT     etcd's disk limits")
    markdown, page = render_markdown_report(report).replace("\\", ""), html.unescape(render_html_report(journal))
    for text in (render_screen_report(report), render_text_report(report), markdown, page.partition("<h1>")[2]):
        words = " ".join(text.split())
        assert headline["first_limit"] in words.partition("0.989 cores")[0]
        assert headline["etcd_growth"] in words


def test_commands_that_shrink_the_database_exist(report):
    commands = re.findall(r"`stressor ([^`]+)`", build_headline(report).etcd_growth)
    assert [command.split()[1] for command in commands] == ["compact", "defrag"]
    for command in commands:
        assert CliRunner().invoke(stressor, [*command.split(), "--help"]).exit_code == 0


def change_sizes(report, **changes):
    sizes = tuple(replace(signal, **changes) for signal in report.signals if signal.signal == DB_SIZE_SIGNAL)
    return replace(report, signals=sizes)


@pytest.mark.parametrize(
    "changes", [{"low": 1e6, "last": 1e7}, {"low": None}, {"last": None}, {"source": "bystander"}], ids=str
)
def test_small_unknown_or_a_bystanders_growth_gets_no_advice(report, changes):
    assert build_headline(change_sizes(report, low=1e6, last=1.1e7)).etcd_growth
    assert build_headline(change_sizes(report, **changes)).etcd_growth == ""


@pytest.mark.parametrize(("reclaimed_bytes", "has_advice"), [(1e7, False), (None, True)])
def test_run_that_defragmented_etcd_gets_no_advice(report, reclaimed_bytes, has_advice):
    phase = replace(report.phases[0], measurements=(Measurement("etcd_db_given_back_bytes", reclaimed_bytes, "etcd"),))
    assert bool(build_headline(replace(report, phases=(phase,))).etcd_growth) is has_advice


def test_defragmentation_is_not_advised_while_load_may_be_alive(report):
    assert build_headline(replace(report, proofs=())).etcd_growth == ""


def test_after_a_stop_etcd_is_diagnosed_before_it_is_defragmented(report):
    stopped = replace(report, stop=build_report(build_journal(build_aborted_run())).stop)
    commands = re.findall(r"`stressor (\w+)", build_headline(stopped).etcd_growth)
    assert commands == ["diagnose", "etcd", "etcd"]
