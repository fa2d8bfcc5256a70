"""Record the README's animation from the demo's first example: a button switches the lamps, the
leader loses power, the others carry on, and the old leader catches up.
"""

import pathlib

from PIL import Image, ImageDraw, ImageFont, ImageQt

from raftnow.host_ui.viewer import qt, theme
from raftnow.host_ui.viewer.window import Window
from rigs.docs.screenshots import STEP_MS, click_button, pause, wait_until_calm, window_of

NAME = "lamp.gif"
SIZE = 1280, 640  # the viewer's size in pixels
CAPTION_HEIGHT = 52  # the caption's height in pixels


def shoot(path: pathlib.Path) -> None:
    """Run the demo, and save the film as `path`. Raises UserError."""
    frames = []
    with window_of(theme.LIGHT, SIZE) as (_, window):

        def record(ms: int, caption: str) -> None:
            """Let the demo run for `ms`, and add a frame with this `caption` at every step."""
            for _ in range(ms // STEP_MS):
                pause(STEP_MS)
                frame = _capture_frame(window, caption)
                is_still = frames and frame == frames[-1]
                # Equal frames share one image, which saves much memory.
                frames.append(frames[-1] if is_still else frame)

        def distance_to_leader(node: int) -> float:
            boxes = window.topology.boxes
            leader = qt.not_null(window.model.leader())
            return (boxes[node].center() - boxes[leader].center()).manhattanLength()

        def press_a_button() -> int:
            """Press the button of the follower farthest from the leader, and return its id."""
            node = max(window.model.followers(), key=distance_to_leader)
            click_button(window, node)
            return node

        # The captions replace the demo's banner.
        qt.not_null(window.demo).setMaximumHeight(0)
        wait_until_calm(window)
        leader = qt.not_null(window.model.leader())

        record(1500, f"Five nodes share the state of a lamp. Node {leader} leads.")
        node = press_a_button()
        record(3300, f"A button is pressed on node {node}. All nodes log the write.")
        window.faults.switch(leader, on=False)
        record(3900, "The leader loses power. The others elect a new one.")
        node = press_a_button()
        record(3300, f"A button is pressed on node {node}. Four nodes carry on.")
        window.faults.switch(leader, on=True)
        record(3600, f"Node {leader} returns, and catches up.")

    # If all frames share one palette, the file needs to hold only what changes between them.
    colours = _palette(frames[::10])
    first, *others = [frame.quantize(palette=colours, dither=Image.Dither.NONE) for frame in frames]
    first.save(path, save_all=True, append_images=others, duration=STEP_MS, loop=0)


def _palette(frames: list[Image.Image]) -> Image.Image:
    """Build one palette for all `frames`, and return it as an image. Rare colours are kept."""
    width, height = frames[0].size
    sheet = Image.new("RGB", (width, height * len(frames)))
    for number, frame in enumerate(frames):
        sheet.paste(frame, (0, number * height))
    return sheet.quantize(255, Image.Quantize.FASTOCTREE)


def _capture_frame(window: Window, caption: str) -> Image.Image:
    """Return one frame of the animation: the `window`, above the `caption`."""
    width, height = SIZE
    frame = Image.new("RGB", (width, height + CAPTION_HEIGHT), theme.DARK.panel)
    frame.paste(ImageQt.fromqpixmap(window.grab()))
    caption_centre = width // 2, height + CAPTION_HEIGHT // 2
    font = ImageFont.load_default(24)
    ImageDraw.Draw(frame).text(caption_centre, caption, theme.DARK.text, font, anchor="mm")
    return frame
