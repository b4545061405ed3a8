"""Check that the kubeconfig's credentials outlast the run.

Abort does not need them. Starting Jobs, watching the API servers and cleaning up do.
"""

from datetime import UTC, datetime

from stressor.common.checks import Check, CheckFinding, CheckLevel

NAME = "api-credentials"
_CHECK = Check(NAME)
CLEANUP_MARGIN_S = 600.0
"""Time after the run's worst-case end in which results are read and the namespace is deleted."""
_REMEDY = "renew the credential in the kubeconfig, or shorten the run"


def check_expiry(
    kind: str, expires_unix_s: float | None, *, now_unix_s: float, run_s: float, is_final: bool
) -> CheckFinding:
    """Check one credential against a run of at most `run_s`.

    `expires_unix_s` is None if the credential does not state its expiry. `is_final` is false if the kubeconfig has
    another credential, or a token file that may be renewed.
    """
    if expires_unix_s is None:
        return _CHECK.skip(f"the {kind} credential does not state its expiry")
    when = datetime.fromtimestamp(max(expires_unix_s, 0.0), UTC).strftime("%Y-%m-%d %H:%M UTC")
    remaining_s, level = expires_unix_s - now_unix_s, CheckLevel.FAIL if is_final else CheckLevel.WARN
    if remaining_s <= 0.0:
        remedy = "renew the credential in the kubeconfig"
        return _CHECK.report(level, f"the {kind} expired at {when}", remedy, code="credential-expired")
    if remaining_s >= run_s + CLEANUP_MARGIN_S:
        return _CHECK.ok(f"the {kind} is valid until {when}")
    text = f"the {kind} expires in {remaining_s / 60:.0f} min, at {when}"
    if remaining_s < run_s:
        return _CHECK.report(
            level, f"{text}; the run may take {run_s / 60:.0f} min", _REMEDY, code="credential-expires-during-run"
        )
    return _CHECK.warn(
        f"{text}, possibly before clean-up has finished", _REMEDY, code="credential-expires-before-cleanup"
    )
