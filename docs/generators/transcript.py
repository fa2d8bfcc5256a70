"""Copy a few lines of the demo's tour into the README. Like a screenshot, they show one run."""

from docs.generators.markup import with_parts
from docs.generators.tables import README
from raftnow.tools.demo import tour
from tests.rigs.simulated_time.demo_clock import demos_in_simulated_time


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
