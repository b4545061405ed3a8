"""No test of `stressor init` asks DNS."""

import pytest

from stressor.access.inventory import ssh_client


@pytest.fixture(autouse=True)
def fail_name_lookups(monkeypatch: pytest.MonkeyPatch) -> None:
    def look_up_addresses(name: str, timeout_s: float) -> tuple[str, ...]:
        raise ssh_client.ResolutionError(f"DNS cannot resolve `{name}`")

    monkeypatch.setattr(ssh_client, "look_up_addresses", look_up_addresses)
