"""Which reports are assessments, which runs they include, and that every format says the same."""

import gzip
import html
import json
import re
import socket
import time
from dataclasses import replace
from xml.etree import ElementTree

import pytest
from click.testing import CliRunner

from stressor.access.state.lifeline import get_journal_path
from stressor.base.errors import JournalError
from stressor.base.model.plans import DeferredPhase
from stressor.engine.controller import effects as fx
from stressor.engine.controller.dependencies import ResumedRun
from stressor.engine.journal.records import RecordKind
from stressor.main import stressor
from stressor.measure.report import runs
from stressor.measure.report.model import PodRequirement, Requirements
from stressor.measure.report.results.assessment.model import Assessment, ClusterFix, Readiness, RequirementRow, Status
from stressor.safety.cluster.reservation import derive_follow_up_name
from tests.support import journals
from tests.support.assessed_runs import build_facts
from tests.support.exposition import get_value, parse_exposition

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
FOLLOW_UP = derive_follow_up_name("r1")


@pytest.fixture
def write_run(tmp_path, monkeypatch):
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))

    def write(name, *, items=None, requirements=None, continues=None, hour=0, **header_changes):
        plan, *rest = items or journals.build_passed_run()
        notes = [] if requirements is None else [(0.0, RecordKind.REQUIREMENTS, requirements)]
        notes += [] if continues is None else [(0.0, RecordKind.CONTINUED, ResumedRun(continues, ()))]
        header, _, records = journals.encode_journal([plan, *notes, *rest]).partition(b"\n")
        changed = json.loads(header) | {"run": name, "anchor_unix_s": 1.79e9 + 3600 * hour} | header_changes
        path = get_journal_path(tmp_path, name)
        path.parent.mkdir(parents=True)
        path.write_bytes(json.dumps(changed).encode() + b"\n" + records)
        return path

    return write


@pytest.fixture
def judge(monkeypatch):
    """Replaces the judge. It returns `assessment`, and records the runs and requirements that it was given."""

    def assess(reports, requirements, **options):
        assess.options = options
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
    assert set(judge.options["damaged"]) == {earlier} - {"r1"}


@pytest.mark.parametrize(
    ("intact", "damaged"),
    [
        ('"burst_pods": 60', '"burst_pods":"many"'),
        ('"burst_pods"', '"burst_podw"'),
        ('"burst_pods": 60,', ""),
        ('"with_one_worker_lost"', '"with_one_worker_losu"'),
        ('"accept"', '"accepu"'),
    ],
)
def test_i11_damaged_stored_requirements_are_not_read_as_defaults(write_run, judge, intact, damaged):
    required = replace(BURST, pods=(PodRequirement(2, 250, 0, True),), accept={"etcd-disk": "known"})
    path = write_run("r1", requirements=required)
    report("r1")
    assert judge.given == (["r1"], required)
    path.write_text(path.read_text().replace(intact, damaged))
    assert isinstance(CliRunner().invoke(stressor, ["report", "r1"]).exception, JournalError)


def test_i11_requirements_that_differ_between_a_run_and_its_follow_up_are_refused(write_run, judge):
    write_run("r1", requirements=BURST)
    write_run(FOLLOW_UP, requirements=Requirements(burst_pods=20), continues="r1", hour=1)
    assert isinstance(CliRunner().invoke(stressor, ["report", "r1"]).exception, JournalError)


@pytest.fixture
def write_suite(write_run):
    """Writes a run that defers a phase, and its follow-up. Returns both journals."""

    def write(follow_up_items=None):
        (at_s, kind, plan), *rest = journals.build_passed_run()
        deferring = [(at_s, kind, replace(plan, deferred=(DeferredPhase("soak", "soak"),))), *rest]
        deferring.insert(1, (0.0, RecordKind.CLUSTER, build_facts()))
        first = write_run("r1", items=deferring, requirements=BURST)
        return first, write_run(FOLLOW_UP, items=follow_up_items, requirements=BURST, continues="r1", hour=1)

    return write


def test_gzipped_suite_is_found_by_id_as_the_latest_and_by_directory(write_suite, judge):
    paths = write_suite()
    for path in paths:
        path.with_name("journal.jsonl.gz").write_bytes(gzip.compress(path.read_bytes()))
        path.unlink()
    for args in (["r1"], [FOLLOW_UP], [], [str(paths[0].parent)]):
        judge.given = None
        report(*args)
        assert (judge.given, judge.options["damaged"]) == ((["r1", FOLLOW_UP], BURST), {})


@pytest.mark.parametrize(("content", "damaged"), [(None, "r1"), (b"", FOLLOW_UP), (b"no journal\n", FOLLOW_UP)])
def test_i11_missing_or_unreadable_follow_up_is_damage(write_suite, judge, content, damaged):
    _, follow_up = write_suite()
    follow_up.unlink()
    if content is not None:
        follow_up.write_bytes(content)
    report("r1")
    assert list(judge.options["damaged"]) == [damaged]


def test_i11_refused_follow_up_is_missing_until_the_run_is_resumed(write_suite, write_run, judge):
    write_suite([*journals.build_armed_run(), journals.build_effect_item(5.0, fx.Finish(3, "refused"))])
    report("r1")
    assert list(judge.options["damaged"]) == ["r1"]
    write_run("r2", requirements=BURST, continues="r1", hour=2)
    report("r1", "r2")
    assert judge.options["damaged"] == {}


@pytest.mark.parametrize(
    ("intact", "damaged"),
    [
        ('"findings"', '"findingw"'),
        ('"is_serious": false', '"is_serious":0'),
        ('"note.Cluster"', '"note.Clustes"'),
        ('"problems"', '"problemw"'),
        ('"effect.WarnOperator"', '"effect.WarnOperatos"'),
    ],
)
def test_i11_record_that_is_read_in_part_is_damage(write_suite, judge, intact, damaged):
    first, _ = write_suite()
    first.write_text(first.read_text().replace(intact, damaged, 1))
    report("r1")
    assert list(judge.options["damaged"]) == ["r1"]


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


def test_killed_assessment_warns_of_its_load_once(write_run):
    write_run("r1", items=journals.build_loading_run(), requirements=BURST)
    assert report("r1").count("may still be running") == 1


def write_loading_run(write_run, silent_s, requirements, host=None):
    """The last record was written `silent_s` ago, here or on `host`."""
    items = journals.build_loading_run()
    age_s = items[-1][0] + silent_s
    clocks = {"anchor_unix_s": time.time() - age_s, "anchor_boot_s": time.clock_gettime(time.CLOCK_BOOTTIME) - age_s}
    write_run("r1", items=items, requirements=requirements, host=host or socket.gethostname(), **clocks)


@pytest.fixture
def stopped_clocks(monkeypatch):
    """A slow test must not make a journal look silent."""
    now_unix_s, now_boot_s = time.time(), time.clock_gettime(time.CLOCK_BOOTTIME)
    monkeypatch.setattr(time, "time", lambda: now_unix_s)
    monkeypatch.setattr(time, "clock_gettime", lambda _: now_boot_s)
    monkeypatch.setattr(time, "monotonic", lambda: now_boot_s)


@pytest.mark.parametrize("requirements", [None, BURST])
@pytest.mark.parametrize("output", [*FORMATS, "wide"])
def test_live_run_is_running_and_is_not_to_be_aborted(write_run, stopped_clocks, output, requirements):
    write_loading_run(write_run, 1.0, requirements)
    text = read_visible("r1", "-o", output)
    assert "The run is still running" in text
    assert "stressor watch r1" in text
    assert not re.search("stressor abort|may still be running|not proven dead|UNPROVEN|was killed", text)


@pytest.mark.parametrize("requirements", [None, BURST])
@pytest.mark.parametrize(("silent_s", "host"), [(6.0, None), (6.0, "elsewhere"), (-6.0, "elsewhere")])
def test_i5_silent_run_keeps_its_abort_command(write_run, stopped_clocks, silent_s, host, requirements):
    write_loading_run(write_run, silent_s, requirements, host)
    document = json.loads(report("r1", "-o", "json"))
    assert document["next_command"] == "stressor abort --run r1"
    assert "is_running" not in document


@pytest.mark.parametrize("output", ["text", "json", "junit", "markdown"])
def test_next_command_keeps_the_runs_and_the_requirements(write_run, judge, tmp_path, monkeypatch, output):
    write_run("r1")
    write_run("r2", hour=1)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "needs.yaml").write_text("burst_pods: 60\n")
    text = report("r1", "r2", "--requirements", "./needs.yaml", "-o", output)
    commands = re.findall(r"stressor report r.*", text)
    assert commands
    assert all(command.startswith("stressor report r1 r2 --requirements ./needs.yaml") for command in commands)
    assert judge.options["requirements_file"] == "./needs.yaml"


def test_resume_command_takes_the_requirements_of_the_report(write_run, judge, tmp_path, monkeypatch):
    (at_s, kind, plan), *rest = journals.build_passed_run()
    items = [(at_s, kind, replace(plan, deferred=(DeferredPhase("soak", "soak"),))), *rest]
    write_run("r1", items=items, argv=["stressor", "run", "--requirements=old.yaml", "--", "suite.yaml"])
    monkeypatch.chdir(tmp_path)
    (tmp_path / "new.yaml").write_text("burst_pods: 60\n")
    document = json.loads(report("r1", "--requirements", "new.yaml", "-o", "json"))
    assert document["next_command"] == "stressor run suite.yaml --requirements new.yaml --resume r1"


ACCEPTING = replace(
    NOT_READY,
    requirements=(ROWS[2], replace(ROWS[2], needed="9 pods"), replace(ROWS[0], status=Status.ACCEPTED)),
    fixes=(
        ClusterFix("node-down", "A node is down.", "w1", "run `systemctl start kubelet`", True, command="check-it"),
        ClusterFix("slow-disk", "The disk is slow.", "43 ms", "buy one", accepted="ordered in May"),
    ),
    accepted=("slow-disk: until June",),
)


@pytest.mark.parametrize("output", ["text", "junit", "markdown", "html"])
def test_every_format_has_what_is_accepted_and_the_code_and_check_of_each_fix(write_run, judge, output):
    judge.assessment = ACCEPTING
    write_run("r1", requirements=BURST)
    text = read_visible("r1", "-o", output)
    expected = ("until June", ACCEPTING.scope, "node-down; blocks", "check-it", "slow-disk; accepted: ordered in May")
    assert re.search(".*".join((*expected, "1 not shown")), text)
    if output == "html":
        assert "run <code>systemctl start kubelet</code>" in text


def test_junit_skips_an_accepted_requirement_and_gives_each_case_its_own_name(write_run, judge):
    judge.assessment = ACCEPTING
    write_run("r1", requirements=BURST)
    suite = ElementTree.fromstring(report("r1", "-o", "junit"))[0]
    assert (suite.get("skipped"), suite[3][0].tag) == ("1", "skipped")
    assert len({case.get("name") for case in suite}) == 4


def test_exporter_has_the_verdict_each_requirement_and_the_phases_of_both_runs(write_suite, judge, tmp_path):
    judge.assessment = ACCEPTING
    _, follow_up = write_suite()
    follow_up.write_text(follow_up.read_text().replace(f'"{journals.STEP.phase}"', '"soak"'))
    texts = []
    for run in ("r1", FOLLOW_UP):
        out = tmp_path / f"{run}.prom"
        CliRunner().invoke(stressor, ["exporter", "textfile", run, "--out", str(out)], catch_exceptions=False)
        texts.append(out.read_text())
    assert texts[0] == texts[1]
    series = parse_exposition(texts[0])
    assert get_value(series, "stressor_assessment_verdict", verdict="not_ready") == 1
    assert get_value(series, "stressor_assessment_verdict", verdict="ready") == 0
    assert get_value(series, "stressor_requirement_status", code="disk", status="accepted") == 1
    assert get_value(series, "stressor_requirement_status", requirement="Pods fit (9 pods)", status="met") == 1
    for phase in (journals.STEP.phase, "soak"):
        assert get_value(series, "stressor_phase_verdict", phase=phase, verdict="fail") == 0
