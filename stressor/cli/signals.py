import signal
import threading
from collections.abc import Callable

from stressor.common.clock import Clock
from stressor.controller import events as ev
from stressor.controller.events import EventQueue
from stressor.model import StopReason


def install_signal_handlers(clock: Clock, events: EventQueue, leave_screen: Callable[[], None]) -> None:
    """Make Ctrl-C and SIGTERM stop the run and verify the kill. Ignore SIGHUP.

    A second Ctrl-C only calls `leave_screen`; the kill and its proof continue.
    """
    interrupted = threading.Event()

    def handle_interrupt(_signal: int, _frame: object) -> None:
        if interrupted.is_set():
            leave_screen()
            return
        interrupted.set()
        detail = "Ctrl-C (a second Ctrl-C only closes the display)"
        events.put(ev.StopRequested(clock.now_s(), StopReason.OPERATOR, detail))

    def handle_termination(_signal: int, _frame: object) -> None:
        events.put(ev.StopRequested(clock.now_s(), StopReason.TERMINATED, "SIGTERM"))

    signal.signal(signal.SIGINT, handle_interrupt)
    signal.signal(signal.SIGTERM, handle_termination)
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
