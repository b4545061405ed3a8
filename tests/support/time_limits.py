"""A pytest plugin that lists, after a run, the tests that used more than half of their time limit.

Machines differ by a factor of two, so such a test would time out on a slower one. It does not fail here, because this
may be the slower one.
"""

from collections import defaultdict
from itertools import chain

import pytest
from pytest_timeout import Settings


def pytest_timeout_set_timer(item: pytest.Item, settings: Settings) -> None:
    """Reports carry these properties, also from parallel workers. Returning None lets pytest-timeout set its timer."""
    item.user_properties += [("limit_s", settings.timeout), ("func_only", settings.func_only)]


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    used_s, limits_s = defaultdict(float), {}
    for report in chain.from_iterable(terminalreporter.stats.values()):
        if not isinstance(report, pytest.TestReport):
            continue
        properties = dict(report.user_properties)
        if "limit_s" in properties and (report.when == "call" or not properties["func_only"]):
            used_s[report.nodeid] += report.duration
            limits_s[report.nodeid] = properties["limit_s"]

    for test, limit_s in sorted(limits_s.items()):
        if used_s[test] > limit_s / 2:
            terminalreporter.write_line(
                f"NEAR LIMIT {test} took {used_s[test]:.0f} s of {limit_s:g} s: shorten it, or raise its timeout"
            )
