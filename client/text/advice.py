"""The parts of advice, and its command lines in the form in which the user must type them.

A message gets its command lines from here when it is composed. Finished output is never rewritten,
because it may hold a value from the store, or a line of an app's log.
"""

import os
import re
from collections.abc import Iterable, Mapping

from raftnow.client.text.printing import node_label, shell_words

type File = str | os.PathLike[str] | None

REMEDIES_MAX = 4  # for one problem
BULLET = "  - "  # begins the line of a remedy

# One run of the `raftnow` command is about one cluster. A script may connect to several.
_chosen_file: str | None = None


def choose_cluster(file: str) -> None:
    """Let all later advice name the cluster `file`. Pass "" if commands find it by themselves."""
    global _chosen_file
    _chosen_file = file


def cluster_option(file: File = None) -> list[str]:
    """Return the words that select the chosen cluster or, in a script, that of `file`."""
    named = file if _chosen_file is None else _chosen_file
    return ["--cluster", str(named)] if named else []


def command_line(words: str, *values: object, file: File = None) -> str:
    """Return the quoted command line `raftnow WORDS VALUES`, for a command that takes --cluster.

    Args:
        words: Fixed words, such as "app push APP".
        values: Further arguments, which may need quotes.
        file: The cluster file. A message that a script may get must pass it.
    """
    return program("raftnow", *words.split(), *map(str, values), *cluster_option(file))


def radio_remedy(file: File) -> str:
    """Return what to do about a running board whose frames do not arrive, in the cluster `file`."""
    return f"use a powered hub, or set txpower = 8 under [settings] in {file} and flash again"


def xiao_advice(c6_nodes: Iterable[int], names: Mapping[int, str]) -> str:
    """Return the guess for a weak link of `c6_nodes`, or "". On other boards, the pin does harm."""
    labels = " or ".join(node_label(node, names.get(node)) for node in sorted(c6_nodes))
    return labels and (
        f"if {labels} is a XIAO, it has no antenna until GPIO 3 is low: on that node only, let the"
        " app begin with Pin(3, Pin.OUT, value=0). Keep it near the others until it has that app"
    )


def with_guesses(remedy: str, *guesses: str) -> str:
    """Return the plain `remedy`, followed by those `guesses` that are not empty."""
    return ". ".join([remedy, *(guess[0].upper() + guess[1:] for guess in guesses if guess)])


def with_remedies(problem: str, remedies: Iterable[str]) -> str:
    """Return `problem`, and below it each of `remedies` on a line."""
    return ("\n" + BULLET).join([f"{problem}:", *remedies])


def problems_in(message: str) -> list[tuple[str, str]]:
    """Split an error's `message` into (problem, its remedies), for each unindented line."""
    parts = [re.split(r":\s+(?:- )?", each, maxsplit=1) for each in re.split(r"\n(?! )", message)]
    return [(problem, "".join(rest).replace("\n" + BULLET, "\n")) for problem, *rest in parts]


def in_brief(message: str) -> str:
    """Return `message` as one line. If it has lists of remedies, they are left out."""
    return "; ".join(what for what, _ in problems_in(message)) if "\n" in message else message


def followed_by(error: object, sentence: str) -> str:
    """Return the message of `error`, and then `sentence`, which must not join a list."""
    return f"{error}\n{sentence}" if "\n" in str(error) else f"{error}. {sentence}"


def program(name: str, *arguments: str) -> str:
    """Return the quoted command line for one of the programs that are installed with raftnow."""
    folder = programs_under_make()  # The PATH of a user of make may lack them.
    return f"'{shell_words(f'{folder}/{name}' if folder else name, *arguments)}'"


def programs_under_make() -> str:
    """Return the folder of our programs if our Makefile has started this one, or else ""."""
    return os.environ.get("RAFTNOW_MAKE", "")
