"""The list of signals."""

import re

import pytest

from stressor.signals.registry import SIGNALS, get_signal_spec


def test_names_are_unique_and_end_in_a_unit() -> None:
    names = [spec.name for spec in SIGNALS]
    assert len(set(names)) == len(names)
    flags = {"etcd_has_leader", "etcd_is_leader", "apiserver_ready"}
    assert [n for n in names if n not in flags and not re.search(r"_(s|count|ratio)$", n)] == []


def test_lookup_returns_the_spec_or_raises_key_error() -> None:
    assert get_signal_spec("psi_io_full_ratio").period_s == 1.0
    with pytest.raises(KeyError):
        get_signal_spec("etcd_wal_fsnc_p99_s")
