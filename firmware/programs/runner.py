"""Runs a program beside the node: the one that the cluster gave its boards, or the board's own
/app.py. Whatever the program does, the node goes on.

If a program raises, also in a callback or in a task that it has started, it is started again after
a pause. If it blocks the board for a second, or takes the memory that Wi-Fi needs, it is stopped
and not started again. The error is printed, logged, and sent to PCs.
"""

import asyncio
import gc
import io
import os
import sys
import time

import machine

from raftnow.firmware.cluster import Cluster
from raftnow.firmware.health import supervisor
from raftnow.firmware.programs import stopper
from raftnow.firmware.storage import nvs
from raftnow.firmware.storage.files import FULL
from raftnow.raft.message import const

_AGAIN_MS = const(1000)  # pause before a restart of the program; it doubles with each failure
_AGAIN_MAX_MS = const(60000)
_WELL_MS = const(60000)  # a program that has no failure for this time runs well
_SLOW_MS = const(100)  # two heartbeats: if the program runs longer without `await`, it is warned
_WARN_MS = const(10000)  # between two warnings
_LAST_TURNS = const(3)  # of a program that ends, as a task may wait for the end of another one
_LEFT_OUT = b"raftnow: "  # in RTC memory: the reason to start once without the program follows
_OURS = ("asyncio", "raftnow")  # modules that stay loaded
_ADVICE = {
    stopper.BLOCKED: "use await asyncio.sleep",
    stopper.GREEDY: "it can have 40 KB",
}
_tasks = []  # of the program


def _create_task(coroutine, create=asyncio.create_task):
    """As asyncio.create_task, which keeps no list of the tasks."""
    _tasks[:] = [task for task in _tasks if not task.done()]
    _tasks.append(create(coroutine))
    return _tasks[-1]


asyncio.create_task = asyncio.core.create_task = _create_task  # type: ignore[unknown to the stubs]


def _cancel_tasks():
    for task in _tasks:
        task.cancel()


class Runner:
    """Runs the present program beside `node`, a firmware.node.Node."""

    def __init__(self, node):
        self._node = node
        self._programs = node.driver.programs
        self._number = self._programs.runs
        self._names = ["app"]  # of the program's modules, the one with `main` first
        self._is_well = False
        self._raised = None  # the exception that has ended the program
        self._modules = _others()

    def run(self, is_start):
        """Run node and program until another program has to run. If this one is given up, run only
        the node. `is_start`: the board has just started."""
        why = None
        if self._number:
            from raftnow.firmware.programs import program_files

            try:
                self._names = program_files.mount(self._programs.files, self._number)
            except Exception as error:  # the node goes on, whatever is in the file
                why = "the new program cannot be read: %r" % error
        self._programs.started(self._names[0])
        if not is_start:
            from raftnow.firmware.health.crashes import Crashes

            Crashes(nvs.Numbers()).forget()  # crashes with the program before do not count
        elif not why:
            why = self._why_left_out()
        if why:
            self._give_up(why)
        self._keep_reserve()
        again_ms = _AGAIN_MS
        began_ms = time.ticks_ms()
        while not why and self._run_program():
            if time.ticks_diff(time.ticks_ms(), began_ms) >= _WELL_MS:
                again_ms = _AGAIN_MS
            elif again_ms > _AGAIN_MS:
                self._programs.give_up()
            print("raftnow: %s is started again in %d s" % (self._file(), again_ms // 1000))
            self._node.run(self._number, again_ms)
            again_ms = min(2 * again_ms, _AGAIN_MAX_MS)
            began_ms = time.ticks_ms()
        self._node.run(self._number)
        if self._number:
            program_files.unmount()

    def _keep_reserve(self):
        """Reserve flash for the next program, as this one may fill the rest."""
        for _ in self._programs.files.keep_reserve():
            self._node.step()

    def _file(self):
        return self._names[0] + ".py"

    def _run_program(self):
        """Run the program once. Returns True if it has raised and has to be started again."""
        if self._is_replaced():
            return False
        cluster = Cluster(self._node.driver, self._end)
        watch = stopper.Stopper(self._restart_without)
        self._raised = None
        self._is_well = False
        try:
            asyncio.run(self._run_both(cluster, watch))
        except BaseException as error:
            if not (watch.why if isinstance(error, KeyboardInterrupt) else watch.is_running):
                raise  # Ctrl-C from a person, or an error of the node
            self._raised = error
        finally:
            watch.close()
        self._clean_up(cluster)
        if stopper.is_wifi_short():
            self._restart_without(stopper.GREEDY)  # what is left of the program cannot be removed
        if self._is_replaced():
            if self._raised is not None:  # log it only: PCs would blame the next program
                supervisor.log_error(self._raised, self._file() + ": ")
            return False
        if watch.why is not None:
            self._tell_stopped(watch.why)
            return False
        if isinstance(self._raised, SystemExit):
            print("raftnow: %s has ended" % self._file())
            return False
        self._failed(self._raised)
        return True

    async def _run_both(self, cluster, watch):
        """Alternate between node and program, until the program raises or another one has to
        run."""
        node = self._node
        warning = SlowWarning(self._file())
        loop = asyncio.get_event_loop()
        loop.set_exception_handler(lambda loop, context: self._end(context["exception"]))
        _tasks.clear()  # this one is not the program's
        asyncio.create_task(self._run_main(cluster, watch))
        started_ms = time.ticks_ms()
        turns = _LAST_TURNS
        while turns:
            node.step()
            if self._raised is not None or self._is_replaced():
                _cancel_tasks()  # they still run their `finally`
                turns -= 1
            began_ms = time.ticks_ms()
            watch.begins()
            cluster.call_back()
            await asyncio.sleep_ms(0)
            watch.ends()
            _go_home()
            warning.check(began_ms)
            if not self._is_well and time.ticks_diff(began_ms, started_ms) >= _WELL_MS:
                self._note_well()

    def _is_replaced(self):
        return self._programs.runs != self._number

    def _note_well(self):
        """The program has run for a minute without an error."""
        self._is_well = True
        self._programs.works()
        self._keep_reserve()  # the program may have deleted files meanwhile

    async def _run_main(self, cluster, watch):
        try:
            watch.begins(True)
            program = __import__(self._names[0])
            watch.begins()
            await program.main(cluster)
            print("raftnow: %s has ended" % self._file())
        except Exception as error:
            self._end(error)

    def _end(self, error):
        """A part of the program has raised `error`. The rest may depend on that part: end all."""
        if self._raised is None:
            self._raised = error

    def _clean_up(self, cluster):
        """Stop what is left of the program, and free its memory."""
        cluster.forget_callbacks()
        asyncio.core.cur_task = None  # type: ignore[unknown to the stubs]
        _cancel_tasks()  # so that nobody wakes them up in the next loop
        _tasks.clear()
        asyncio.new_event_loop()
        for name in _others() - self._modules:
            del sys.modules[name]
        gc.collect()
        _go_home()

    def _tell_stopped(self, why):
        supervisor.log_error(self._raised, self._file() + ": ")
        what = self._place(self._raised), why, _ADVICE[why]
        self._give_up("%s %s and was stopped: %s" % what)

    def _failed(self, error):
        """The program has raised `error`."""
        _go_home()
        try:
            supervisor.log_error(error, self._file() + ": ")
            what = error
            if isinstance(error, OSError) and error.errno == FULL:
                what = "the flash is full, so delete old files"
            self._complain("%s: %s: %s" % (self._place(error), type(error).__name__, what))
        except Exception as reason:  # all this needs memory, which may have run out
            print(self._file(), type(reason))

    def _place(self, error):
        """Where in the program `error` was raised, like "app.py line 6"."""
        text = io.StringIO()
        sys.print_exception(error, text)  # type: ignore[unknown to the stubs]
        for line in reversed(text.getvalue().split("\n")):  # type: ignore[unknown to the stubs]
            words = line.split('"')
            if len(words) == 3 and words[1][:-3] in self._names:
                return "%s line %s" % (words[1], words[2].split(",")[1].split()[1])
        return self._file()

    def _give_up(self, text):
        """Do not start the program again before the next start of the board."""
        self._complain(text)
        self._programs.give_up()

    def _why_left_out(self):
        """Why the program is not started this time, None if it is."""
        memory = machine.RTC().memory()
        if memory.startswith(_LEFT_OUT):
            machine.RTC().memory(b"")
            return str(memory[len(_LEFT_OUT) :], "utf8")
        if supervisor.is_last_try():
            text = "%s is left out until the next start: with it, this board has crashed again"
            return text % self._file()
        return None

    def _restart_without(self, why):
        """Restart the board without the program, which could not be stopped."""
        why = "%s %s and could not be stopped: it is left out until the next start" % (
            self._file(),
            why,
        )
        machine.RTC().memory(_LEFT_OUT + why.encode())
        supervisor.restart(why)

    def _complain(self, text):
        print("raftnow:", text)
        self._programs.failed(text)


def _others():
    """Names of the loaded modules that are not part of the firmware."""
    return {name for name in sys.modules if name.split(".")[0] not in _OURS}


def _go_home():
    """Go back to the root folder. The program may have changed the folder, and the firmware uses
    relative paths."""
    os.chdir("/")


class SlowWarning:
    """Prints a warning if program `name` runs for too long without `await`."""

    def __init__(self, name):
        self._name = name
        self.slowest_ms = 0  # since the last warning
        self._warned_ms = None

    def check(self, began_ms):
        """The program has run from `began_ms` (ticks) until now."""
        now_ms = time.ticks_ms()
        took_ms = time.ticks_diff(now_ms, began_ms)
        if took_ms < _SLOW_MS:
            return
        self.slowest_ms = max(self.slowest_ms, took_ms)
        if self._warned_ms is None or time.ticks_diff(now_ms, self._warned_ms) >= _WARN_MS:
            self._warned_ms = now_ms
            text = "raftnow: %s held this board for %d ms: use await"
            print(text % (self._name, self.slowest_ms))
            self.slowest_ms = 0
