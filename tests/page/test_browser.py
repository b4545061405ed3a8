"""The report page in Chromium (the `page` experiment). Writes the pictures in docs/pictures/."""

import json
import shutil
import subprocess
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from stressor.cli.live.serving import Pages, served
from stressor.journal import Journal
from stressor.lab.simulated import header
from stressor.report.page.render import render
from stressor.testing.incident import incident
from tests.live.test_screen import story
from tests.live.test_verbs import append, written
from tests.page.soak import soak
from tests.page.test_page import hostile, suite
from tests.paths import ROOT
from tests.report import journals as j

pytestmark = [pytest.mark.evidence, pytest.mark.timeout(600)]
BROWSER = ("node", str(Path(__file__).with_name("browser.js")))


def looked_at(journal: Journal, folder: Path, *pictures: Path) -> dict[str, Any]:
    """Open the page and assert that it makes no requests, has no errors, and passes axe in both themes."""
    (path := folder / "page.html").write_text(render(journal))
    said = subprocess.check_output((*BROWSER, "file", path.as_uri(), *pictures), timeout=500)
    seen: dict[str, Any] = json.loads(said)
    assert (seen["requests"], seen["errors"], seen["violations"]) == ([], [], [])
    assert seen["phone_width"] == 380
    return {**seen, "size_bytes": path.stat().st_size}


def test_the_incident_is_read_hovered_zoomed_and_saved(tmp_path: Path) -> None:
    journal = Journal(header(incident("r1").plan, 1_790_000_000.0, 0.0), story(), cut=False)
    seen = looked_at(journal, tmp_path, tmp_path / "report")
    assert (seen["without_script"], seen["saved"]) == ("FAIL exit code 99", "fail")
    assert seen["tip"] == "0:08  14:13:27Z\ncp-1: about 0\nmgmt-1: about 0"
    whole, zoomed, again = seen["axes"]
    assert (zoomed[::2], again) == (whole[2:], whole)
    for name in ("report-light.png", "report-dark.png"):
        shutil.copy(tmp_path / name, ROOT / "docs" / "pictures")


def test_a_suite_is_opened_by_clicks(tmp_path: Path) -> None:
    seen = looked_at(suite(), tmp_path)
    assert (seen["without_script"], seen["rows"]) == ("FAIL exit code 99", [0, 2])


def test_hostile_names_are_text(tmp_path: Path) -> None:
    assert "<img src=x" in looked_at(hostile(), tmp_path)["tip"]


@pytest.mark.parametrize("title", ["FAIL: demo on lab", "NOT UP TO DATE"])
def test_a_live_page_comes_to_the_verdict_or_says_that_it_is_old(tmp_path: Path, title: str) -> None:
    path = written(tmp_path, j.loading(), 8.0)
    with ExitStack() as serving:
        argv = (*BROWSER, "live", serving.enter_context(served(Pages(path).now, 0)))
        with subprocess.Popen((*argv, tmp_path / "live"), stdout=subprocess.PIPE) as browser:
            assert browser.stdout is not None
            assert browser.stdout.readline() == b"open\n"
            if title.startswith("FAIL"):
                append(path, j.aborted()[len(j.loading()) :])
            else:
                serving.close()
            seen = json.loads(browser.stdout.read())
    assert (seen["title"], seen["requests"], seen["violations"]) == (title, [], [])


def test_evidence_page(tmp_path: Path, record: Callable[[object], None]) -> None:
    """An hour of ten hosts."""
    seen = looked_at(soak(), tmp_path)
    assert seen["first_paint_s"] < 1.0
    record({key: seen[key] for key in ("size_bytes", "first_paint_s", "requests", "violations")})
