"""Each signal to `stressor run` becomes one stop event, or is ignored."""

import queue
import signal
from collections.abc import Iterator

import pytest

from stressor.cli.signals import on_signals
from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.core.state import Stage
from stressor.errors import ExitCode
from stressor.model import StopReason
from stressor.testing.clock import ManualClock
from stressor.testing.story import Story


@pytest.fixture(autouse=True)
def handlers() -> Iterator[None]:
    numbers = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
    before = {number: signal.getsignal(number) for number in numbers}
    yield
    for number, handler in before.items():
        signal.signal(number, handler)


class Screen:
    left = 0

    def leave(self) -> None:
        self.left += 1


def after(*numbers: signal.Signals) -> tuple[list[ev.StopRequested], int]:
    """Return the stop events and how often the screen was left."""
    events: queue.SimpleQueue[ev.Event] = queue.SimpleQueue()
    screen = Screen()
    on_signals(ManualClock(3.0), events, screen.leave)
    for number in numbers:
        signal.raise_signal(number)
    told: list[ev.StopRequested] = []
    while not events.empty():
        event = events.get()
        assert isinstance(event, ev.StopRequested)
        told.append(event)
    return told, screen.left


def test_ctrl_c_once_asks_to_stop_and_verify() -> None:
    (stop,), left = after(signal.SIGINT)
    assert (stop.at_s, stop.reason, left) == (3.0, StopReason.OPERATOR, 0)


def test_a_second_ctrl_c_leaves_the_screen_only() -> None:
    told, left = after(signal.SIGINT, signal.SIGINT, signal.SIGINT)
    assert (len(told), left) == (1, 2)


def test_sigterm_has_a_reason_of_its_own() -> None:
    (stop,), left = after(signal.SIGTERM)
    assert (stop.reason, stop.detail, left) == (StopReason.TERMINATED, "SIGTERM", 0)


def test_a_terminal_that_hangs_up_stops_nothing_and_ctrl_c_still_works() -> None:
    told, left = after(signal.SIGHUP, signal.SIGINT)
    assert ([stop.reason for stop in told], left) == ([StopReason.OPERATOR], 0)


@pytest.mark.parametrize(
    ("reason", "code"),
    [
        (StopReason.OPERATOR, ExitCode.INTERRUPTED),
        (StopReason.TERMINATED, ExitCode.TERMINATED),
        (StopReason.ABORTED_ELSEWHERE, ExitCode.BREACH),
        (StopReason.LATE_TICK, ExitCode.BREACH),
    ],
)
def test_each_reason_goes_the_one_way_and_keeps_its_name(reason: StopReason, code: ExitCode) -> None:
    """For example, Ctrl-C after a laptop has resumed."""
    story = Story().to_loading().stop(reason)
    assert story.is_at(Stage.ABORTING)
    story.stop(StopReason.OPERATOR if reason is not StopReason.OPERATOR else StopReason.TERMINATED)
    assert story.state.stop is not None
    assert story.state.stop.reason is reason
    story.proven().cleaned()
    assert (story.exit_code, story.count(fx.StartLoad)) == (code, 1)
