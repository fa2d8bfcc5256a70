"""Copy a few lines of the demo's tour into the README. Like a screenshot, they show one run."""

from raftnow.tools.demo import tour
from tests.rigs.demo_clock import demos_in_simulated_time
from tests.rigs.docs.markup import with_parts
from tests.rigs.docs.tables import README


def take() -> None:
    """Play the tour, and update the README. Raises UserError."""
    lines = []
    with demos_in_simulated_time():
        tour.play(lines.append, seed=1)
    paragraphs = "\n".join(lines).split("\n\n")
    # The README quotes the third and fourth paragraphs.
    write, failover = paragraphs[2:4]
    excerpt = f"```text\n{write}\n\n{failover}\n```\n"
    README.write_text(with_parts(README, README.read_text(), {"tour": excerpt}))
