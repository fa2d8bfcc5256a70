"""Record all inputs of a simulated node (frames, commands and random numbers), for a replay on the
official image.
"""

from functools import partial


class _RecordedRandom:
    """A random number generator that records what it returns."""

    def __init__(self, random, drawn):
        self._random = random
        self._drawn = drawn

    def randrange(self, n):
        number = self._random.randrange(n)
        self._drawn.append(number)
        return number

    def randbytes(self, n):
        drawn = self._random.randbytes(n)
        self._drawn.append(drawn.hex())
        return drawn


class TraceRecorder:
    """Records the inputs of `node`, a SimulatedNode that has not been started yet.

    Each item of `lines` has the time `ms`, the random numbers `draws`, the number of frames `sent`,
    and the received `frames` or a `command`. The first item of a phase also has its name.
    """

    def __init__(self, node):
        self._node = node
        self._phase = "boot"
        self._draws = []
        self.lines = []
        node.random = _RecordedRandom(node.random, self._draws)
        self._boot, node.boot = node.boot, self._on_boot
        self._step, node.step = node.step, self._on_step
        self._send, node.send = node.send, self._on_send
        self._sent = 0

    def phase(self, name):
        self._phase = name

    def _on_boot(self, now_us):
        assert not self.lines, "a trace is about one start of a node"
        self._boot(now_us)
        del self._draws[0]  # only the simulated clock uses this one
        self._note(now_us)
        replica = self._node.driver.replica
        replica.propose = partial(self._on_propose, replica.propose)

    def _on_step(self, now_us):
        before = self._node.waiting_frames()
        due_ms = self._step(now_us)
        taken = len(before) - len(self._node.waiting_frames())
        self._note(now_us, frames=[frame.hex() for frame in before[:taken]])
        return due_ms

    def _on_send(self, frame):
        self._sent += 1
        return self._send(frame)

    def _on_propose(self, propose, command, answer):
        propose(command, answer)
        self._note(self._node.now_us, command=command.hex())

    def _note(self, now_us, **what):
        line = {"ms": self._node.local_ms(now_us), "draws": self._draws[:], "sent": self._sent}
        line.update(what)
        self._draws.clear()
        self._sent = 0
        if self._phase:
            line["phase"] = self._phase
            self._phase = None
        self.lines.append(line)
