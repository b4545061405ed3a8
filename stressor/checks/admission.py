"""Check admission of the run's objects, and namespaces left by earlier runs.

A dry run passes through the same webhooks and policies as a real creation, but needs an existing namespace. Acceptance
in a substitute namespace shows that nothing forbids the object everywhere; a rejection may be specific to that
namespace.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from stressor.checks.base import Finding, Level, unknown

NAME = "admission"
LEVELS = ("privileged", "baseline", "restricted")
"""Pod Security Admission levels, from least to most strict."""
_SHOWN_CHARACTERS = 400


@dataclass(frozen=True, slots=True)
class Trial:
    """A dry run. `accepted` is None if undecided; `message` gives the reason for that or for a rejection.

    `security_level` is a namespace's pod-security.kubernetes.io/enforce label after admission.
    `in_substitute_namespace` means that it did not run in the run's namespace.
    """

    kind: str
    namespace: str
    name: str
    accepted: bool | None
    message: str = ""
    warnings: tuple[str, ...] = ()
    security_level: str | None = None
    stand_in: bool = False


def judge(security_level: str, trials: Sequence[Trial]) -> tuple[Finding, ...]:
    """Evaluate dry runs. `security_level` is the level that the run's namespace requests.

    A rejection is FAIL. An undecided dry run is WARN: it cannot be fixed before the run, and load that is rejected
    later does not start.
    """
    if not trials:
        remedy = "stressor preflight --only admission"
        return (unknown(NAME, "", Level.FAIL, "no dry run was made", remedy, code="admission-not-tested"),)
    findings = (finding for trial in trials for finding in _trial(security_level, trial))
    return (*_level(security_level), *findings)


def _level(wanted: str) -> Iterator[Finding]:
    text = f"the run's namespace enforces pod security level {wanted}"
    if wanted == LEVELS[-1]:
        yield Finding(NAME, "", Level.PASS, text)
    else:
        why = "because a phase uses hostPath or hostNetwork"
        remedy = "use an emptyDir or storage_class instead of host_path, and `path: pod` for network load"
        yield Finding(NAME, "", Level.WARN, f"{text}, {why}", remedy, code="privileged-namespace")


def _trial(wanted: str, trial: Trial) -> Iterator[Finding]:
    what = f"{trial.kind} {trial.name}" + (f" in {trial.namespace}" if trial.namespace else "")
    said = _one_line(trial.message)
    ask = f"run kubectl create --dry-run=server with a similar {trial.kind}"
    if trial.accepted is None:
        yield unknown(
            NAME, "", Level.WARN, f"the dry run of {what} had no result: {said}", ask, code="dry-run-undecided"
        )
    elif not trial.accepted and trial.stand_in:
        why = f"{what} was rejected in a substitute namespace, and the run's may reject it too: {said}"
        yield unknown(NAME, "", Level.WARN, why, ask, code="dry-run-rejected-in-substitute")
    elif not trial.accepted:
        remedy = f"satisfy the policy or exempt stressor from it; to test, {ask}"
        yield Finding(NAME, "", Level.FAIL, f"{what} is rejected: {said}", remedy, code="admission-rejected")
    else:
        yield from _accepted(wanted, trial, what)


def _accepted(wanted: str, trial: Trial, what: str) -> Iterator[Finding]:
    stead = " (a substitute for the run's namespace)" if trial.stand_in else ""
    found = (*_changed(wanted, trial), *_warned(trial, what))
    yield from found or (Finding(NAME, "", Level.PASS, f"{what} is accepted{stead}"),)


def _changed(wanted: str, trial: Trial) -> Iterator[Finding]:
    """Check whether a webhook changes the namespace's Pod Security level."""
    stored = trial.security_level
    if trial.kind != "Namespace" or stored == wanted:
        return
    remedy = "kubectl get mutatingwebhookconfigurations"
    if stored not in LEVELS:
        text = f"admission leaves the namespace without a valid security level ({stored or 'label removed'})"
        yield Finding(NAME, "", Level.WARN, text, remedy, code="security-level-removed")
        return
    stricter = LEVELS.index(stored) > LEVELS.index(wanted)
    text = f"admission changes the pod security level from {wanted} to {stored}"
    text = f"{text}: load pods would be rejected" if stricter else text
    yield Finding(NAME, "", Level.FAIL if stricter else Level.WARN, text, remedy, code="security-level-changed")


def _warned(trial: Trial, what: str) -> Iterator[Finding]:
    for warning in dict.fromkeys(trial.warnings):
        remedy = f"review the cluster's admission policies and kubectl explain {trial.kind.lower()}"
        yield Finding(NAME, "", Level.WARN, f"{what}: {_one_line(warning)}", remedy, code="admission-warning")


def _one_line(text: str) -> str:
    """Collapse and truncate a webhook's message."""
    line = " ".join(text.split())
    return line if len(line) <= _SHOWN_CHARACTERS else f"{line[:_SHOWN_CHARACTERS]}..."
