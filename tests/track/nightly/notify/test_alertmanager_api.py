"""Alertmanager API requests and responses."""

import json

import pytest

from stressor.measure.notify.silence_rules import (
    AlertMatcher,
    build_silence_body,
    parse_silence_id,
    require_negative_matchers,
)

ID = "6d8f1a2e-4e5c-4c7b-9b46-1f9d3c3f7a10"


def test_silence_is_backdated_and_has_an_end() -> None:
    matchers = (AlertMatcher("cluster", "staging"), AlertMatcher("job", "etcd", False, True))
    body = json.loads(build_silence_body(matchers, "why", 1_790_000_000.0, 1_790_000_275.5))
    assert body["matchers"] == [
        {"name": "cluster", "value": "staging", "isRegex": False, "isEqual": True},
        {"name": "job", "value": "etcd", "isRegex": True, "isEqual": False},
    ]
    assert body["startsAt"] == "2026-09-21T13:13:20.000+00:00"
    assert body["endsAt"] == "2026-09-21T14:17:55.500+00:00"


def status_body(version):
    return json.dumps({"versionInfo": {"version": version}}).encode()


@pytest.mark.parametrize("version", ["0.22.0", "v0.32.1", "2.10.0"])
def test_only_versions_with_negative_matchers_are_accepted(version):
    require_negative_matchers(200, status_body(version))
    with pytest.raises(ValueError, match=r"version 0\.21: upgrade it to 0\.22"):
        require_negative_matchers(200, status_body("0.21.0"))


@pytest.mark.parametrize(
    ("status", "hint"),
    [
        (401, "`token`"),
        (403, "monitoring-alertmanager-edit"),
        (302, "redirects are not followed"),
        (404, "path prefix"),
        (503, "unavailable"),
        (500, ""),
    ],
)
def test_an_http_error_is_reported_with_its_status_not_as_an_old_version(status, hint):
    with pytest.raises(ValueError, match=f"HTTP {status}.*{hint}") as raised:
        require_negative_matchers(status, status_body("0.25.0"))
    assert "version" not in str(raised.value)
    with pytest.raises(ValueError, match=f"HTTP {status}.*{hint}"):
        parse_silence_id(status, b"")


@pytest.mark.parametrize("body", [b"", b"[]", b"{}", b'{"versionInfo": 7}', b"[" * 9999])
def test_malformed_response_raises_value_error(body: bytes) -> None:
    with pytest.raises(ValueError, match="200 without a version"):
        require_negative_matchers(200, body)
    with pytest.raises(ValueError, match="HTTP 200"):
        parse_silence_id(200, body)


def test_silence_id_is_parsed_or_error_is_quoted() -> None:
    assert parse_silence_id(200, json.dumps({"silenceID": ID}).encode()) == ID
    with pytest.raises(ValueError, match='400: "end time'):
        parse_silence_id(400, b'"end time can\'t be\nin the past"')
    with pytest.raises(ValueError, match="HTTP 200"):
        parse_silence_id(200, b'{"silenceID": "../alerts"}')
