"""Record the README's animation from the demo's first example: a button switches the lamps, the
leader loses power, and the others elect a new one and carry on.
"""

import pathlib

from PIL import Image, ImageQt

from raftnow.host_ui.viewer.widgets import qt, theme
from tests.rigs.docs import screenshots
from tests.rigs.docs.screenshots import a_follower, click, open_sessions, pause, press_button

NAME = "lamp.gif"
SIZE = 1180, 680  # px
FRAME_MS = 2 * screenshots.STEP_MS


def shoot(path: pathlib.Path) -> None:
    """Run the demo, and save the film as `path`. Raises UserError."""
    frames = []
    with screenshots.window_of(theme.DARK, SIZE) as (_, window):

        def record(ms: int) -> None:
            for _ in range(ms // FRAME_MS):
                pause(window, FRAME_MS)
                frames.append(ImageQt.fromqpixmap(window.grab()).convert("RGB"))

        qt.not_null(window.demo).note_obeyed()
        leader = qt.not_null(window.model.leader())
        open_sessions(window, *(node for node in window.model.node_ids() if node != leader))

        record(1200)
        press_button(window, a_follower(window))
        record(3300)
        click(window, window.topology.switch_of(leader).center())
        record(6300)
        press_button(window, a_follower(window))
        record(3900)

    # If all frames share one palette, the file needs to hold only what changes between them.
    colours = _palette(frames[::10])
    first, *others = [frame.quantize(palette=colours, dither=Image.Dither.NONE) for frame in frames]
    first.save(path, save_all=True, append_images=others, duration=FRAME_MS, loop=0)


def _palette(frames: list[Image.Image]) -> Image.Image:
    """Build one palette for all `frames`, and return it as an image. Rare colours are kept."""
    width, height = frames[0].size
    sheet = Image.new("RGB", (width, height * len(frames)))
    for number, frame in enumerate(frames):
        sheet.paste(frame, (0, number * height))
    return sheet.quantize(255, Image.Quantize.FASTOCTREE)
