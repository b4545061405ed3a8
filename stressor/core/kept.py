"""The evaluation cache. An entry is ignored if its values or rules have changed."""

from collections.abc import Sequence
from dataclasses import dataclass
from hashlib import blake2b
from math import nan
from struct import pack

from stressor import wire
from stressor.core.changepoint import Judgement, Night, Rules, judge


@wire.names("nights digest judgement")
@dataclass(frozen=True, slots=True)
class Kept:
    """The evaluation of a metric's first `point_count` points. `digest` covers their values and the rules."""

    nights: int
    digest: str
    judgement: Judgement


def keep(nights: Sequence[Night], rules: Rules, judgement: Judgement) -> Kept:
    """Build a cache entry for `detect_changes_cached`."""
    return Kept(len(nights), _digest(nights, rules), judgement)


def judge_on(nights: Sequence[Night], rules: Rules, known: Kept | None) -> Judgement:
    """Like `detect_changes`, but much faster if `cached` covers a prefix of `points`.

    The digest covers every cached point, because up to 20 later points decide whether one is an outlier.
    """
    if known is None or known.digest != _digest(nights[: known.nights], rules):
        return judge(nights, rules)
    if known.nights == len(nights):
        return known.judgement
    return judge(nights, rules, known.judgement.settled)


def _digest(nights: Sequence[Night], rules: Rules) -> str:
    values = [nan if night.value is None else night.value for night in nights]
    packed = pack(f"{len(values) + 2}d", rules.precision, rules.max_p, *values)
    return blake2b(packed, digest_size=16, person=rules.worse.encode()).hexdigest()
