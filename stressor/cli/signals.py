import signal
import threading
from collections.abc import Callable

from stressor.core import events as ev
from stressor.engine.clock import Clock
from stressor.engine.loop import EventQueue
from stressor.model import StopReason


def on_signals(clock: Clock, events: EventQueue, leave: Callable[[], None]) -> None:
    """Make Ctrl-C and SIGTERM stop the run and verify the kill. Ignore SIGHUP.

    A second Ctrl-C only calls `leave_screen`; the kill and its proof continue.
    """
    asked = threading.Event()

    def interrupt(_signal: int, _frame: object) -> None:
        if asked.is_set():
            leave()
            return
        asked.set()
        why = "Ctrl-C (a second Ctrl-C only closes the display)"
        events.put(ev.StopRequested(clock.now_s(), StopReason.OPERATOR, why))

    def terminate(_signal: int, _frame: object) -> None:
        events.put(ev.StopRequested(clock.now_s(), StopReason.TERMINATED, "SIGTERM"))

    signal.signal(signal.SIGINT, interrupt)
    signal.signal(signal.SIGTERM, terminate)
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
