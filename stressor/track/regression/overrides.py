"""Parse the detection rules that are given on the command line."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace

from stressor.base.errors import ConfigError
from stressor.base.stats.changepoint import DetectionRules, WorseDirection
from stressor.track.regression.model import RunHistory, apply_default_precision
from stressor.track.tables.model import normalize_text
from stressor.track.tables.records import parse_precision, parse_worse


@dataclass(frozen=True, slots=True)
class RuleOverrides:
    """Detection rules from the command line: per metric, and `defaults` for metrics without other rules."""

    defaults: DetectionRules
    worse: Mapping[str, WorseDirection]
    precision: Mapping[str, float]
    has_default_precision: bool = False

    @classmethod
    def from_options(cls, directions: Sequence[str], precisions: Sequence[str], max_p: float) -> RuleOverrides:
        """Raises ConfigError for a malformed option."""
        worse, default_worse = _parse_rule_option("--worse", directions, parse_worse)
        precision, default_precision = _parse_rule_option("--precision", precisions, parse_precision)
        defaults = DetectionRules(default_precision or 0.0, default_worse or WorseDirection.EITHER, max_p)
        return cls(defaults, worse, precision, has_default_precision=default_precision is not None)

    def apply_to(self, history: RunHistory) -> RunHistory:
        """Return the history with the per-metric overrides applied. One for a metric applies to all of its series."""
        metrics = dict(history.metrics)
        for name, metric in history.metrics.items():
            rules = metric.rules
            has_precision = metric.has_precision or self.has_default_precision
            for key in (metric.family, name):
                worse, precision = self.worse.get(key, rules.worse), self.precision.get(key, rules.precision)
                rules = replace(rules, worse=worse, precision=precision)
                has_precision = has_precision or key in self.precision
            metrics[name] = apply_default_precision(replace(metric, rules=rules, has_precision=has_precision))
        return replace(history, metrics=metrics)


DEFAULT_RULES = RuleOverrides(DetectionRules(), {}, {})


def _parse_rule_option[T](
    option: str, arguments: Sequence[str], parse: Callable[[object], T]
) -> tuple[dict[str, T], T | None]:
    """Return the values given for named metrics, and the default."""
    named: dict[str, T] = {}
    default: T | None = None
    for argument in arguments:
        name, _, value = argument.rpartition("=")
        try:
            if name:
                named[normalize_text(name)] = parse(value)
            else:
                default = parse(value)
        except ValueError as error:
            raise ConfigError((f"{option} {argument}: {error}",)) from error
    return named, default
