"""API server signals."""

import pytest

from stressor.engine.signals.apiserver import READYZ_SIGNALS, parse_readyz
from stressor.engine.signals.unknown import build_unknown_samples
from tests.support.paths import FIXTURE_DIR

FAILED = (FIXTURE_DIR / "apiserver" / "etcd_failed.txt").read_bytes()


def test_status_200_is_ready() -> None:
    ready, took = parse_readyz(200, b"ok", 0.012, source="cp-1", at_s=3.0)
    assert (ready.signal, ready.value, ready.source, ready.at_s) == ("apiserver_ready", 1.0, "cp-1", 3.0)
    assert (took.signal, took.value) == ("apiserver_readyz_s", 0.012)


def test_unready_names_the_failed_checks() -> None:
    ready, took = parse_readyz(500, FAILED, 0.8, source="cp-1", at_s=3.0)
    assert ready.value == 0.0
    assert ready.detail == ("/readyz returned 500: etcd failed: reason withheld; shutdown failed: reason withheld")
    assert took.value == 0.8


@pytest.mark.parametrize("status", [429, 500, 503])
def test_an_answer_that_is_not_200_is_unready(status: int) -> None:
    ready, _ = parse_readyz(status, "", 0.1, source="cp-1", at_s=3.0)
    assert ready.value == 0.0
    assert str(status) in ready.detail


@pytest.mark.parametrize("status", [401, 403, 404])
def test_denied_request_is_unknown(status: int) -> None:
    ready, took = parse_readyz(status, "", 0.1, source="cp-1", at_s=3.0)
    assert ready.value is None
    assert "access denied" in ready.detail
    assert took.value == 0.1


def test_complaint_38_no_answer_is_unknown_and_not_unready() -> None:
    samples = build_unknown_samples(READYZ_SIGNALS, "cp-1", 3.0, "no answer within 1 s")
    assert {s.signal for s in samples} == {spec.name for spec in READYZ_SIGNALS}
    assert [(s.value, s.detail) for s in samples] == [(None, "no answer within 1 s")] * 2
