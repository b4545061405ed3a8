import json
import shlex
import sys
from collections.abc import Mapping
from dataclasses import dataclass

from stressor import wire
from stressor.errors import ExitCode
from stressor.model import PROVEN, HostProof, HostState

SCHEMA_VERSION = 1


@dataclass(frozen=True, slots=True)
class AbortResult:
    """The data of an abort's JSON result.

    `cluster` is None with --host. `jobs_suspended` is None if the API was not asked or timed out. `late_until_unix_s`
    is None if no host confirmed that it kills late-starting load.
    """

    code: ExitCode
    cluster: str | None
    run: str
    proofs: Mapping[str, HostProof]
    took_s: float
    jobs_suspended: bool | None
    next_command: str
    late_until_unix_s: float | None = None


def format_current_command() -> str:
    """Return the command line that started this abort."""
    return shlex.join(("stressor", *sys.argv[1:]))


def format_command_without_run() -> str:
    """Return the same command line without --run."""
    args = sys.argv[1:]
    remaining = [
        arg
        for previous, arg in zip(("", *args), args, strict=False)
        if "--run" not in (arg, previous) and not arg.startswith("--run=")
    ]
    return shlex.join(("stressor", *remaining))


def format_abort_json(result: AbortResult) -> str:
    """Format the result as JSON.

    The verdict is `fail` with survivors, `unknown` with any other unproven host or an unknown run, else `pass`. `run`
    is null for all runs.
    """
    document = {
        "schema_version": SCHEMA_VERSION,
        "verdict": "unknown" if result.code is ExitCode.USAGE else _compute_verdict(result.proofs),
        "exit_code": int(result.code),
        "next_command": result.next_command,
        "cluster": result.cluster,
        "run": None if result.run == "all" else result.run,
        "took_s": round(result.took_s, 3),
        "jobs_suspended": result.jobs_suspended,
        "late_until_unix_s": result.late_until_unix_s,
        "hosts": [{**wire.to_dict(p), "proven": p.state in PROVEN} for p in result.proofs.values()],
    }
    return json.dumps(document, indent=2) + "\n"


def _compute_verdict(proofs: Mapping[str, HostProof]) -> str:
    states = {proof.state for proof in proofs.values()}
    if HostState.SURVIVORS in states:
        return "fail"
    return "pass" if states and states <= PROVEN else "unknown"
