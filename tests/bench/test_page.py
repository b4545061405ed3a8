"""The benchmark page and the README show the recorded results."""

import json
import shutil
from pathlib import Path

import pytest

from bench.abort import results
from bench.abort.judge import compute_typical_ms
from bench.abort.table import render
from bench.section import read_section, replace_section


@pytest.fixture
def document():
    return json.loads(results.PATH.read_text())


def test_the_page_shows_the_recorded_results(document):
    section = read_section(results.PAGE.read_text(), "abort")
    assert section == render(document), "regenerate it: python -m bench.abort table"


def test_the_readme_quotes_the_recorded_results(document):
    readme = " ".join((results.ROOT / "README.md").read_text().split())
    median_ms = {name: compute_typical_ms(client["trials"]) for name, client in document["sizes"]["64"].items()}
    assert f"acknowledge a kill in {median_ms['stressor, armed, paramiko']:.0f} ms" in readme
    assert f"{median_ms['asyncssh'] / 1000:.1f} s with asyncssh" in readme
    assert f"{median_ms['ansible raw'] / 1000:.1f} s with Ansible" in readme
    (cold,) = document["sizes"]["200"]["stressor abort, cold"]["trials"]
    assert f"{cold['proven']['max_ms'] / 1000:.0f} s to kill and verify load on 200 hosts" in readme


def test_each_result_records_its_commit_and_date(document):
    stamps = [client["made"] for size in document["sizes"].values() for client in size.values()]
    stamps += [scenario["made"] for scenario in document["scenarios"].values()]
    assert stamps
    assert all(stamp["revision"] and stamp["at"].endswith("Z") for stamp in stamps)
    assert document["machine"]["cores"]


def test_a_partial_rerun_adds_its_commit_and_date(document):
    original = document["cost"]["made"]
    document["scenarios"]["cannot_fork"]["made"] = {"revision": "fffffff", "at": "2099-01-02T03:04Z"}
    expected = f"| {original['revision']}, fffffff | {original['at'][:10]}, 2099-01-02 |"
    assert expected in render(document)


def test_a_client_that_missed_hosts_is_not_shown_as_verified(document):
    document["sizes"] = {"3": {"clush": document["sizes"]["3"]["clush"]}}
    for trial in document["sizes"]["3"]["clush"]["trials"]:
        trial["acked"]["missing"] = trial["emptied"]["missing"] = 1
    assert "| clush (cold) | – / – → – |" in render(document)


def test_a_page_without_markers_is_reported_and_kept(tmp_path: Path, capsys):
    page = tmp_path / "page.md"
    page.write_text("no markers\n")
    assert results.write_page(Path(shutil.copy(results.PATH, tmp_path)), page) == 1
    assert page.read_text() == "no markers\n"
    assert f"{page} has no" in capsys.readouterr().err


def test_a_section_replaces_only_the_text_between_its_markers():
    text = "before\n<!-- bench: abort -->\nold\n<!-- /bench: abort -->\nafter\n"
    written = replace_section(text, "abort", "new\n")
    assert written is not None
    assert read_section(written, "abort") == "new\n"
    assert written.startswith("before\n")
    assert written.endswith("\nafter\n")
    assert replace_section("no markers", "abort", "new\n") is None


def test_the_abort_latency_is_quoted_as_recorded():
    record = json.loads((results.ROOT / "docs/evidence/abort-latency.json").read_text())
    median_s = record["figures"]["median_s"]
    assert f"{median_s:.1f} s from a breach" in (results.ROOT / "README.md").read_text()
