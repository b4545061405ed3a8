"""The options that a user chose for a run, with their one parser and their one printer.

To advise a command, change the value with `replace` and print it. A new option needs a field here, and its help in
each command that takes it.
"""

import difflib
import shlex
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import KW_ONLY, Field, dataclass, field, fields, replace
from typing import Any, Literal

from stressor.base.common.phase_change import PhaseChange
from stressor.base.common.units import format_duration_literal, parse_duration
from stressor.base.errors import ConfigError

type Command = Literal["run", "plan", "preflight", "nightly"]

PROGRAM = "stressor"
_GLOBAL, _RUN, _PREFLIGHT, _NIGHTLY = (PROGRAM,), ("run",), ("preflight",), ("nightly",)
_LOAD = ("run", "plan", "preflight")


def _declare(
    flags: str, commands: tuple[str, ...], default: object = None, parse: Callable[[str], object] = str
) -> Any:
    """Declare the field of an option. `nightly` also takes each option of `run`.

    The default says what kind it is: False for a flag, 0 for a counted flag, and () for a repeatable option.
    """
    return field(default=default, metadata={"flags": flags.split(), "commands": commands, "parse": parse})


def _parse_seconds(text: str) -> float:
    try:
        return float(text)
    except ValueError:
        return parse_duration(text)


@dataclass(frozen=True, slots=True)
class RunOptions:
    """A field at its default was not chosen, and is not printed. Options are printed in this order, --inventory last.

    `phasefile` is the argument PHASEFILE. Only nightly's output format is kept, because its schedule needs it.
    """

    inventory: str | None = _declare("--inventory", _LOAD)
    image: str | None = _declare("--image", _LOAD)
    _: KW_ONLY
    phasefile: str | None = None
    election_timeout_s: float | None = _declare("--election-timeout", _LOAD, parse=_parse_seconds)
    phases: str | None = _declare("--phases", _LOAD)
    max_duration: str | None = _declare("--max-duration", ("run", "plan"))
    soak_for: str | None = _declare("--for", _LOAD)
    stages: str | None = _declare("--stages", _LOAD)
    churn: float | None = _declare("--churn", _LOAD, parse=float)
    tolerate_silence: str | None = _declare("--tolerate-silence", _LOAD)
    overrides: tuple[str, ...] = _declare("--set", _LOAD, ())
    exclude_nodes: tuple[str, ...] = _declare("--exclude-node", _LOAD, ())
    levels_from: tuple[str, ...] = _declare("--levels-from", _LOAD, ())
    pull_secret: str | None = _declare("--pull-secret", ("run", "preflight"))
    reason: str = _declare("--reason", _RUN, "")
    accept_unknown_storage: str | None = _declare("--accept-unknown-storage", _RUN)
    accept: tuple[str, ...] = _declare("--accept", _RUN, ())
    notify: str | None = _declare("--notify", ("run", "nightly"))
    requirements_file: str | None = _declare("--requirements", _LOAD)
    resume: str | None = _declare("--resume", _RUN)
    detach: bool = _declare("-d --detach", _RUN, False)
    plain: bool = _declare("--plain", _RUN, False)
    verbose: bool = _declare("-v --verbose", _RUN, False)
    debug_hang_after: float | None = _declare("--debug-hang-after", _RUN, parse=_parse_seconds)

    prepare: bool = _declare("--prepare", _PREFLIGHT, False)
    assess: bool = _declare("--assess", _PREFLIGHT, False)
    show_all: bool = _declare("--all", _PREFLIGHT, False)
    only: tuple[str, ...] = _declare("--only", _PREFLIGHT, ())

    pass_while_learning: bool = _declare("--pass-while-learning", _NIGHTLY, False)
    confirm_within: str | None = _declare("--confirm-within", _NIGHTLY)
    metrics: str | None = _declare("--metrics", _NIGHTLY)
    prometheus: str | None = _declare("--prometheus", _NIGHTLY)
    metrics_phase: tuple[str, ...] = _declare("--metrics-phase", _NIGHTLY, ())
    metrics_variables: tuple[str, ...] = _declare("--set", _NIGHTLY, ())
    step: str | None = _declare("--step", _NIGHTLY)
    token_file: str | None = _declare("--token-file", _NIGHTLY)
    ca_file: str | None = _declare("--ca-file", _NIGHTLY)
    prometheus_proxy: bool = _declare("--prometheus-proxy", _NIGHTLY, False)
    directions: tuple[str, ...] = _declare("--worse", _NIGHTLY, ())
    precisions: tuple[str, ...] = _declare("--precision", _NIGHTLY, ())
    max_p: float | None = _declare("--max-p", _NIGHTLY, parse=float)
    ack: str | None = _declare("--ack", _NIGHTLY)
    html: str | None = _declare("--html", _NIGHTLY)
    junit: str | None = _declare("--junit", _NIGHTLY)
    markdown: str | None = _declare("--markdown", _NIGHTLY)
    textfile: str | None = _declare("--textfile", _NIGHTLY)
    store: str | None = _declare("--store", _NIGHTLY)
    notify_test: bool = _declare("--notify-test", _NIGHTLY, False)
    nightly_output: str | None = _declare("-o --output", _NIGHTLY)

    config: str | None = _declare("-c --config", _GLOBAL)
    log_verbosity: int = _declare("-v --verbose", _GLOBAL, 0)
    quiet: bool = _declare("-q --quiet", _GLOBAL, False)
    log_file: str | None = _declare("--log-file", _GLOBAL)
    debug: bool = _declare("--debug", _GLOBAL, False)

    @property
    def has_overrides(self) -> bool:
        soak_options = (self.soak_for, self.tolerate_silence, self.churn, self.stages)
        return any(option is not None for option in soak_options) or bool(self.overrides)

    @property
    def is_verbose(self) -> bool:
        return self.verbose or self.log_verbosity > 0

    @property
    def accepted(self) -> Mapping[str, str]:
        """The reasons of --accept, by check."""
        return dict(text.partition("=")[::2] for text in self.accept)

    def add_settings(self, settings: Iterable[str]) -> RunOptions:
        """Add each PHASE.KEY=VALUE to --set, in place of those for the same key or a key below it."""
        overrides = self.overrides
        for setting in dict.fromkeys(settings):
            key = setting.partition("=")[0]
            replaced = [text for text in overrides if text.startswith((f"{key}=", f"{key}."))]
            is_merged = bool(replaced) and key.endswith(".tolerations")
            added = f"{key}={_merge_lists(*replaced, setting)}" if is_merged else setting
            overrides = (*(text for text in overrides if text not in replaced), added)
        return replace(self, overrides=overrides)

    def add_changes(self, changes: Iterable[PhaseChange]) -> RunOptions:
        """Add the options for each change, in place of those that it replaces."""
        options = self
        for change in changes:
            # The deadline follows a new hold, unless an option pins it to the old one.
            if change.soak_for_s is not None:
                options = replace(options, soak_for=format_duration_literal(change.soak_for_s))
                options = options._drop_settings(f"{change.phase}.hold=", f"{change.phase}.deadline=")
            if any(setting.startswith("hold=") for setting in change.settings):
                options = options._drop_settings(f"{change.phase}.deadline=")
            options = options.add_settings(f"{change.phase}.{setting}" for setting in change.settings)
        return options

    def _drop_settings(self, *prefixes: str) -> RunOptions:
        return replace(self, overrides=tuple(text for text in self.overrides if not text.startswith(prefixes)))

    def list_arguments(self, command: Command, *extra: str) -> tuple[str, ...]:
        """Return the arguments after the name of `command`, with the options that it takes, and then `extra`."""
        names = [option.name for option in _list_fields("run" if command == "nightly" else command)]
        names.sort(key=lambda name: name == "inventory")
        last: list[str] = []
        if command == "nightly":
            # Before `--`, nightly takes --set for a variable of its metrics profile.
            last += self._format_options(["overrides"])
            names.remove("overrides")
            names += [option.name for option in _list_fields(command) if option.name not in names]
        modes = [name for name in names if name in ("prepare", "assess")]
        args = list(self._format_options(modes))
        if self.phasefile is not None and self.phasefile.startswith("-"):
            last += ("--", self.phasefile) if command == "nightly" else (self.phasefile,)
        elif self.phasefile is not None:
            args.append(self.phasefile)
        args += self._format_options(name for name in names if name not in modes)
        return (*args, *extra, *(("--", *last) if last else ()))

    def list_global_arguments(self) -> tuple[str, ...]:
        """Return the arguments before the name of a command. Without --config, it could load another cluster."""
        return tuple(self._format_options(option.name for option in _list_fields(PROGRAM)))

    def format_command(self, command: Command, *extra: str) -> str:
        """Return the whole command, quoted for a shell."""
        return shlex.join((PROGRAM, *self.list_global_arguments(), command, *self.list_arguments(command, *extra)))

    def format_cluster_command(self, *words: str) -> str:
        """Return any other command that takes --inventory, such as `etcd snapshot`, for the same cluster."""
        return shlex.join((PROGRAM, *self.list_global_arguments(), *words, *self._format_options(["inventory"])))

    def format_check_command(self, *, prepare: bool = False) -> str:
        """Return the preflight with every check. With --requirements, it would assess the cluster instead."""
        options = replace(self, prepare=prepare, assess=False, requirements_file=None, show_all=False, only=())
        return options.format_command("preflight")

    def format_rerun_command(self, *changes: PhaseChange) -> str:
        """Return the command for a new run with `changes`. A resumed run would refuse them."""
        return replace(self, resume=None).add_changes(changes).format_command("run")

    def _format_options(self, names: Iterable[str]) -> Iterator[str]:
        for name in names:
            value, flag = getattr(self, name), get_flag(name)
            if value == _FIELDS[name].default:
                continue
            if isinstance(_FIELDS[name].default, int):
                yield from [flag] * value
                continue
            for item in value if isinstance(value, tuple) else (value,):
                text = item if isinstance(item, str) else repr(item).removesuffix(".0")
                # On its own, such a value could be taken for an option of nightly.
                yield from (f"{flag}={text}",) if text.startswith("-") else (flag, text)


INPUT_FILES = ("notify", "ack", "metrics", "token_file", "ca_file", "requirements_file", "pull_secret")
OUTPUT_FILES = ("junit", "markdown", "html", "textfile")
"""The fields that name a file to read, and those that name one to write."""
_FIELDS = {option.name: option for option in fields(RunOptions) if option.metadata}


def get_flag(name: str) -> str:
    """Return the option of a field, such as `--for` for `soak_for`."""
    return str(_FIELDS[name].metadata["flags"][-1])


def _list_fields(command: str) -> list[Field[Any]]:
    return [option for option in _FIELDS.values() if command in option.metadata["commands"]]


def _merge_lists(*settings: str) -> str:
    """Join YAML flow lists: a phase needs the tolerations for all of its nodes."""
    items: list[str] = []
    for setting in settings:
        value = setting.partition("=")[2].strip()
        if value.startswith("[") and value.endswith("]") and (entries := value[1:-1].strip(", ")):
            items.append(entries)
    return f"[{', '.join(dict.fromkeys(items))}]"


def map_fields_by_flag(command: str) -> dict[str, Field[Any]]:
    """Return the options that `command` itself takes, or those before any command for PROGRAM."""
    return {flag: option for option in _list_fields(command) for flag in option.metadata["flags"]}


def parse_arguments(command: Command, args: Sequence[str], *, is_lenient: bool = False) -> RunOptions:
    """Parse the arguments after the name of `command`, without reading a file. Raises ConfigError.

    With `is_lenient`, leave out what is not understood instead: a journal has the arguments of any release.
    """
    values, others, problems = _parse_options(command, args)
    if command != "nightly" and len(others) > 1:
        # They are not shown, because one may be a secret that has lost its option.
        problems.append(f"got {len(others)} arguments that belong to no option: give only PHASEFILE")
    if problems and not is_lenient:
        raise ConfigError(tuple(problems))
    if command == "nightly":
        return replace(parse_arguments("run", others, is_lenient=is_lenient), **values)
    return RunOptions(phasefile=others[0] if others else None, **values)


def parse_command_line(argv: Sequence[str], command: Command = "run") -> RunOptions | None:
    """Parse a whole command line leniently, such as that of a journal. Return None if it is of another command."""
    values, words, _ = _parse_options(PROGRAM, argv[1:])
    if words[:1] != [command]:
        return None
    return replace(parse_arguments(command, words[1:], is_lenient=True), **values)


def _parse_options(command: str, args: Sequence[str]) -> tuple[dict[str, Any], list[str], list[str]]:
    """Return the value of each field that was given, the other arguments, and the problems."""
    options, remaining = map_fields_by_flag(command), deque(args)
    values: dict[str, Any] = {}
    others, problems = [], []
    while remaining and (command != PROGRAM or remaining[0].startswith("-")):
        arg = remaining.popleft()
        flag, attached = _split_option(arg)
        if arg == "--":
            break
        if flag in options:
            try:
                values[options[flag].name] = _take_value(options[flag], attached, remaining, values)
            except ValueError as error:
                problems.append(f"{flag}: {error}")
        elif command == "nightly" or arg == "-" or not arg.startswith("-"):
            others.append(arg)
        else:
            hint = "".join(f": did you mean {name}?" for name in difflib.get_close_matches(flag, options, n=1))
            problems.append(f"No such option {flag}{hint}")
            # The next word may be its value, and must not be taken for PHASEFILE: that could start other load.
            if attached is None and remaining and not remaining[0].startswith("-"):
                remaining.popleft()
    return values, [*others, *remaining], problems


def _split_option(arg: str) -> tuple[str, str | None]:
    """Split `--for=1h` or `-ojson` into the option and the text that is attached to it."""
    if not arg.startswith("--"):
        return arg[:2], arg[2:] or None
    flag, equals, text = arg.partition("=")
    return flag, text if equals else None


def _take_value(option: Field[Any], attached: str | None, remaining: deque[str], values: Mapping[str, Any]) -> object:
    """Return the field's value after this use of its option. Raises ValueError."""
    earlier = values.get(option.name, option.default)
    if isinstance(earlier, int) and isinstance(option.default, int):
        if attached is not None:
            remaining.appendleft(f"-{attached}")  # As in -vv.
        return True if option.default is False else earlier + 1
    if attached is None and not remaining:
        raise ValueError("needs a value")
    value = option.metadata["parse"](remaining.popleft() if attached is None else attached)
    return (*earlier, value) if isinstance(earlier, tuple) else value


def build_resume_command(run: str, suite: str, argv: Sequence[str], requirements_file: str = "") -> str:
    """Repeat the options of `argv`. If another command started the run, name its suite.

    `requirements_file` replaces the one that the run was started with.
    """
    options = parse_command_line(argv) or RunOptions()
    options = replace(options, phasefile=options.phasefile or suite, resume=run)
    return replace(options, requirements_file=requirements_file or options.requirements_file).format_command("run")
