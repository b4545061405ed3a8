"""The interface of a workload kind, with parameter validation and the safety gates of every step."""

from collections.abc import Mapping
from typing import Protocol

from stressor.kube.job import LoadRequirements
from stressor.model import Gate, LoadResult, ParamValue


class Workload(Protocol):
    """A kind of load, implemented by a module.

    The other functions raise ValueError for parameters that `validate_params` rejects.
    """

    @property
    def KIND(self) -> str:  # noqa: N802 - a module's constant
        """The value of `kind` in a phase file."""
        ...

    @property
    def DEFAULTS(self) -> Mapping[str, ParamValue]:  # noqa: N802 - a module's constant
        """The default parameters."""
        ...

    @property
    def touches_storage(self) -> bool:
        """Whether it writes to storage on purpose, so that storage isolation must be proven."""
        ...

    def validate_params(self, params: Mapping[str, ParamValue]) -> tuple[str, ...]:
        """Return the errors in a step's merged parameters. Each names its parameter in backticks."""
        ...

    def get_default_gates(self) -> tuple[Gate, ...]:
        """Return the gates that this kind adds to the safety gates."""
        ...

    def get_requirements(self, params: Mapping[str, ParamValue]) -> LoadRequirements:
        """Return the resources that the load needs."""
        ...

    def build_command(self, params: Mapping[str, ParamValue], hold_s: float) -> tuple[str, ...]:
        """Return the tool's command line for `hold_s` seconds of load."""
        ...

    def parse_result(self, stdout: str, exit_code: int | None, requested_s: float, node: str) -> LoadResult:
        """Parse the tool's output and exit code on `node`."""
        ...
