"""Check that a host can prove in time that it has no load.

The check runs the kill script of an abort for a new, random run ID, which no process carries. The script gets a
temporary state directory, so it cannot cancel another run or leave a tombstone.
"""

from stressor.base.common.checks import Check, CheckFinding, ScriptOutput, build_script_argv, join_scripts, parse_facts
from stressor.base.model.outcomes import HostState
from stressor.safety.guard import protocol
from stressor.safety.guard.script import SCAN_LIMIT_S, build_kill_command

NAME = "scan"
_CHECK = Check(NAME)
MAX_PROOF_S = SCAN_LIMIT_S / 2
"""Preflight times two scans without load. An abort needs a third, to find the load, and competes with it for CPU."""
_SIZE_FRAME = "host-size"
_SIZE_SCRIPT = """\
set -- /proc/[0-9]*
echo "processes=$#"
echo "mounts=$(wc -l </proc/self/mounts)"
"""
# The trap lets the script remove its directory after a lost connection too.
_PROOF_SCRIPT = """\
trap '' HUP PIPE
state_dir=$1
shift
"$@"
rm -rf -- "$state_dir"
"""
_SLOW_REMEDY = "move pods off the host, remove leaked processes and mounts, or reduce its CPU load"
_UNVERIFIED_REMEDY = "fix the host's other failures, and look for CPU starvation and processes in state D"


def build_command(unique_id: str) -> tuple[str, ...]:
    """Count the host's processes and mounts, then run a proof. The counts arrive even if the proof hangs."""
    run = f"preflight-{unique_id}"
    state_dir = f"/run/.stressor-{run}"
    kill_argv = build_kill_command(run, "preflight", 0.0, state_dir=state_dir)
    size_script = build_script_argv(_SIZE_FRAME, _SIZE_SCRIPT)
    proof_script = build_script_argv(NAME, _PROOF_SCRIPT, state_dir, *kill_argv)
    return join_scripts((size_script, proof_script))


def evaluate_output(output: ScriptOutput, waited_s: float) -> CheckFinding:
    """FAIL unless the host gave a clean proof within MAX_PROOF_S. `waited_s` is the duration of the whole command."""
    host, stdout = output.host, output.text or ""
    limit_and_size = f"(limit {MAX_PROOF_S:g} s) with {_describe_host_size(stdout)}"
    proof = _find_last_proof(stdout)
    if proof is None:
        problem = output.problem or "the output was incomplete"
        reason = f"no proof after {waited_s:.1f} s {limit_and_size}: {problem}"
        return _CHECK.fail_unknown(reason, _UNVERIFIED_REMEDY, host, code="scan-unknown")
    if proof.state is not HostState.CLEAN:
        text = f"a test proof was {proof.state} after {waited_s:.1f} s {limit_and_size}: {proof.detail}"
        return _CHECK.fail(text, _UNVERIFIED_REMEDY, host, code="scan-unverified")
    text = f"a test proof took {proof.took_s:.1f} s {limit_and_size}"
    if proof.took_s > MAX_PROOF_S:
        text += f": under load, an abort may exceed its {SCAN_LIMIT_S:g} s"
        return _CHECK.fail(text, _SLOW_REMEDY, host, code="scan-too-slow")
    return _CHECK.ok(text, host)


def _find_last_proof(stdout: str) -> protocol.ProofLine | None:
    """Return None for truncated output, because only the script's last proof counts."""
    if parse_facts(NAME, stdout) is None:
        return None
    for line in reversed(stdout.splitlines()):
        message = protocol.parse_guard_line(line)
        if isinstance(message, protocol.ProofLine):
            return message
    return None


def _describe_host_size(stdout: str) -> str:
    facts = parse_facts(_SIZE_FRAME, stdout)
    if facts is None:
        return "uncounted processes and mounts"
    processes = facts.get_last("processes") or "uncounted"
    mounts = facts.get_last("mounts") or "uncounted"
    return f"{processes} processes and {mounts} mounts"
