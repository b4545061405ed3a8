"""Each signal to `stressor run` becomes one stop event, or is ignored."""

import queue
import signal
from collections.abc import Iterator

import pytest

from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import StopReason
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.state import Stage
from stressor.load.run.loop import install_signal_handlers
from tests.support.controller_scenario import ControllerScenario
from tests.support.fake_clock import ManualClock


@pytest.fixture(autouse=True)
def restore_handlers() -> Iterator[None]:
    numbers = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
    before = {number: signal.getsignal(number) for number in numbers}
    yield
    for number, handler in before.items():
        signal.signal(number, handler)


class FakeScreen:
    leave_count = 0

    def leave(self) -> None:
        self.leave_count += 1


def send_signals(*numbers: signal.Signals) -> tuple[list[ev.StopRequested], int]:
    """Return the stop events and how often the screen was left."""
    events: queue.SimpleQueue[ev.Event] = queue.SimpleQueue()
    screen = FakeScreen()
    install_signal_handlers(ManualClock(3.0), events, screen.leave)
    for number in numbers:
        signal.raise_signal(number)
    stops: list[ev.StopRequested] = []
    while not events.empty():
        event = events.get()
        assert isinstance(event, ev.StopRequested)
        stops.append(event)
    return stops, screen.leave_count


def test_first_ctrl_c_requests_a_stop() -> None:
    (stop,), leave_count = send_signals(signal.SIGINT)
    assert (stop.at_s, stop.reason, leave_count) == (3.0, StopReason.OPERATOR, 0)


def test_a_second_ctrl_c_leaves_the_screen_only() -> None:
    stops, leave_count = send_signals(signal.SIGINT, signal.SIGINT, signal.SIGINT)
    assert (len(stops), leave_count) == (1, 2)


def test_sigterm_stops_with_reason_terminated() -> None:
    (stop,), leave_count = send_signals(signal.SIGTERM)
    assert (stop.reason, stop.detail, leave_count) == (StopReason.TERMINATED, "SIGTERM", 0)


def test_sighup_is_ignored_and_ctrl_c_still_works() -> None:
    stops, leave_count = send_signals(signal.SIGHUP, signal.SIGINT)
    assert ([stop.reason for stop in stops], leave_count) == ([StopReason.OPERATOR], 0)


@pytest.mark.parametrize(
    ("reason", "code"),
    [
        (StopReason.OPERATOR, ExitCode.INTERRUPTED),
        (StopReason.TERMINATED, ExitCode.TERMINATED),
        (StopReason.ABORTED_ELSEWHERE, ExitCode.BREACH),
        (StopReason.LATE_TICK, ExitCode.BREACH),
    ],
)
def test_every_stop_reason_aborts_and_the_first_is_kept(reason: StopReason, code: ExitCode) -> None:
    """For example, Ctrl-C after a laptop has resumed."""
    scenario = ControllerScenario().advance_to_loading().request_stop(reason)
    assert scenario.is_at(Stage.ABORTING)
    scenario.request_stop(StopReason.OPERATOR if reason is not StopReason.OPERATOR else StopReason.TERMINATED)
    assert scenario.state.stop is not None
    assert scenario.state.stop.reason is reason
    scenario.report_proofs().report_cleaned()
    assert (scenario.exit_code, scenario.count_effects(fx.StartLoad)) == (code, 1)
