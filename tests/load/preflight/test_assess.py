"""The answer without load: etcd's disk is watched only as long as needed, and the verdict is never READY."""

import pytest
from click.testing import CliRunner

from stressor.base.common.run_options import RunOptions
from stressor.load.preflight import assess
from stressor.load.preflight.cli import preflight
from stressor.measure.report.model import PodRequirement, Requirements
from stressor.measure.report.results.assessment.etcd_disk import pool_fsyncs
from stressor.measure.report.results.assessment.judge import assess_idle_cluster
from stressor.measure.report.results.assessment.model import PUBLISHED_CODES, Readiness, Status
from tests.support.assessed_runs import build_facts, build_fault, build_fsyncs

HISTOGRAM = "etcd_disk_wal_fsync_duration_seconds"


class ImitatedMember:
    def __init__(self, fsync_s, per_s):
        self.fsync_s, self.per_s, self.now_s = fsync_s, per_s, 0.0

    def sleep(self, seconds):
        self.now_s += seconds

    def scrape(self, _deadline_s):
        count = int(self.per_s * self.now_s)
        edges = [2**power / 1000 for power in range(14)]
        lines = [f'{HISTOGRAM}_bucket{{le="{edge:g}"}} {count * (self.fsync_s <= edge)}' for edge in edges]
        lines += [f'{HISTOGRAM}_bucket{{le="+Inf"}} {count}', f"{HISTOGRAM}_sum {count * self.fsync_s}"]
        return "\n".join([*lines, f"{HISTOGRAM}_count {count}", "process_start_time_seconds 1", ""]).encode()


@pytest.mark.parametrize(
    ("fsync_s", "per_s", "status", "took_s"),
    [(0.035, 2, Status.NOT_MET, 6), (0.003, 25, Status.MET, 6), (0.003, 2, Status.NOT_MEASURED, assess.WATCH_S)],
)
def test_fsyncs_are_watched_until_the_disk_can_be_judged(fsync_s, per_s, status, took_s):
    member = ImitatedMember(fsync_s, per_s)
    (disk,) = pool_fsyncs(assess.watch_fsyncs({"cp": member.scrape}, member.sleep, lambda: member.now_s))
    assert (disk.status, member.now_s) == (status, took_s)


def assess_idle(requirements, *findings):
    options = RunOptions(requirements_file="needs.yaml")
    return assess_idle_cluster(
        "c", build_facts(*findings), build_fsyncs(), requirements, is_managed=False, options=options
    )


@pytest.mark.parametrize("accept", [{}, dict.fromkeys(PUBLISHED_CODES, "we know")])
def test_healthy_idle_cluster_is_never_ready(accept):
    assessment = assess_idle(Requirements(accept=accept))
    assert (assessment.verdict, assessment.exit_code, assessment.fixes) == (Readiness.CANNOT_TELL, 6, ())


def test_what_is_known_without_load_is_not_ready():
    pods = (PodRequirement(12, 250, 0, with_one_worker_lost=True),)
    assessment = assess_idle(Requirements(pods, api_requests_per_s=100), build_fault(code="system-pod-unhealthy"))
    assert (assessment.exit_code, [fix.code for fix in assessment.fixes]) == (7, ["pods", "system-pod-unhealthy"])
    assert {fix.command for fix in assessment.fixes} == {"stressor preflight --assess --requirements needs.yaml"}
    assert [(row.code, row.status) for row in assessment.requirements[:2]] == [
        ("pods", Status.NOT_MET),
        ("hold", Status.NOT_MEASURED),
    ]
    assert "cannot fit" in " ".join(assess.render_early_answer(assessment)[:2])


@pytest.mark.parametrize("option", [("--prepare",), ("--only", "login"), ("-o", "junit")])
def test_assess_refuses_options_that_it_would_ignore(option):
    result = CliRunner().invoke(preflight, ["--assess", *option])
    assert (result.exit_code, "--assess" in result.output) == (2, True)
