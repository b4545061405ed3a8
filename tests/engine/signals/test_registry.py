"""The list of signals."""

import re

from stressor.engine.signals.registry import SIGNALS


def test_names_are_unique_and_end_in_a_unit() -> None:
    names = [spec.name for spec in SIGNALS]
    assert len(set(names)) == len(names)
    flags = {"etcd_has_leader", "etcd_is_leader", "apiserver_ready", "health_check_ok", "health_check_status"}
    assert [n for n in names if n not in flags and not re.search(r"_(s|count|ratio|bytes)$", n)] == []
