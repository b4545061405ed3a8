"""`--for-minutes`: as many test files as that time gives, in an order that a seed draws.
docs/decisions/0011 says why."""

import random
import time
from dataclasses import dataclass, field

import pytest

ALWAYS = ("tests/sim/test_sim.py", "test_the_minimum_acceptance")
"""Parts of the names of tests that come first."""


@dataclass(eq=False)
class Sampling:
    """A plugin. The test that is on when the time is over is finished."""

    seed: str
    end_s: float
    ran: list[pytest.Item] = field(default_factory=list)
    total: int = 0

    def pytest_runtestloop(self, session: pytest.Session) -> bool | None:
        if session.testsfailed or session.config.option.collectonly:
            return None
        items = sorted(session.items, key=self._turn)
        self.total = len(items)
        for item, following in zip(items, (*items[1:], None), strict=False):
            if session.shouldfail or (time.monotonic() > self.end_s and not _is_always(item)):
                break
            item.config.hook.pytest_runtest_protocol(item=item, nextitem=following)
            self.ran.append(item)
        return True

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        files = " ".join(dict.fromkeys(item.location[0] for item in self.ran))
        terminalreporter.line(f"SAMPLE of SEED={self.seed}: {files}")
        left = self.total - len(self.ran)
        terminalreporter.line(f"NOT RUN: {left} of {self.total} tests; `make test-all` runs them")

    def _turn(self, item: pytest.Item) -> float:
        return -1 if _is_always(item) else random.Random(self.seed + item.location[0]).random()


def _is_always(item: pytest.Item) -> bool:
    return any(part in item.nodeid for part in ALWAYS)
