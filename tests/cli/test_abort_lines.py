"""Abort progress output, and that docs/abort.md matches it."""

from pathlib import Path

import pytest

from stressor.cli.abort_ending import Backstops, Outcome, told
from stressor.cli.abort_lines import Once, Teller
from stressor.cli.abort_race import Cold, Told
from stressor.cli.abort_screen import Screen
from stressor.engine.control import Accepted, Acknowledged, Gone, Proven
from stressor.engine.sweep import Line
from stressor.model import HostProof, HostState, Survivor

PAGE = Path(__file__).parents[2] / "docs" / "abort.md"
REFUSED = "10.0.5.22 port 22 refused the connection"
FIO = (Survivor(4711, "fio", "D", "blk_mq_get_tag", 9.0),)
SILENT = HostProof("work-2", HostState.UNREACHABLE, detail=REFUSED)
STUCK = HostProof("work-3", HostState.SURVIVORS, 0, FIO, 5.1)
STOPPED = HostProof("work-1", HostState.STOPPED, 6, (), 0.4)
NOW = 1_796_181_184.0
"""03:13:04 UTC."""


def clean(name: str) -> HostProof:
    return HostProof(name, HostState.CLEAN, 0, (), 0.6)


STORY: tuple[tuple[float, Told], ...] = (
    (0.1, Accepted()),
    (0.1, Acknowledged("work-1")),
    (0.4, Proven(STOPPED)),
    (0.5, Cold(3, 1)),
    (1.0, Line(1.0, SILENT, 1, last=False)),
    (1.5, Line(1.5, clean("mgmt-1"), 1, last=True)),
    (1.6, Line(1.6, clean("work-1"), 1, last=True)),
    (2.5, Line(2.5, SILENT, 2, last=False)),
    (6.4, Line(6.4, STUCK, 1, last=False)),
)
STOPS = Backstops(NOW - 53.0, NOW + 66.0)
END = Outcome(
    {"mgmt-1": clean("mgmt-1"), "work-1": STOPPED, "work-2": SILENT, "work-3": STUCK},
    dict.fromkeys(("work-2", "work-3"), STOPS),
    {"mgmt-1": NOW + 66.4, "work-1": NOW + 66.0, "work-3": NOW - 1.0},
    NOW,
    "stressor cleanup --run r7f3a2b",
    "stressor abort",
)


class Still(Screen):
    at_s = 0.0

    def now_s(self) -> float:
        return self.at_s


def said(capfd: pytest.CaptureFixture[str], *story: tuple[float, Told], ending: bool) -> list[str]:
    screen = Still(0.0)
    teller = Teller(screen)
    for screen.at_s, happened in story:
        teller.show(happened)
    for head, text in told(END, screen.column) if ending else ():
        screen.say_all(head, text)
    screen.drain(20.0)
    return capfd.readouterr().out.splitlines()


def test_the_page_shows_what_is_said(capfd: pytest.CaptureFixture[str]) -> None:
    lines = said(capfd, *STORY, ending=True)
    page = PAGE.read_text()
    missing = [line for line in lines if f"    {line.rstrip()}\n" not in page]
    assert missing == []
    assert all(len(line) <= 64 for line in lines)


def test_the_same_word_of_a_host_is_said_once_and_at_its_end(
    capfd: pytest.CaptureFixture[str],
) -> None:
    again = [(float(n), Line(float(n), SILENT, n, last=n == 9)) for n in range(1, 10)]
    lines = said(capfd, *again, ending=False)
    assert len([line for line in lines if "UNREACHABLE" in line]) == 2
    assert lines[-2].startswith("  9.0s work-2")


def test_a_run_that_is_gone_says_why(capfd: pytest.CaptureFixture[str]) -> None:
    lines = said(capfd, (0.0, Gone("Connection refused")), ending=False)
    assert lines == ["  0.0s run process: Connection refused"]


class Api:
    def __init__(self) -> None:
        self.asked = 0
        self.at_s = 0.0

    def ask(self) -> None:
        self.asked += 1

    def once(self, *hosts: str) -> Once:
        return Once(self.ask, frozenset(hosts), lambda: self.at_s, 3.0)


def test_the_api_is_asked_when_each_host_has_had_a_word_and_once_only() -> None:
    api = Api()
    once = api.once("mgmt-1", "work-1")
    for happened, asked in (
        (Line(0.1, clean("mgmt-1"), 1, last=True), 0),
        (Line(0.1, clean("work-1"), 1, last=True), 0),
        (Cold(0, 2), 1),
        (Line(0.2, clean("work-1"), 2, last=True), 1),
    ):
        once.look(happened)
        assert api.asked == asked, happened
    once.finish()
    assert api.asked == 1


def test_the_api_is_not_left_for_a_host_that_is_silent() -> None:
    api = Api()
    once = api.once("mgmt-1", "work-1")
    once.look(Cold(0, 2))
    once.look(Line(0.1, clean("mgmt-1"), 1, last=True))
    assert api.asked == 0
    api.at_s = 3.1
    once.look(Line(3.1, SILENT, 1, last=False))
    assert api.asked == 1


def test_the_api_is_asked_at_the_end_where_nothing_happened() -> None:
    api = Api()
    api.once("mgmt-1").finish()
    assert api.asked == 1
