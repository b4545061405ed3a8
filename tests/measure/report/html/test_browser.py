"""The report page in Chromium (the `page` experiment). Writes the pictures in docs/pictures/."""

import json
import re
import shutil
import subprocess
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from stressor.engine.journal.reader import Journal
from stressor.lab.simulated_demo import build_simulated_header
from stressor.lab.simulation.incident import create_incident
from stressor.load.run.watch.server import serve_page
from stressor.measure.report.formats.html.render import render_html_report
from stressor.measure.report.live.page import LivePage
from tests.load.run.watch.test_commands import append_records, write_journal
from tests.measure.report.html.test_render import build_hostile_journal, build_resumed_journal
from tests.measure.report.tui.test_render import load_incident_records
from tests.support import journals
from tests.support.paths import FIXTURE_DIR, ROOT
from tests.support.soak_journal import build_soak_journal

pytestmark = [pytest.mark.evidence, pytest.mark.timeout(600)]
BROWSER = ("node", str(FIXTURE_DIR / "browser.js"))


def inspect_page(journal: Journal, folder: Path, *pictures: Path) -> dict[str, Any]:
    """Open the page and assert that it makes no requests, has no errors, and passes axe in both themes."""
    (path := folder / "page.html").write_text(render_html_report(journal))
    output = subprocess.check_output((*BROWSER, "file", path.as_uri(), *pictures), timeout=500)
    observed: dict[str, Any] = json.loads(output)
    assert (observed["requests"], observed["errors"], observed["violations"]) == ([], [], [])
    assert observed["phone_width"] == 380
    return {**observed, "size_bytes": path.stat().st_size}


def test_incident_page_supports_hover_zoom_and_save(tmp_path: Path) -> None:
    journal = Journal(
        build_simulated_header(create_incident("r1").plan, 1_790_000_000.0, 0.0),
        load_incident_records(),
        is_truncated=False,
    )
    observed = inspect_page(journal, tmp_path, tmp_path / "report")
    assert (observed["without_script"], observed["saved"]) == ("FAIL exit code 99", "fail")
    assert re.fullmatch(r"0:08  14:13:27Z\ncp-1: about \d+ ms\nmgmt-1: about \d+ ms", observed["tip"])
    full_range, zoomed, again = observed["axes"]
    assert (full_range[:2], zoomed[0], again) == (["0:00", "0:05"], "0:08", full_range)
    for name in ("report-light.png", "report-dark.png"):
        shutil.copy(tmp_path / name, ROOT / "docs" / "pictures")


def test_suite_rows_expand_on_click(tmp_path: Path) -> None:
    observed = inspect_page(build_resumed_journal(), tmp_path)
    assert (observed["without_script"], observed["rows"]) == ("FAIL exit code 99", [0, 2])


def test_hostile_names_are_rendered_as_text(tmp_path: Path) -> None:
    assert "<img src=x" in inspect_page(build_hostile_journal(), tmp_path)["tip"]


@pytest.mark.parametrize("title", ["Stopped safely: demo on lab", "NOT UP TO DATE"])
def test_live_page_shows_the_verdict_or_a_stale_warning(tmp_path: Path, title: str) -> None:
    path = write_journal(tmp_path, journals.build_loading_run(), 8.0)
    with ExitStack() as serving:
        argv = (*BROWSER, "live", serving.enter_context(serve_page(LivePage(path).render_current, 0)))
        with subprocess.Popen((*argv, tmp_path / "live"), stdout=subprocess.PIPE) as browser:
            assert browser.stdout is not None
            assert browser.stdout.readline() == b"open\n"
            if title.startswith("Stopped"):
                append_records(path, journals.build_aborted_run()[len(journals.build_loading_run()) :])
            else:
                serving.close()
            observed = json.loads(browser.stdout.read())
    assert (observed["title"], observed["requests"], observed["violations"]) == (title, [], [])


def test_evidence_page(tmp_path: Path, record: Callable[[object], None]) -> None:
    """An hour of ten hosts."""
    observed = inspect_page(build_soak_journal(), tmp_path)
    assert observed["first_paint_s"] < 1.0
    record({key: observed[key] for key in ("size_bytes", "first_paint_s", "requests", "violations")})
