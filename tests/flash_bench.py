"""Fake USB-connected boards, initially blank, for testing `raftnow flash`.

Each board consists of a mock bootloader for the real esptool, and a virtual board with a serial
port for the real mpremote. When a bootloader session ends, the bench inspects the flash, and boots
the virtual board with the partition table and the frozen modules that it finds there.

`python -m tests.flash_bench ARGS` runs `raftnow ARGS` with these boards as the USB ports.
Environment variables specify the boards, the firmware image, and when to kill the process.
"""

import hashlib
import json
import os
import re
import signal
import socket
import threading
from pathlib import Path

from rigs import clock

ROOT = Path(__file__).resolve().parent.parent
PORTS, DOOR, KILL, IMAGE = "BENCH_PORTS", "BENCH_DOOR", "BENCH_KILL", "BENCH_IMAGE"


def firmware(version):
    """Return the firmware's modules, plus one module that differs for each `version`."""
    from raftnow.tools import build

    source = b"VERSION = %d" % version
    return build.modules() | {
        "raftnow/firmware/edition.py": build.compiled("raftnow/firmware/edition.py", source)
    }


def small_image(official):
    """Return an image with a short application, which is not bootable but quick to write."""
    from raftnow.tools.boards import partitions

    names = re.search(rb"v1.27.0 on [-0-9]+", official)[0] + b"\0Generic ESP32 module with ESP32"
    return official[: partitions.APPLICATION.address - 0x1000] + _application(names)


def image_with(modules, official):
    """Like tools.boards.firmware.firmware_image, but also accept a `small_image`."""
    from raftnow.tools.boards.firmware import firmware_image
    from raftnow.tools.boards.images import Image

    start, application = official.application
    if len(application) > 0x100000:
        return firmware_image(official, modules)
    digest = hashlib.sha256(repr(sorted(modules.items())).encode()).digest()
    fresh = _application(application[32:132] + digest)
    return Image(official.kind, official.data[: start - official.kind.offset] + fresh)


def _application(held):
    """Return an application image with one segment that starts with `held`."""
    held = held.ljust(0x11000 - 32, b"\0")
    data = b"\xe9\1" + bytes(21) + b"\1" + bytes(4) + len(held).to_bytes(4, "little") + held
    data += bytes(-(len(data) + 1) % 16 + 1)
    return data + hashlib.sha256(data).digest()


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
        image: The file of the official MicroPython image.
        is_broken: If true, boards fail to boot any other image.
    """

    def __init__(self, boards, count, image, chip="esp32", is_broken=False):
        from raftnow.tools.boards import images

        self.boards = boards
        self._official = images.get(images.KINDS["ESP32"], image)
        self._is_broken = is_broken
        self._runs = {0: self._official}  # {firmware version: image}
        self.names = ["board%d" % n for n in range(1, count + 1)]
        self.loaders = {}
        self._has_started = set()
        for name in self.names:
            if name not in boards.names:
                boards.add(name)
            self.loaders[name] = Loader(chip)
        self._door = socket.create_server(("127.0.0.1", 0))
        threading.Thread(target=self._serve, daemon=True).start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for loader in self.loaders.values():
            loader.close()
        self._door.close()

    def firmware_image(self, version=1):
        """Return the images.Image that contains this version of the firmware."""
        if version not in self._runs:
            self._runs[version] = image_with(firmware(version), self._official)
        return self._runs[version]

    def run(self, *words, names=None, kill_at=0, version=1, **environment):
        """Run `raftnow WORDS` with the boards `names`, and return the CompletedProcess.

        If `kill_at` is set, the process is killed before that step.
        """
        image = Path(self.boards.directory, "firmware.bin")
        image.write_bytes(self.firmware_image(version).data)
        ports = [
            (self.boards.port(name), self.loaders[name].url, name, self.boards.mac(name).hex())
            for name in names or self.names
        ]
        folders = {
            PORTS: json.dumps(ports),
            DOOR: str(self._door.getsockname()[1]),
            KILL: str(kill_at),
            IMAGE: str(image),
        }
        return clock.run_python(__name__, *words, env=os.environ | folders | environment, cwd=ROOT)

    def stop(self, name):
        """Stop a board, as if it were held in reset or waiting in its bootloader."""
        self.boards.kill(name)

    def start(self, name):
        """Boot a board from the contents of its flash."""
        from raftnow.tools.boards import partitions
        from rigs.virtual.image import create_blank

        self.stop(name)
        loader = self.loaders[name].flash
        table = bytes(loader[partitions.TABLE_ADDRESS :][: partitions.TABLE_BYTES])
        if table[:2] == b"\xff\xff" and self.boards.boots(name):
            self.boards.start(name)  # its earlier firmware is only in the virtual board
        runs = {version: image.application for version, image in self._runs.items()}
        there = [v for v, (at, data) in runs.items() if loader[at : at + len(data)] == data]
        if table[:2] != b"\xaaP" or not there:
            return
        version = there[0]
        start, application = runs[version]
        flash = self.boards.image(name)
        if name not in self._has_started:
            self._has_started.add(name)
            create_blank(flash, partitions.unpack(table))
        with open(flash, "r+b") as file:
            file.seek(start)
            file.write(application)
        if version and self._is_broken:
            return
        self.boards.flash(name, firmware(version) if version else {})
        self.boards.start(name)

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
    from raftnow.tools.boards import chip, flash, images, ports, serial
    from raftnow.tools.cli import main as cli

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
    image = Path(os.environ[IMAGE]).read_bytes()
    flash.firmware_image = lambda official: images.Image(official.kind, image)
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
