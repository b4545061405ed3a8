"""Which reports are assessments, which runs they include, and that every format says the same."""

import html
import json
import re
from dataclasses import replace
from xml.etree import ElementTree

import pytest
from click.testing import CliRunner

from stressor.access.state.lifeline import get_journal_path
from stressor.engine.controller.dependencies import ResumedRun
from stressor.engine.journal.records import RecordKind
from stressor.main import stressor
from stressor.measure.report import runs
from stressor.measure.report.model import Requirements
from stressor.measure.report.results.assessment.model import Assessment, ClusterFix, Readiness, RequirementRow, Status
from stressor.safety.cluster.reservation import derive_follow_up_name
from tests.support import journals

FORMATS = ("text", "json", "junit", "markdown", "html")
ROWS = (
    RequirementRow("disk", "A fast disk", "10 ms", "43 ms", Status.NOT_MET, "the FAQ", "r1"),
    RequirementRow("api", "API requests", "900", "at least 800", Status.NOT_MEASURED, "you", "r1", "stressor run api"),
    RequirementRow("pods", "Pods fit", "6 pods", "16 pods", Status.MET, "you"),
)
FIXES = tuple(ClusterFix("c", f"Problem {name}.", f"evidence {name}", f"remedy {name}") for name in "ABCD")
NOT_READY = Assessment(
    Readiness.NOT_READY,
    7,
    "The disk limits it.",
    "No burst.",
    "lab",
    ("r1",),
    ROWS,
    FIXES,
    ("It grew.",),
    ("Few reads.",),
)
BURST = Requirements(burst_pods=60)


@pytest.fixture
def write_run(tmp_path, monkeypatch):
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))

    def write(name, *, items=None, requirements=None, continues=None, hour=0):
        plan, *rest = items or journals.build_passed_run()
        notes = [] if requirements is None else [(0.0, RecordKind.REQUIREMENTS, requirements)]
        notes += [] if continues is None else [(0.0, RecordKind.CONTINUED, ResumedRun(continues, ()))]
        header, _, records = journals.encode_journal([plan, *notes, *rest]).partition(b"\n")
        changed = json.loads(header) | {"run": name, "anchor_unix_s": 1.79e9 + 3600 * hour}
        path = get_journal_path(tmp_path, name)
        path.parent.mkdir(parents=True)
        path.write_bytes(json.dumps(changed).encode() + b"\n" + records)

    return write


@pytest.fixture
def judge(monkeypatch):
    """Replaces the judge. It returns `assessment`, and records the runs and requirements that it was given."""

    def assess(reports, requirements):
        assess.given = ([report.run for report in reports], requirements)
        return assess.assessment

    assess.assessment, assess.given = NOT_READY, None
    monkeypatch.setattr(runs, "assess_runs", assess)
    return assess


def report(*args):
    result = CliRunner().invoke(stressor, ["report", *args], catch_exceptions=False)
    assert result.exit_code == 0, result.output
    return result.stdout


def read_visible(*args):
    return " ".join(html.unescape(report(*args).partition('<script type="application/json"')[0]).split())


def test_one_run_without_requirements_is_no_assessment(write_run, judge):
    write_run("r1")
    assert report("r1").startswith("VERDICT   PASS  exit code 0")
    assert "assessment" not in json.loads(report("r1", "-o", "json"))
    assert judge.given is None


def test_option_replaces_the_stored_requirements(write_run, judge, tmp_path):
    write_run("r1", requirements=Requirements(disk_iops=5.0))
    (file := tmp_path / "my needs.yaml").write_text("burst_pods: 60\n")
    assert f"NEXT      stressor report r1 --requirements '{file}' -o html" in report("r1", "--requirements", str(file))
    assert judge.given == (["r1"], BURST)


def test_newer_run_without_a_file_keeps_the_requirements_of_an_older_one(write_run, judge):
    write_run("r1", requirements=BURST)
    write_run("r2", requirements=Requirements(), hour=1)
    write_run("r3", hour=2)
    report("r3", "r1", "r2", "r1")
    assert judge.given == (["r1", "r2", "r3"], BURST)


def test_either_run_of_a_suite_reports_both_and_keeps_its_own_json_keys(write_run, judge):
    second = derive_follow_up_name("r1")
    write_run("r1", requirements=BURST)
    write_run(second, requirements=BURST, continues="r1", hour=1)
    for name in ("r1", second):
        document = json.loads(report(name, "-o", "json"))
        assert judge.given == (["r1", second], BURST)
        assert (document["run"], document["verdict"], document["exit_code"]) == (name, "fail", 7)
        assert document.keys() >= {"summary", "headline", "phases", "steps", "stop", "proofs"}
    ids = re.findall(r' id="([^"]+)"', report("r1", "-o", "html"))
    assert len(ids) == len(set(ids))


@pytest.mark.parametrize("earlier", ["gone", "r1", "../x\0"])
def test_missing_or_circular_earlier_run_is_left_out(write_run, judge, earlier):
    write_run("r1", requirements=BURST, continues=earlier)
    report("r1")
    assert judge.given == (["r1"], BURST)


def test_i11_damaged_stored_requirements_are_not_read_as_none(write_run, judge):
    write_run("r1", requirements={"burst_pods": "many"})
    result = CliRunner().invoke(stressor, ["report", "r1"])
    assert result.exit_code != 0
    assert judge.given is None


def test_i12_assessed_run_does_not_pass_before_its_assessment_is_recorded(write_run):
    write_run("r1", requirements=BURST)
    assert json.loads(CliRunner().invoke(stressor, ["status", "r1", "-o", "json"]).stdout)["exit_code"] == 6


@pytest.mark.parametrize("output", FORMATS)
def test_every_format_has_the_verdict_the_rows_and_the_fixes_in_order(write_run, judge, output):
    write_run("r1", requirements=BURST)
    text = read_visible("r1", "-o", output)
    expected = ["NOT READY", NOT_READY.sentence, NOT_READY.scope, *NOT_READY.changes, "stressor run api"]
    expected += [cell for row in ROWS for cell in (row.title, row.needed, row.found, row.source)]
    assert [phrase for phrase in expected if phrase not in text] == []
    assert all(row.status in text.lower() for row in ROWS)
    assert re.search(".*".join(f"{fix.problem}.*{fix.evidence}.*{fix.remedy}" for fix in FIXES), text)


@pytest.mark.parametrize("output", ["text", "markdown", "html"])
def test_remarks_need_verbose(write_run, judge, output):
    write_run("r1", requirements=BURST)
    assert "Few reads." not in read_visible("r1", "-o", output)
    assert "Few reads." in read_visible("r1", "-o", output, "-v")


def test_junit_fails_only_for_the_verdict_and_requirements(write_run, judge):
    write_run("r1", requirements=BURST)
    cases = ElementTree.fromstring(report("r1", "-o", "junit")).iter("testcase")
    assert [case[0].tag for case in cases] == ["failure", "failure", "error", "system-out"]
    judge.assessment = replace(NOT_READY, verdict=Readiness.READY, exit_code=0, requirements=ROWS[2:])
    suite = ElementTree.fromstring(report("r1", "-o", "junit"))[0]
    assert (suite.get("failures"), suite.get("errors")) == ("0", "0")


def test_overview_of_the_page_has_three_fixes_and_no_command_or_run_id(write_run, judge):
    write_run("r1", requirements=BURST)
    overview = report("r1", "-o", "html").partition('id="overview"')[2].partition("</section>")[0]
    assert re.findall(r"Problem (\w)", overview) == ["A", "B", "C"]
    assert not re.search("stressor|r1", overview)


@pytest.mark.parametrize("output", FORMATS)
def test_i5_unproven_load_of_an_older_run_keeps_its_abort_command(write_run, judge, output):
    write_run("r1", items=journals.build_unproven_run())
    write_run("r2", hour=1)
    text = read_visible("r1", "r2", "-o", output)
    assert "stressor abort --run r1" in text
    if output in ("text", "html"):
        assert text.index("Load may still be running") < text.index(NOT_READY.sentence)


def test_stopped_assessment_keeps_the_safety_line_and_the_next_step(write_run, judge):
    write_run("r1", items=journals.build_aborted_run(), requirements=BURST)
    text = report("r1")
    assert "Stopped safely." in text
    assert "SAFETY    this run's load was proven dead on 3 of 3 guarded hosts" in text
    assert "NEXT      stressor cleanup --run r1" in text


def test_user_text_stays_text(write_run, judge):
    write_run("r1", requirements=BURST)
    text = "<img src=x>|[a](b)\x1b[2J\n</script>\udc80"
    row = RequirementRow("c", text, text, text, Status.NOT_MEASURED, text, text, text)
    fix = ClusterFix("c", text, text, text)
    judge.assessment = Assessment(Readiness.NOT_READY, 7, text, text, text, (), (row,), (fix,), (text,), (text,))
    outputs = {output: report("r1", "-v", "-o", output) for output in FORMATS}
    assert not any("\x1b" in output for output in outputs.values())
    assert "<img" not in outputs["html"]
    assert not re.search(r"(?<!\\)(<img|\[a)", outputs["markdown"])
    assert len(list(ElementTree.fromstring(outputs["junit"]).iter("testcase"))) == 2
    assert json.loads(outputs["json"])["assessment"]["sentence"] == text


def test_running_assessment_warns_of_its_load_once(write_run):
    write_run("r1", items=journals.build_loading_run(), requirements=BURST)
    assert report("r1").count("may still be running") == 1
