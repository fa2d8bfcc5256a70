"""Record the README's animation from the demo's first example: a button switches on all
lamps, then the leader loses power.
"""

import pathlib
import time
from itertools import pairwise

from PIL import Image, ImageDraw, ImageFont, ImageQt
from PyQt6.QtCore import QTimer

from raftnow.host_ui.viewer import theme
from rigs.docs.screenshots import pause, press, wait, window_of

NAME = "lamp.gif"
FRAME_MS = 100
SIZE = 1366, 740  # of the viewer, pixels
HEIGHT = 60  # of the caption, pixels
INK = "#1b2027"


def shoot(path: pathlib.Path) -> None:
    """Run the demo, and save the film as `path`. Raises UserError."""
    shots, words = [], ""
    with window_of(theme.LIGHT, SIZE) as (_, window):
        model, topology = window.model, window.topology

        def lit():
            nodes = topology.scene.nodes.values()
            return all(p["level"] for b in nodes for p in b.parts if p["kind"] == "lamp")

        press(window)
        pause(1000)  # the cards reach their places
        leader = model.leader()
        timer = QTimer()
        timer.timeout.connect(lambda: shots.append((topology.grab(), words, time.monotonic())))
        timer.start(FRAME_MS)
        words = "Node %d leads. All lamps are off." % leader
        pause(2000)
        other = next(node for node in model.node_ids() if node != leader)
        words = "Somebody presses the button of node %d." % other
        for value in (1, 0):
            topology.touched.emit(other, 0, value)
        wait(lit, "all lamps")
        pause(2500)
        words = "Node %d, the leader, loses its power." % leader
        window.faults.inject("kill %d" % leader)
        pause(2000)
        wait(lambda: model.leader() not in (None, leader), "the next leader")
        words = "Node %d leads now. The other lamps have stayed on." % model.leader()
        pause(3500)
        timer.stop()
    size = shots[0][0].width(), shots[0][0].height() + HEIGHT  # later shots may be less high
    frames = [_frame(size, *shot[:2]) for shot in shots]
    # On a busy host, the timer fires late.
    lasts_ms = [*(round(1000 * (b[2] - a[2])) for a, b in pairwise(shots)), FRAME_MS]
    colours = frames[-1].quantize(128)  # one palette: the file is a third as big
    first, *others = [frame.quantize(palette=colours, dither=Image.Dither.NONE) for frame in frames]
    first.save(path, save_all=True, append_images=others, duration=lasts_ms, loop=0)


def _frame(size, topology, words):
    """Return one frame of the animation: the `topology` view with the caption `words`."""
    above = ImageQt.fromqpixmap(topology)
    frame = Image.new("RGB", size, above.getpixel((0, 0)))
    frame.paste(above)
    middle = size[0] // 2, size[1] - HEIGHT // 2
    ImageDraw.Draw(frame).text(middle, words, INK, ImageFont.load_default(22), anchor="mm")
    return frame
