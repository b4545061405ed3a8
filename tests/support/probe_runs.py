"""Run the probe's engine in the test's process, without a controller."""

import threading
from collections.abc import Sequence

from stressor.base.model.signals import ProbeWindow
from stressor.measure.probe.engine import ProbeEngine, ProbeServer, ProbeSettings, read_boot_time_s
from stressor.measure.probe.messages import Grant

LAST_WINDOW_S = 1.2
"""Time for the last one-second window to close, and for the engine to notice."""


def measure_latency(
    servers: Sequence[ProbeServer], settings: ProbeSettings, duration_s: float
) -> tuple[ProbeWindow, ...]:
    engine = ProbeEngine(servers, settings)
    windows: list[ProbeWindow] = []
    engine.warm_up()
    engine.grant = Grant(read_boot_time_s() + duration_s, may_write=True)
    timer = threading.Timer(duration_s + settings.give_up_s + LAST_WINDOW_S, engine.stop)
    timer.start()
    try:
        engine.run(windows.extend)
    finally:
        timer.cancel()
        engine.stop()
    return tuple(windows)
