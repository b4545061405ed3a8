"""A judgement that is kept until the next night, with what it stands on: where that has changed, it
is not used."""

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
    """What was said of a metric when its history had so many `nights`. `digest` is of their values
    and of the rules."""

    nights: int
    digest: str
    judgement: Judgement


def keep(nights: Sequence[Night], rules: Rules, judgement: Judgement) -> Kept:
    """What `judge` said of these nights, to be given to `judge_on` later."""
    return Kept(len(nights), _digest(nights, rules), judgement)


def judge_on(nights: Sequence[Night], rules: Rules, known: Kept | None) -> Judgement:
    """As `judge`, and in a fraction of its time where `known` is of the same nights, or of the
    first of them.

    All of them count, and not only those that are settled: whether a night was an outlier, up to
    20 later ones have said.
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
