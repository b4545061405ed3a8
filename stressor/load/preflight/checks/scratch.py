"""Check that the directories which load pods mount exist. A pod whose `host_path` is missing never starts."""

from collections.abc import Mapping
from dataclasses import dataclass

from stressor.base.common.checks import Check, CheckFinding, HostReading, build_script_argv
from stressor.base.model.hosts import Host

NAME = "scratch"
MISSING_CODE = "scratch-directory-missing"
_CHECK = Check(NAME)
_SCRIPT = """\
for folder; do
    [ -d "$folder" ] || echo "missing=$folder"
done
"""


@dataclass(frozen=True, slots=True)
class ScratchCheck:
    """A `HostCheck` of `paths`, which are by host name."""

    paths: Mapping[str, tuple[str, ...]]
    NAME = NAME

    def build_command(self, host: Host) -> tuple[str, ...]:
        return build_script_argv(NAME, _SCRIPT, *self.paths.get(host.name, ()))

    def evaluate_reading(self, reading: HostReading) -> tuple[CheckFinding, ...]:
        missing = reading.facts.get_all("missing")
        if not missing:
            return (_CHECK.ok("the scratch directories exist", reading.host),)
        text = f"the scratch directory {', '.join(missing)} is missing"
        return (_CHECK.fail(text, "stressor preflight --prepare", reading.host, code=MISSING_CODE),)
