"""The lines that a run keeps from its cleanup process."""

from stressor.run.executor import run_cleanup_process


def test_failed_cleanup_returns_first_leftover_and_last_line() -> None:
    output = "api    3 objects deleted\nLEFT   Namespace a\nLEFT   Job b\nNEXT   again\n"
    argv = ("sh", "-c", 'printf %s "$1"; exit 4', "sh", output)
    assert run_cleanup_process(argv, 20.0) == (False, "LEFT   Namespace a; NEXT   again")


def test_successful_cleanup_returns_last_output_line() -> None:
    assert run_cleanup_process(("printf", "api    nothing found\nCLEAN\n"), 20.0) == (True, "CLEAN")
