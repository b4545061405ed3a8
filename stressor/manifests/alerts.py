"""Prometheus alert rules and a Grafana dashboard for the exporter's metrics (docs/exporter.md).

Alerts aggregate by cluster and suite, so a run that both a textfile and `stressor exporter serve` report fires one
alert.
"""

from collections.abc import Iterator

from stressor.manifests.rbac import Manifest

HOURS_PER_DAY = 24
MISSING_AFTER_H = 26
"""A nightly run counts as missing after a day and two hours, by default."""
LOOKBACK_DAYS = 7
"""How long the missing-run alert keeps firing after the textfile, or its host, is gone."""
_MAX_BY_SUITE = "max by (cluster, suite)"


def build_alert_rules(missing_after_hours: int) -> Manifest:
    """Build a file for `rule_files`. A nightly run is missing if none has ended for `missing_after_hours`."""
    return {"groups": [{"name": "stressor", "rules": list(_generate_alerts(missing_after_hours))}]}


def _generate_alerts(missing_after_hours: int) -> Iterator[Manifest]:
    yield _build_alert(
        "StressorLoadNotProvenDead",
        f"{_MAX_BY_SUITE} (stressor_run_load_unproven) == 1",
        # A briefly stopped process looks like a killed one.
        "30s",
        "critical",
        "Load may be alive on {{ $labels.cluster }}: run `stressor abort --cluster {{ $labels.cluster }}` now",
        "A run of {{ $labels.suite }} exited with code 98 or was killed, and its load is not proven dead. "
        "Abort does not need the Kubernetes API. Repeat it until it exits with 0. "
        "Then rewrite the run's textfile, if it has one: stressor exporter textfile RUN --out FILE.prom",
    )
    yield _build_alert(
        "StressorRunOverdue",
        f"{_MAX_BY_SUITE} (stressor_run_deadline_timestamp_seconds) < time() "
        f"and {_MAX_BY_SUITE} (stressor_run_running) == 1",
        # A run that is stopped at its deadline has two minutes to verify the kill and clean up.
        "5m",
        "critical",
        "A run on {{ $labels.cluster }} is past its deadline: run `stressor abort --cluster {{ $labels.cluster }}`",
        "All load of {{ $labels.suite }} should have ended at {{ $value | humanizeTimestamp }}. "
        "`stressor status` shows its current stage.",
    )
    days = max(LOOKBACK_DAYS, 4 * missing_after_hours // HOURS_PER_DAY)
    ended = f"last_over_time(stressor_run_end_timestamp_seconds[{days}d])"
    yield _build_alert(
        "StressorNightMissing",
        f"time() - {_MAX_BY_SUITE} ({ended}) > {missing_after_hours} * 3600",
        "15m",
        "warning",
        "No run of {{ $labels.suite }} on {{ $labels.cluster }} has ended for "
        "{{ $value | humanizeDuration }}: check why none started",
        "Check the timer or CI job that starts it. `stressor preflight` shows whether a run would be refused now.",
    )
    yield _build_alert(
        "StressorNightNotPassed",
        f'{_MAX_BY_SUITE} (stressor_run_verdict{{verdict!="pass"}}) == 1',
        "1m",
        "warning",
        "The last run of {{ $labels.suite }} on {{ $labels.cluster }} did not pass: see `stressor report`",
        "It failed, was stopped, or produced no valid measurement.",
    )
    yield _build_alert(
        "StressorRegressionConfirmed",
        'max by (cluster, suite, metric) (stressor_regression{standing="confirmed"}) == 1',
        "1m",
        "warning",
        "{{ $labels.metric }} has regressed on {{ $labels.cluster }}: find the first bad run with "
        "`stressor changepoints --cluster {{ $labels.cluster }} --suite {{ $labels.suite }}`",
        "More than one nightly run shows the regression, and none has resolved it. "
        "Fix the reported change, or acknowledge it in the --ack file.",
    )

    yield _build_alert(
        "StressorRunNotShown",
        "max(stressor_unreadable_journals) > 0",
        "5m",
        "warning",
        "A run's journal is damaged, so its state is unknown: see `stressor status`",
        "No other alert covers that run. If load may be alive, run `stressor abort`, which needs no journal.",
    )


def _build_alert(name: str, query: str, pending_for: str, severity: str, summary: str, description: str) -> Manifest:
    return {
        "alert": name,
        "expr": query,
        "for": pending_for,
        "labels": {"severity": severity},
        "annotations": {"summary": summary, "description": description},
    }
