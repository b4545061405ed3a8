"""Alert rules for the Prometheus that is told of runs (docs/exporter.md).

Each goes by cluster and suite alone: two sources that tell of one run, a file and `stressor
exporter serve`, make one alert.
"""

from collections.abc import Iterator

from stressor.manifests.rbac import Manifest

DAY_HOURS = 24
MISSING_AFTER_H = 26
"""A nightly run counts as missing after a day and two hours, by default."""
MEMORY_DAYS = 7
"""For so long a night is missed after its file, or the machine with it, is gone."""
_BY = "max by (cluster, suite)"


def rules(missing_after_hours: int) -> Manifest:
    """A file for `rule_files`. A night is missing when no run has ended for so many hours."""
    return {"groups": [{"name": "stressor", "rules": list(_rules(missing_after_hours))}]}


def _rules(missing_after_hours: int) -> Iterator[Manifest]:
    yield _alert(
        "StressorLoadNotProvenDead",
        f"{_BY} (stressor_run_load_unproven) == 1",
        # A process that was only stopped for a moment looks like one that was killed.
        "30s",
        "critical",
        "Load may be alive on {{ $labels.cluster }}: run `stressor abort --cluster {{ $labels.cluster }}` now",
        "A run of {{ $labels.suite }} is over (exit code 98, or it was killed), and nobody has "
        "proven its load dead. An abort needs no Kubernetes API. Repeat it until it ends with 0. "
        "Then write its textfile anew, if it has one: "
        "stressor exporter textfile RUN --out FILE.prom",
    )
    yield _alert(
        "StressorRunOverdue",
        f"{_BY} (stressor_run_deadline_timestamp_seconds) < time() and {_BY} (stressor_run_running) == 1",
        # A run that is stopped at its deadline has two minutes to prove and clean.
        "5m",
        "critical",
        "A run on {{ $labels.cluster }} goes on after its deadline: run "
        "`stressor abort --cluster {{ $labels.cluster }}`",
        "All load of {{ $labels.suite }} should have ended at {{ $value | humanizeTimestamp }}. "
        "`stressor status` says what it is at.",
    )
    days = max(MEMORY_DAYS, 4 * missing_after_hours // DAY_HOURS)
    ended = f"last_over_time(stressor_run_end_timestamp_seconds[{days}d])"
    yield _alert(
        "StressorNightMissing",
        f"time() - {_BY} ({ended}) > {missing_after_hours} * 3600",
        "15m",
        "warning",
        "No run of {{ $labels.suite }} on {{ $labels.cluster }} has ended for "
        "{{ $value | humanizeDuration }}: see why none began",
        "Look at the timer or the CI job that starts it. `stressor preflight` says whether a run would be refused now.",
    )
    yield _alert(
        "StressorNightNotPassed",
        f'{_BY} (stressor_run_verdict{{verdict!="pass"}}) == 1',
        "1m",
        "warning",
        "The last run of {{ $labels.suite }} on {{ $labels.cluster }} did not pass: see why by `stressor report`",
        "It failed, was stopped, or measured nothing that counts.",
    )
    yield _alert(
        "StressorRegressionConfirmed",
        'max by (cluster, suite, metric) (stressor_regression{standing="confirmed"}) == 1',
        "1m",
        "warning",
        "{{ $labels.metric }} has become worse on {{ $labels.cluster }}: see since when by "
        "`stressor changepoints --cluster {{ $labels.cluster }} --suite {{ $labels.suite }}`",
        "More than one night shows it, and none has resolved it. Mend what it names as changed, or "
        "accept it in the file of --ack.",
    )

    yield _alert(
        "StressorRunNotShown",
        "max(stressor_unreadable_journals) > 0",
        "5m",
        "warning",
        "The journal of a run is damaged, and nobody is told how that run stands: see why by `stressor status`",
        "No other alert goes by that run. `stressor abort` needs no journal, if load may be alive.",
    )


def _alert(name: str, query: str, lasting: str, severity: str, summary: str, description: str) -> Manifest:
    return {
        "alert": name,
        "expr": query,
        "for": lasting,
        "labels": {"severity": severity},
        "annotations": {"summary": summary, "description": description},
    }
