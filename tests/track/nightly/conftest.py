"""Fixtures for the tests of `nightly`."""

import pytest

from tests.support.http_recorder import serve_recorder


@pytest.fixture
def receiver(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    monkeypatch.setenv("STRESSOR_CONFIG", "/dev/null")
    with serve_recorder() as recorder:
        (tmp_path / "url").write_text(recorder.url)
        (tmp_path / "notify.yaml").write_text("webhooks: [{name: hook, format: json, url: {file: url}}]")
        yield recorder
