"""Runs the user's program on simulated boards, as firmware.programs.runner does on real ones. It is
restarted after an error, and stopped if it computes for too long without a pause.

Each program has its own asyncio loop, with the clock of the simulated world.
"""

import asyncio
import sys
import traceback
from collections.abc import Callable
from math import inf

from raftnow.firmware.cluster import Cluster
from raftnow.tools.demo.fake_chip import LINES_MAX, Blocked, FakeChip, Modules

TURN_MS = 10  # a program runs this often, as in firmware.node
_ROUNDS = 8  # the asyncio loop runs at most so many times in a turn
_AGAIN_S = 1  # pause before the program is restarted after its first failure; then it doubles
_AGAIN_MAX_S = 60  # the longest pause
_WELL_S = 60  # after this time without a failure, the next one counts as the first


class Loop(asyncio.BaseEventLoop):
    """An asyncio loop with the clock `now_s()`. It never waits: `turn` does what is due."""

    def __init__(self, now_s: Callable[[], float]):
        super().__init__()
        self.time = now_s
        self._selector = self
        self._is_idle = False

    def select(self, timeout):
        """asyncio calls this to wait for files and sockets."""
        self._is_idle = timeout != 0
        self.stop()
        return ()

    def _process_events(self, events):
        pass

    def _write_to_self(self):
        pass

    def turn(self) -> None:
        outer = asyncio._get_running_loop()  # in a browser, all of this runs inside a loop
        asyncio._set_running_loop(None)
        try:
            for _ in range(_ROUNDS):
                self.run_forever()
                if self._is_idle:
                    return
        finally:
            asyncio._set_running_loop(outer)


class Run:
    """One run of a program with its `modules`, on the board of `driver`. `error`: the exception
    that has ended it."""

    def __init__(self, first: str, modules: Modules, driver, loop: Loop):
        self.error: BaseException | None = None
        self.is_over = False
        self._modules = modules
        self._loop = loop
        self._cluster = Cluster(driver, self._end)
        self._lines = 0  # lines that it has run in this turn
        loop.set_task_factory(self._task)
        loop.set_exception_handler(lambda loop, context: self._end(context.get("exception")))
        self._main = loop.create_task(self._run(first))

    async def _run(self, first):
        await self._modules.load(first).main(self._cluster)
        self.is_over = True

    def _task(self, loop, coroutine, **options):
        """Make a task. If it fails, and no other task waits for it, the program ends."""
        task = asyncio.Task(coroutine, loop=loop, **options)
        task.add_done_callback(lambda task: loop.call_soon(self._look_at, task))
        return task

    def _look_at(self, task):
        if not task.cancelled() and task._log_traceback:
            self._end(task.exception())

    def _end(self, error):
        if self.error is None:
            self.error = error

    def turn(self) -> None:
        """Do what is due. Raises Reset if the program restarts its board."""
        self._lines = 0
        before = sys.gettrace()
        sys.settrace(self._trace)
        try:
            self._cluster.call_back()
            self._loop.turn()
        except (Blocked, SystemExit) as error:
            self._end(error)
        finally:
            sys.settrace(before)

    def _trace(self, frame, event, argument):
        """Python calls this for each function call, and the function that it returns for each
        line."""
        return self._line if frame.f_code.co_filename in self._modules.names else None

    def _line(self, frame, event, argument):
        self._lines += 1
        if self._lines > LINES_MAX:
            raise Blocked
        return self._line

    def close(self) -> None:
        """Stop all tasks and callbacks."""
        self._cluster.forget_callbacks()
        for task in asyncio.all_tasks(self._loop):
            task.cancel()
        try:
            self.turn()  # runs their `finally` blocks
        except BaseException:
            pass  # it is over anyway
        self._loop.close()

    def place(self, error: BaseException) -> str:
        """The place in the program where `error` was raised: "app.py line 6"."""
        names = self._modules.names
        if isinstance(error, SyntaxError) and error.filename in names:
            return "%s line %s" % (error.filename, error.lineno)
        for place in reversed(traceback.extract_tb(error.__traceback__)):
            if place.filename in names:
                return "%s line %d" % (place.filename, place.lineno)
        return sorted(names)[0]


class Runner:
    """Runs the right program on `board`, a tools.demo.world.LiveBoard. `say(text)` is called with
    what programs print, and with their errors."""

    def __init__(self, board, say: Callable[[str], object]):
        self._board = board
        self._say = say
        self._driver = None
        self._shall_run: int | dict = 0  # a program's number, or the board's own sources
        self._sources: dict[str, bytes] = {}
        self._run: Run | None = None
        self._chip: FakeChip | None = None
        self._begin_s = 0.0  # when the program starts or has started
        self._again_s = _AGAIN_S
        self._is_well = False

    def parts(self) -> list[dict]:
        """The lamps, buttons and the like at the pins that the program uses, by pin."""
        parts = self._chip.parts if self._chip is not None and self._run is not None else {}
        return [parts[pin] for pin in sorted(parts)]

    def turn(self, driver, own: dict[str, bytes]) -> float:
        """Run the program for a moment: the one that came by radio, or else the board's `own`,
        {name: source}, whose first module has `main`. Returns for how many ms it has stopped the
        board with time.sleep(). Raises Reset."""
        shall_run = driver.programs.runs or own
        if driver is not self._driver or shall_run != self._shall_run:
            self.end()
            self._driver, self._shall_run = driver, shall_run
            self._begin_s, self._again_s = self._now_s(), _AGAIN_S
            self._sources = self._read(own)
        if not self._sources or self._now_s() < self._begin_s:
            return 0
        if self._run is None:
            self._begin()
        self._chip.held_us = 0
        self._run.turn()
        if self._run.error is not None:
            self._failed(self._run)
        elif not self._is_well and self._now_s() - self._begin_s >= _WELL_S:
            self._is_well = True
            driver.programs.works()
        return self._chip.held_us / 1000

    def _read(self, own):
        programs, sources = self._driver.programs, {}
        try:
            sources = self._board.modules() or own
            programs.started(next(iter(sources), ""))
        except ValueError as error:  # whatever a PC sends, the board goes on
            programs.started("")
            programs.failed("the new program cannot be read: %s" % error)
            programs.give_up()
        return sources

    def end(self) -> None:
        """Stop the program, as when the power is cut."""
        if self._run is not None:
            self._run.close()
            self._run = None

    def _now_s(self):
        return self._board.now_us / 1_000_000

    def _begin(self):
        board, loop = self._board, Loop(self._now_s)
        self._begin_s = self._now_s()
        self._is_well = False
        self._chip = FakeChip(
            board.mac,
            board.hands,
            board.rtc,
            lambda: board.now_us,
            lambda ms, call: loop.call_later(ms / 1000, call),
        )
        modules = Modules(self._chip, self._sources, self._say)
        self._run = Run(next(iter(self._sources)), modules, self._driver, loop)

    def touched(self, pin: int) -> None:
        """A person has changed something at this pin."""
        if self._run is not None:
            self._chip.touched(pin)

    def _complain(self, error):
        """Report an error of the program, and where it was raised."""
        place, what = self._run.place(error), getattr(error, "msg", error)
        text = "%s: %s: %s" % (place, type(error).__name__, what)
        if isinstance(error, Blocked):
            text = "%s blocked the board and was stopped: use await asyncio.sleep" % place
        self._say(text)
        self._driver.programs.failed(text)

    def _failed(self, run):
        if isinstance(run.error, SystemExit):
            self._say("the program has ended")
            self._begin_s = inf
        else:
            self._complain(run.error)
            again_s = _AGAIN_S if self._is_well else self._again_s
            if isinstance(run.error, Blocked) or again_s > _AGAIN_S:
                self._driver.programs.give_up()
            self._begin_s = inf if isinstance(run.error, Blocked) else self._now_s() + again_s
            self._again_s = min(2 * again_s, _AGAIN_MAX_S)
        self.end()
