"""Notifications of a nightly run, for chat and for programs."""

import json
from dataclasses import replace

import pytest

from stressor.core.tonight import Ack
from stressor.report.changepoints import Context
from stressor.report.night import Night
from stressor.report.notices import MOST, Event, Notice, as_json, notices, render_slack_messages
from tests.history.nights import CPU, FIXED, READY, SLOWER
from tests.report.test_night import _night

ASKED, BUILD = "phases/nightly.yaml --inventory staging.yaml", "https://ci.example.org/now"
HOSTILE = "<!channel> *x* `code` ```\n@here & <https://evil.example|click> \x1b[2J ä"


def events(found: Night) -> list[Event]:
    return [one.event for one in notices(found, ASKED, BUILD)]


def slack_texts(night, *events):
    return [json.loads(body)["text"] for body in render_slack_messages(night, events)]


def test_on_most_nights_nobody_is_told_anything() -> None:
    assert events(_night(SLOWER + 2)) == [], "a regression is notified only when it is first confirmed"
    assert events(_night(FIXED + 2)) == []


def test_each_change_is_a_message_of_its_own_with_its_first_build() -> None:
    assert events(_night(SLOWER)) == [Event.SUSPECTED] * 2
    resolved = notices(_night(FIXED + 1), ASKED, BUILD)
    assert [one.event for one in resolved] == [Event.RESOLVED] * 2
    assert {one.link for one in resolved} == {f"https://ci.example.org/{FIXED}"}
    found = notices(_night(SLOWER + 1), ASKED, BUILD)
    cpu = next(one for one in found if one.change["metric"] == CPU)
    assert cpu.event is Event.CONFIRMED
    assert cpu.link == f"https://ci.example.org/{SLOWER}"
    assert cpu.lines[:2] == (
        f"{CPU} +28.6%: 0.25 -> 0.3215",
        f"since run r{SLOWER}, 2026-10-19T14:13:20Z, p < 1e-15",
    )
    assert "changed: kubelet v1.33.4 -> v1.34.0 on node1, node2" in cpu.lines


def test_what_was_accepted_is_not_told() -> None:
    ack = Ack(READY, f"r{SLOWER}", "issue 12", 1801353600.0)
    (found,) = notices(_night(SLOWER + 1, (ack,)), ASKED, BUILD)
    assert found.change["metric"] == CPU


@pytest.mark.parametrize(
    ("code", "event", "said"),
    [
        (3, Event.UNMEASURED, "no run, exit code 3, nothing measured: the run was refused"),
        (98, Event.ALIVE, "LOAD MAY BE ALIVE"),
        (137, Event.ALIVE, "its load is not proven dead"),
    ],
)
def test_a_night_without_measurement_is_told_with_what_was_asked_for(code: int, event: Event, said: str) -> None:
    (found,) = notices(Night(code, 1.0), ASKED, BUILD)
    assert (found.event, found.link) == (event, BUILD)
    assert said in found.lines[0]
    assert found.lines[-1] == f"arguments: {ASKED}"
    assert ("next: stressor abort" in found.lines) is (event is Event.ALIVE)


def test_many_changes_are_no_flood() -> None:
    found = notices(_night(SLOWER + 1, more=MOST + 4), ASKED, BUILD)
    assert [one.event for one in found[MOST:]] == [Event.MORE]
    assert found[MOST].lines == ("6 more: see `stressor changepoints`",)


def test_in_a_chat_hostile_names_are_text() -> None:
    """No mention, markup or link survives."""
    where = replace(Night(0, 1.0), context=Context(HOSTILE, HOSTILE))
    (text,) = slack_texts(where, Notice(Event.CONFIRMED, (HOSTILE,), f"{BUILD}|x>"))
    title, fence, *code, end = text.split("\n")
    assert (title, fence, end) == ("*stressor: Regression confirmed*", "```", "```")
    assert len(code) == 2
    assert not set("<>`\x1b").intersection("".join(code))
    assert code[1] == (
        "&lt;!channel&gt; *x* 'code' ''' @\u200bhere &amp; &lt;https:\u200b//evil.example|click&gt; \\x1b[2J \\xe4"
    )


def test_a_build_is_a_link_and_a_long_text_is_cut() -> None:
    notice = Notice(Event.CONFIRMED, ("&" * 9999,), f"{BUILD}?a=1&b=2")
    (text,) = slack_texts(Night(0, 1.0), notice)
    assert text.endswith(f"&amp;...\n```\n<{BUILD}?a=1&amp;b=2>")
    assert len(text) < 4000


def test_a_night_with_many_regressions_is_one_chat_message():
    regressed = _night(SLOWER + 1, more=MOST + 4)
    (text,) = slack_texts(regressed, *notices(regressed, ASKED, BUILD))
    assert text.count("Regression confirmed") == MOST
    assert "6 more: see `stressor changepoints`" in text


@pytest.mark.parametrize("filler", ["&", "@", "x"])
def test_the_longest_night_fits_three_chat_messages(filler):
    notice = Notice(Event.CONFIRMED, (filler * 5000,) * 3, f"{BUILD}?{'&' * 1900}")
    texts = slack_texts(Night(0, 1.0), *[notice] * (MOST + 2))
    assert len(texts) == 3
    assert max(map(len, texts)) < 4000
    assert "".join(texts).count("Regression confirmed") == MOST + 2


def test_a_long_line_does_not_cut_off_the_abort_command():
    (text,) = slack_texts(Night(98, 1.0), Notice(Event.ALIVE, ("<" * 5000, "next: stressor abort")))
    assert "next: stressor abort" in text


@pytest.mark.parametrize("address", ["HTTP://a.example", "ftp://a.example", "WWW.a.example"])
def test_addresses_in_chat_text_are_broken_up(address):
    (text,) = slack_texts(Night(0, 1.0), Notice(Event.CONFIRMED, (address,)))
    assert address not in text
    assert address in text.replace("\u200b", "")


def test_programs_get_the_figures_and_the_text_as_it_was() -> None:
    found = _night(SLOWER + 1)
    notice = next(one for one in notices(found, ASKED, BUILD) if one.change["metric"] == READY)
    said = json.loads(as_json(found, notice))
    assert {key: said[key] for key in ("schema_version", "event", "cluster", "suite", "run")} == {
        "schema_version": 1,
        "event": "regression_confirmed",
        "cluster": "lab",
        "suite": "nightly",
        "run": f"r{SLOWER + 1}",
    }
    assert (said["run_exit_code"], said["exit_code"]) == (0, 8)
    change = said["change"]
    assert (change["before"], change["after"], change["ratio"]) == (2.0, 3.0, 1.5)
    assert (change["first_run"], change["resolved_by_run"]) == (f"r{SLOWER}", None)
    assert json.loads(as_json(found, Notice(Event.MORE, (HOSTILE,))))["text"] == HOSTILE
