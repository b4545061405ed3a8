"""The output of `stressor unlock`."""

from collections.abc import Iterator

from stressor.access.kube.model import Lease
from stressor.base.common.text import (
    RULE,
    NextStep,
    escape_unprintable,
    format_next_step,
    format_row,
    format_timestamp,
    render_json_document,
)
from stressor.base.errors import ExitCode
from stressor.load.run.unlock.service import HostLocks, UnlockResult

_VERDICTS = {ExitCode.PASS: "pass", ExitCode.LOCK_HELD: "fail", ExitCode.UNVERIFIED_HOSTS: "unknown"}


def format_unlock_text(run: str, host_locks: HostLocks, result: UnlockResult) -> Iterator[str]:
    for name, hold in host_locks.items():
        yield f"  {escape_unprintable(name):<16} {hold or 'unknown'}"
    yield RULE
    for warning in result.warnings:
        yield from format_row("WARNING", warning)
    if result.code is ExitCode.PASS:
        yield from format_row("scope", "locks and stored proofs only; no host was scanned for load")
    yield from format_row("UNLOCK" if result.code is ExitCode.PASS else "LOCKED", f"{run}: {result.text}")
    yield from format_next_step(NextStep(result.next_command))


def _serialize_lease(lease: Lease) -> dict[str, str]:
    """Times are UTC, or `?` if unknown."""
    return {
        "holder": lease.holder,
        "run": lease.run,
        "since": format_timestamp(lease.acquired_unix_s),
        "until": format_timestamp(lease.expires_unix_s),
    }


def format_unlock_json(run: str, host_locks: HostLocks, result: UnlockResult) -> str:
    document = {
        "run": run,
        "hosts": {name: str(hold or "unknown") for name, hold in host_locks.items()},
        "code": result.refusal_code,
        "detail": result.text,
        "lease": None if result.lease is None else _serialize_lease(result.lease),
        "warnings": list(result.warnings),
    }
    return render_json_document(_VERDICTS[result.code], result.code, result.next_command, document)
