"""Fake USB-connected boards, initially blank, for testing `raftnow flash`.

Each board consists of a mock bootloader for the real esptool, and a virtual board with a serial
port for the real mpremote. When a bootloader session ends, the bench inspects the flash, and boots
the virtual board with the partition table and the frozen modules that it finds there.

`python -m tests.boards.flash_bench ARGS` runs `raftnow ARGS` with these boards as the USB ports.
Environment variables specify the boards, the firmware, and when to kill the process.
"""

import json
import os
import pickle
import re
import signal
import socket
import threading
from pathlib import Path

from rigs import clock
from tests.boards import small_freeze

ROOT = Path(__file__).resolve().parents[2]
PORTS, DOOR, KILL, MODULES = "BENCH_PORTS", "BENCH_DOOR", "BENCH_KILL", "BENCH_MODULES"


def firmware(version):
    """Return the firmware's modules, plus one module that differs for each `version`."""
    from raftnow.tools import build

    source = b"VERSION = %d" % version
    return build.modules() | {
        "raftnow/firmware/edition.py": build.compiled("raftnow/firmware/edition.py", source)
    }


def small_image(path):
    """Save an unbootable image whose short application is quick to write, and return `path`."""
    from raftnow.tools.image import images, partitions

    official = images.get(images.KINDS["ESP32"]).data
    names = re.search(rb"v1.27.0 on [-0-9]+", official)[0] + b"\0Generic ESP32 module with ESP32"
    start = official[: partitions.APPLICATION.address - 0x1000]
    path.write_bytes(start + small_freeze.application(names))
    return path


class Loader:
    """The mock bootloader of one board, with its `flash` contents and its `url` for esptool."""

    def __init__(self, chip):
        from esp32_mock_bootloader import server

        # Seconds until it drops a client that is idle during a read.
        server._CLIENT_RECV_TIMEOUT = 5
        image = server.FlashImage()
        self.flash = image.data
        self._door = socket.create_server(("127.0.0.1", 0))
        self.url = "socket://127.0.0.1:%d" % self._door.getsockname()[1]
        self._is_over = threading.Event()

        def serve():
            while not self._is_over.is_set():
                client, _ = self._door.accept()
                client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                # Otherwise, it disconnects 3 s after a write.
                options = {"flash": image, "exit_on_disconnect": True}
                line = server.BootloaderConnection(sock=client)
                server.handle_client(line, self._is_over, chip, **options)

        threading.Thread(target=serve, daemon=True).start()

    def close(self):
        self._is_over.set()
        socket.create_connection(self._door.getsockname()).close()
        self._door.close()


class Bench:
    """`count` fake boards named board1, board2, ... in the VirtualBoards `boards`.

    Args:
        image: The file of a `small_image`, which stands for the official one.
        is_broken: If true, boards fail to boot any other image.
    """

    def __init__(self, boards, count, image, is_broken=False):
        from raftnow.tools.image import images

        self.boards = boards
        self._official = images.get(images.KINDS["ESP32"], image)
        self._is_broken = is_broken
        self._firmware = {}  # {version: its modules}
        self.names = ["board%d" % n for n in range(1, count + 1)]
        self.loaders = {}
        self._has_started = set()
        for name in self.names:
            if name not in boards.names:
                boards.add(name)
            self.loaders[name] = Loader("esp32")
        self._door = socket.create_server(("127.0.0.1", 0))
        threading.Thread(target=self._serve, daemon=True).start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for loader in self.loaders.values():
            loader.close()
        self._door.shutdown(socket.SHUT_RDWR)  # unlike `close`, this ends `accept`
        self._door.close()

    def firmware(self, version=1):
        """Return the modules of this version of the firmware, which the boards can then boot."""
        if version not in self._firmware:
            self._firmware[version] = firmware(version)
        return self._firmware[version]

    def run(self, *words, names=None, kill_at=0, version=1, **environment):
        """Run `raftnow WORDS` with the boards `names`, and return the CompletedProcess.

        If `kill_at` is set, the process is killed before that step.
        """
        modules = Path(self.boards.directory, "firmware.pickle")
        modules.write_bytes(pickle.dumps(self.firmware(version)))
        ports = [
            (self.boards.port(name), self.loaders[name].url, name, self.boards.mac(name).hex())
            for name in names or self.names
        ]
        folders = {
            PORTS: json.dumps(ports),
            DOOR: str(self._door.getsockname()[1]),
            KILL: str(kill_at),
            MODULES: str(modules),
        }
        return clock.run_python(__name__, *words, env=os.environ | folders | environment, cwd=ROOT)

    def stop(self, name):
        """Stop a board, as if it were held in reset or waiting in its bootloader."""
        self.boards.kill(name)

    def start(self, name):
        """Boot a board from the contents of its flash."""
        from raftnow.tools.image import partitions
        from rigs.virtual.image import create_blank

        self.stop(name)
        loader = self.loaders[name].flash
        table = bytes(loader[partitions.TABLE_ADDRESS :][: partitions.TABLE_BYTES])
        if table[:2] == b"\xff\xff" and self.boards.boots(name):
            self.boards.start(name)  # its earlier firmware is only in the virtual board
        start, official = self._official.application
        application = bytes(loader[start : start + len(official)])
        modules = self._modules_in(application) if table[:2] == b"\xaaP" else None
        if modules is None:
            return
        flash = self.boards.image(name)
        if name not in self._has_started:
            self._has_started.add(name)
            create_blank(flash, partitions.unpack(table))
        with open(flash, "r+b") as file:
            file.seek(start)
            file.write(application)
        if modules and self._is_broken:
            return
        self.boards.flash(name, modules)
        self.boards.start(name)

    def _modules_in(self, application):
        """Return the modules that are frozen in `application`, or None if it is incomplete."""
        official, app = self._official.application[1], small_freeze.frozen_app(application)
        for modules in self._firmware.values():
            if application == small_freeze.freeze(official, modules | app):
                return modules | app
        return {} if application == official else None

    def _serve(self):
        while True:
            try:
                client, _ = self._door.accept()
            except OSError:
                return
            with client:
                what, name = client.recv(100).decode().split()
                {"start": self.start, "stop": self.stop}[what](name)
                client.sendall(b"ok")


def main():
    from raftnow.host_ui.client.usb import ports
    from raftnow.tools.boards import chip, flash, serial, writer
    from raftnow.tools.cli import main as cli
    from raftnow.tools.image import firmware

    there = json.loads(os.environ[PORTS])
    names = {url: name for _, url, name, _ in there}

    def tell(what, url):
        with socket.create_connection(("127.0.0.1", int(os.environ[DOOR]))) as door:
            door.sendall(("%s %s" % (what, names[url])).encode())
            door.recv(2)

    def restart(esp, mode):
        esp._port.close()
        tell("start", esp._port.port)

    def enter(esp_port, **options):
        tell("stop", esp_port)
        return detect(esp_port, **options)

    detect, chip.esptool.detect_chip = chip.esptool.detect_chip, enter
    ports.find = lambda: [ports.Port(port, url, port, chip) for port, url, _, chip in there]
    chip.esptool.reset_chip = restart
    chip.Chip.mac = lambda self: next(mac for port, _, _, mac in there if port == self.port)
    writer.ImageWriter.firmware = lambda self: pickle.loads(Path(os.environ[MODULES]).read_bytes())
    firmware.freeze = small_freeze.freeze
    flash._parallel_map = parallel_map
    left = int(os.environ[KILL])
    if left:
        die_within(
            left,
            (chip.Chip, "_write"),
            (serial.SerialBoard, "run"),
            (serial.SerialBoard, "_compare"),
        )
    cli.main()


def parallel_map(do, items):
    """Like tools.boards.flash._parallel_map, with threads that take part in simulated time."""
    results = {}

    def run(position, item):
        results[position] = do(item)

    threads = [clock.Thread(target=run, args=numbered) for numbered in enumerate(items)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return [results[position] for position in range(len(threads))]


def die_within(steps, *methods):
    """Kill this process before the `steps`-th call of one of these methods."""
    count = 0

    def wrap(method):
        def counted(*args, **named):
            nonlocal count
            count += 1
            if count == steps:
                os.kill(os.getpid(), signal.SIGKILL)
            return method(*args, **named)

        return counted

    for kind, name in methods:
        setattr(kind, name, wrap(getattr(kind, name)))


if __name__ == "__main__":
    main()
