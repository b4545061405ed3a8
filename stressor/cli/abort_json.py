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
class Ending:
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


def repeated() -> str:
    """Return the command line that started this abort."""
    return shlex.join(("stressor", *sys.argv[1:]))


def of_all_runs() -> str:
    """Return the same command line without --run."""
    words = sys.argv[1:]
    kept = [
        word
        for before, word in zip(("", *words), words, strict=False)
        if "--run" not in (word, before) and not word.startswith("--run=")
    ]
    return shlex.join(("stressor", *kept))


def render(ending: Ending) -> str:
    """Format the result as JSON.

    The verdict is `fail` with survivors, `unknown` with any other unproven host or an unknown run, else `pass`. `run`
    is null for all runs.
    """
    document = {
        "schema_version": SCHEMA_VERSION,
        "verdict": "unknown" if ending.code is ExitCode.USAGE else _verdict(ending.proofs),
        "exit_code": int(ending.code),
        "next_command": ending.next_command,
        "cluster": ending.cluster,
        "run": None if ending.run == "all" else ending.run,
        "took_s": round(ending.took_s, 3),
        "jobs_suspended": ending.jobs_suspended,
        "late_until_unix_s": ending.late_until_unix_s,
        "hosts": [{**wire.to_dict(p), "proven": p.state in PROVEN} for p in ending.proofs.values()],
    }
    return json.dumps(document, indent=2) + "\n"


def _verdict(proofs: Mapping[str, HostProof]) -> str:
    states = {proof.state for proof in proofs.values()}
    if HostState.SURVIVORS in states:
        return "fail"
    return "pass" if states and states <= PROVEN else "unknown"
