"""Control of the radio medium between virtual boards, including fault injection.

The medium runs in its own process (air_process.py). A request is one line with the Python literal
(name, arguments, keywords). The response is (result, None) or (None, error).
"""

import ast
import subprocess
import sys
import threading

from raftnow.tools.build import ROOT
from rigs.virtual.image import VirtualBoardError

_END_S = 5


class VirtualAir:
    """A handle to the radio medium's process. Methods may raise VirtualBoardError."""

    def __init__(self, macs: dict[str, bytes], seed: int | None = None):
        """Start the process. `macs` is {board name: MAC}; the caller may add boards to it later."""
        self._macs = macs
        self._lock = threading.Lock()
        command = [sys.executable, "-m", "rigs.virtual.air_process"]
        self._process = subprocess.Popen(
            command if seed is None else [*command, str(seed)],
            cwd=ROOT,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            process_group=0,  # so that Ctrl-C in the terminal does not terminate it
        )
        assert self._process.stdin is not None and self._process.stdout is not None
        self._requests, self._answers = self._process.stdin, self._process.stdout
        self.pid = self._process.pid
        self.port = int(self._answers.readline() or 0)
        if not self.port:
            self.close()
            raise VirtualBoardError("the radio of the virtual boards did not start: try again")

    def call(self, name, *args, **keywords):
        """Call the method `name` of rigs.virtual.air_process.AirProcess or tools.sim.air.Air."""
        with self._lock:
            try:
                print((name, args, keywords), file=self._requests, flush=True)
                result, error = ast.literal_eval(self._answers.readline())
            except (OSError, ValueError, SyntaxError):
                raise VirtualBoardError("the radio of the virtual boards has exited") from None
        if error:
            raise VirtualBoardError("the radio rejected %s: %s" % (name, error))
        return result

    def close(self):
        """Terminate the process, which kills all boards that it watches."""
        self._requests.close()
        try:
            self._process.wait(_END_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()
        self._answers.close()

    def partition(self, groups: list[list[str]]):
        """Deliver frames only within each group. A board may be in several groups, or in none."""
        self.call("partition", [[self._mac(name) for name in group] for group in groups])

    def heal(self):
        """Remove the partition."""
        self.call("heal")

    def _mac(self, name):
        if name not in self._macs:
            raise VirtualBoardError("there is no board %s" % name)
        return self._macs[name]
