"""Lab errors and their exit codes."""

from stressor.base.errors import ExitCode, Refused, StressorError


class LabError(StressorError):
    """A lab step failed. The message has the command and its output."""


class LabRefused(LabError, Refused):
    """The machine or its state does not allow the step; nothing was started."""

    exit_code = ExitCode.REFUSED

    def __init__(self, message: str) -> None:
        super().__init__(message, code="lab-precondition-failed")


class LabUnhealthy(LabError):
    """The lab is running but unhealthy."""

    exit_code = ExitCode.FAILED
