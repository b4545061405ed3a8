"""Find the lasting part of a name that differs in each run: `aws` in `aws-1042`, or `coredns` in a pod's name.

Such a name never repeats, so it cannot tell series apart. Its stem can, and is offered as the label `NAME.stem`.
"""

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace

from stressor.track.tables.model import Record
from stressor.track.tables.series import MIN_ALTERNATIONS, count_returns

STEM_SUFFIX = ".stem"
MIN_NAMES_PER_WORD = 5
"""A word in fewer names may repeat by chance."""

_UUID_OR_TIME = re.compile(
    r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|20\d\d-\d\d-\d\d([T _-]\d\d([:_-]?\d\d){1,2}Z?(?![^\W_]))?"
)
_WORD = re.compile(r"(?:[^\W_]|\.)+")

Stems = Mapping[str, str]
"""The stem of each name."""


def find_label_stems(records: Sequence[Record]) -> dict[str, Stems]:
    """Return the stems of each label that has several side by side. `records` are in time order."""
    columns: dict[str, list[str]] = {}
    for record in records:
        for label, name in _list_names(record).items():
            columns.setdefault(label, []).append(name)
    label_stems = {}
    for label, names in columns.items():
        if stems := _find_stems(names):
            label_stems[label] = stems
    return label_stems


def add_stem_labels(records: Sequence[Record], label_stems: Mapping[str, Stems]) -> list[Record]:
    """Give each record the label `NAME.stem` for each label in `label_stems`."""
    if not label_stems:
        return list(records)
    labelled = []
    for record in records:
        labels = dict(record.labels)
        for label, name in _list_names(record).items():
            if label in label_stems:
                labels[label + STEM_SUFFIX] = label_stems[label][name]
        labelled.append(replace(record, labels=labels))
    return labelled


def _list_names(record: Record) -> dict[str, str]:
    return {"run": record.run, "build_url": record.build_url, **record.labels}


def _find_stems(names: Sequence[str]) -> Stems:
    """Return nothing unless the names, which are in time order, have stems that alternate."""
    distinct_names = set(names)
    if len(distinct_names) < 2 * MIN_NAMES_PER_WORD:
        return {}
    words = {name: _WORD.findall(_UUID_OR_TIME.sub(" ", name)) for name in distinct_names}
    name_counts: Counter[str] = Counter()
    for name_words in words.values():
        name_counts.update(set(name_words))
    # The pods of one run share a hash, so a word must also occur both early and late.
    third = len(names) // 3
    early_words = {word for name in set(names[:third]) for word in words[name]}
    late_words = {word for name in set(names[-third:]) for word in words[name]}
    lasting_words = {word for word in early_words & late_words if name_counts[word] >= MIN_NAMES_PER_WORD}
    stems = {}
    for name, name_words in words.items():
        stems[name] = "-".join(word for word in name_words if word in lasting_words)
    if len(set(stems.values())) * MIN_NAMES_PER_WORD > len(distinct_names):
        return {}
    returns = count_returns([()] * len(names), [stems[name] for name in names])
    return stems if returns >= MIN_ALTERNATIONS else {}
