"""The lines that a run keeps from its cleanup process."""

from stressor.engine.perform import run_child


def test_a_clean_up_that_fails_says_what_is_left() -> None:
    said = "api    3 objects deleted\nLEFT   Namespace a\nLEFT   Job b\nNEXT   again\n"
    argv = ("sh", "-c", 'printf %s "$1"; exit 4', "sh", said)
    assert run_child(argv, 20.0) == (False, "LEFT   Namespace a; NEXT   again")


def test_one_that_succeeds_its_last_word() -> None:
    assert run_child(("printf", "api    nothing found\nCLEAN\n"), 20.0) == (True, "CLEAN")
