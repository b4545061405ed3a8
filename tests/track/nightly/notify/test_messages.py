"""Notifications of a nightly run, for chat and for programs."""

import json
from dataclasses import replace

import pytest

from stressor.measure.notify.messages import (
    Notification,
    NotificationEvent,
    render_json_notification,
    render_slack_messages,
)
from stressor.track.nightly.notifications import MAX_METRIC_NOTIFICATIONS, build_notifications
from stressor.track.nightly.notifier import build_source
from stressor.track.nightly.result import NightlyResult
from stressor.track.regression.ack_matching import Ack
from tests.support.regression_history import CPU, FIXED, READY, SLOWER
from tests.support.stored_runs import build_run
from tests.track.nightly.test_render import build_nightly_result, copy_cpu_metric

COMMAND_LINE, BUILD = "regression --inventory staging.yaml", "https://ci.example.org/now"
HOSTILE = "<!channel> *x* `code` ```\n@here & <https://evil.example|click> \x1b[2J ä"


def list_events(nightly: NightlyResult) -> list[NotificationEvent]:
    return [item.event for item in build_notifications(nightly, COMMAND_LINE, BUILD)]


def render_slack_texts(nightly, *notifications):
    return [json.loads(body)["text"] for body in render_slack_messages(build_source(nightly), notifications)]


def test_unchanged_status_sends_no_notification() -> None:
    assert list_events(build_nightly_result(SLOWER + 2)) == [], (
        "a regression is notified only when it is first confirmed"
    )
    assert list_events(build_nightly_result(FIXED + 2)) == []


def test_metrics_with_one_first_run_share_a_notification_that_leads_with_the_version() -> None:
    assert list_events(build_nightly_result(SLOWER)) == [NotificationEvent.SUSPECTED]
    (resolved,) = build_notifications(build_nightly_result(FIXED + 1), COMMAND_LINE, BUILD)
    assert (resolved.event, resolved.link) == (NotificationEvent.RESOLVED, f"https://ci.example.org/{FIXED}")
    (confirmed,) = build_notifications(build_nightly_result(SLOWER + 1), COMMAND_LINE, BUILD)
    assert (confirmed.event, confirmed.link) == (NotificationEvent.CONFIRMED, f"https://ci.example.org/{SLOWER}")
    assert confirmed.lines[:5] == (
        "changed: kubelet v1.33.4 -> v1.34.0 on node1, node2",
        f"{CPU} 0.2501 -> 0.324 (+30%); its bound is 10 %",
        f"{READY} 2 -> 3 (+50%); its bound is 10 %",
        f"since run r{SLOWER}, 2026-10-19T14:13:20Z",
        f"next: stressor compare r{SLOWER - 1} r{SLOWER}",
    )


def test_acknowledged_regression_is_not_notified() -> None:
    ack = Ack(READY, f"r{SLOWER}", "issue 12", 1801353600.0)
    assert list_events(build_nightly_result(SLOWER + 1, (ack,))) == []


@pytest.mark.parametrize(
    ("code", "event", "message"),
    [
        (3, NotificationEvent.UNMEASURED, "no run, exit code 3, nothing measured: the run was refused"),
        (98, NotificationEvent.LOAD_MAY_BE_ALIVE, "LOAD MAY BE ALIVE"),
        (137, NotificationEvent.LOAD_MAY_BE_ALIVE, "its load is not proven dead"),
    ],
)
def test_run_without_measurements_is_notified_with_its_arguments(
    code: int, event: NotificationEvent, message: str
) -> None:
    (notification,) = build_notifications(NightlyResult(code, 1.0), COMMAND_LINE, BUILD)
    assert (notification.event, notification.link) == (event, BUILD)
    assert message in notification.lines[0]
    assert notification.lines[-1] == f"arguments: {COMMAND_LINE}"
    assert ("next: stressor abort" in notification.lines) is (event is NotificationEvent.LOAD_MAY_BE_ALIVE)


def build_separate_regressions(count: int) -> NightlyResult:
    """Return a night with `count` updates, each with another first run."""
    nightly = build_nightly_result(SLOWER + 1)
    update = nightly.updates[0]
    updates = [replace(update, first=replace(update.first, position=run)) for run in range(count)]
    return replace(nightly, updates=updates)


def test_notifications_are_capped() -> None:
    notifications = build_notifications(build_separate_regressions(MAX_METRIC_NOTIFICATIONS + 6), COMMAND_LINE, BUILD)
    assert [item.event for item in notifications[MAX_METRIC_NOTIFICATIONS:]] == [NotificationEvent.MORE]
    assert notifications[MAX_METRIC_NOTIFICATIONS].lines == ("6 more: run stressor changepoints",)


def test_many_metrics_of_one_regression_do_not_cut_off_the_next_command() -> None:
    names = [f"{HOSTILE}{index}_s" for index in range(50)]
    regressed = build_nightly_result(SLOWER + 1, edit_run=lambda run: copy_cpu_metric(run, *names))
    (text,) = render_slack_texts(regressed, *build_notifications(regressed, COMMAND_LINE, BUILD))
    assert "and 47 more in density" in text
    assert "next: stressor compare" in text


def test_hostile_names_are_escaped_in_chat() -> None:
    """No mention, markup or link survives."""
    nightly = NightlyResult(0, 1.0, run=replace(build_run(1, suite=HOSTILE), cluster=HOSTILE))
    (text,) = render_slack_texts(nightly, Notification(NotificationEvent.CONFIRMED, (HOSTILE,), f"{BUILD}|x>"))
    title, fence, *code, end = text.split("\n")
    assert (title, fence, end) == ("*stressor: Regression confirmed*", "```", "```")
    assert len(code) == 2
    assert not set("<>`\x1b").intersection("".join(code))
    assert code[1] == (
        "&lt;!channel&gt; *x* 'code' ''' @\u200bhere &amp; &lt;https:\u200b//evil.example|click&gt; \\x1b[2J \xe4"
    )


def test_a_build_is_a_link_and_a_long_text_is_cut() -> None:
    notification = Notification(NotificationEvent.CONFIRMED, ("&" * 9999,), f"{BUILD}?a=1&b=2")
    (text,) = render_slack_texts(NightlyResult(0, 1.0), notification)
    assert text.endswith(f"&amp;...\n```\n<{BUILD}?a=1&amp;b=2>")
    assert len(text) < 4000


def test_many_regressions_fit_one_chat_message():
    regressed = build_separate_regressions(MAX_METRIC_NOTIFICATIONS + 6)
    (text,) = render_slack_texts(regressed, *build_notifications(regressed, COMMAND_LINE, BUILD))
    assert text.count("Regression confirmed") == MAX_METRIC_NOTIFICATIONS
    assert "6 more: run stressor changepoints" in text


@pytest.mark.parametrize("filler", ["&", "@", "x"])
def test_largest_digest_fits_three_chat_messages(filler):
    notification = Notification(NotificationEvent.CONFIRMED, (filler * 5000,) * 3, f"{BUILD}?{'&' * 1900}")
    texts = render_slack_texts(NightlyResult(0, 1.0), *[notification] * (MAX_METRIC_NOTIFICATIONS + 2))
    assert len(texts) == 3
    assert max(map(len, texts)) < 4000
    assert "".join(texts).count("Regression confirmed") == MAX_METRIC_NOTIFICATIONS + 2


def test_a_long_line_does_not_cut_off_the_abort_command():
    (text,) = render_slack_texts(
        NightlyResult(98, 1.0), Notification(NotificationEvent.LOAD_MAY_BE_ALIVE, ("<" * 5000, "next: stressor abort"))
    )
    assert "next: stressor abort" in text


@pytest.mark.parametrize("address", ["HTTP://a.example", "ftp://a.example", "WWW.a.example"])
def test_addresses_in_chat_text_are_broken_up(address):
    (text,) = render_slack_texts(NightlyResult(0, 1.0), Notification(NotificationEvent.CONFIRMED, (address,)))
    assert address not in text
    assert address in text.replace("\u200b", "")


def test_json_notification_has_values_and_unescaped_text() -> None:
    nightly = build_nightly_result(SLOWER + 1)
    (notification,) = build_notifications(nightly, COMMAND_LINE, BUILD)
    document = json.loads(render_json_notification(build_source(nightly), notification))
    assert {key: document[key] for key in ("schema_version", "event", "cluster", "suite", "run")} == {
        "schema_version": 1,
        "event": "regression_confirmed",
        "cluster": "lab",
        "suite": "nightly",
        "run": f"r{SLOWER + 1}",
    }
    assert (document["run_exit_code"], document["exit_code"]) == (0, 8)
    change = document["change"]
    assert (change["metric"], change["metrics"]) == (CPU, [CPU, READY])
    assert (change["before"], change["after"], change["ratio"]) == pytest.approx((0.25, 0.324, 1.296), rel=2e-3)
    assert (change["first_run"], change["resolved_by_run"]) == (f"r{SLOWER}", None)
    assert (
        json.loads(render_json_notification(build_source(nightly), Notification(NotificationEvent.MORE, (HOSTILE,))))[
            "text"
        ]
        == HOSTILE
    )
