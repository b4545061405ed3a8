import pytest


@pytest.fixture(autouse=True)
def hide_ssh_settings(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a failed login, preflight reads the user's ssh_config. The lab's files are in the real home directory."""
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    if "lab" not in request.fixturenames and request.node.get_closest_marker("lab") is None:
        monkeypatch.setenv("HOME", str(tmp_path_factory.getbasetemp()))
