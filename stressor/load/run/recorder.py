"""Write a run's notes and facts to its journal, and show the operator those that matter."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from stressor.base.common.clock import BootClock
from stressor.base.common.log import Logger
from stressor.engine.journal.notes import FactNote, TextNote
from stressor.engine.journal.records import MISSES_TOPIC, RecordKind
from stressor.engine.journal.writer import JournalWriter
from stressor.load.run.progress import ProgressPrinter


@dataclass(frozen=True, slots=True)
class RunRecorder:
    """Records notes and facts without printing them."""

    clock: BootClock
    journal: JournalWriter
    log: Logger

    def record_note(self, topic: str, text: str) -> None:
        self.journal.append(RecordKind.TEXT, self.clock.now_s(), TextNote(topic, text))
        self.log.info("note recorded", topic=topic, text=text)

    def record_fact(self, step: int, topic: str, data: Mapping[str, object]) -> None:
        self.journal.append(RecordKind.FACT, self.clock.now_s(), FactNote(step, topic, data))


@dataclass(frozen=True, slots=True)
class PrintingRecorder:
    """Records notes and facts, and then shows them in the run's progress."""

    recorder: RunRecorder
    printer: ProgressPrinter
    _unreported_topics: set[str] = field(default_factory=lambda: {"results"}, init=False)

    def print_line(self, text: str) -> None:
        self.printer.print_line(self.recorder.clock.now_s(), text)

    def record_note(self, topic: str, text: str) -> None:
        """Unreadable results are printed only once. Topics that are not named here are only recorded."""
        self.recorder.record_note(topic, text)
        if topic in self._unreported_topics:
            self._unreported_topics.remove(topic)
            self.print_line(f"api    cannot read results, retrying: {text}")
        elif topic == "waiting":
            self.print_line(f"api    pod is not starting on {text}")
        elif topic == MISSES_TOPIC:
            self.print_line(f"MISSED {text}")
        elif topic == "admission":
            self.print_line(f"api    {text}")
        elif topic == "probe":
            self.print_line(f"probe  {text}")
        elif topic == "late":
            self.print_line(f"late   {text}")

    def record_fact(self, step: int, topic: str, data: Mapping[str, object]) -> None:
        self.recorder.record_fact(step, topic, data)
        self.printer.observe_fact(step, topic, data, self.recorder.clock.now_s())
