"""The parts of a board that scripts on the official image need, but do not measure."""

import os
import select
import sys

FRAME = 250


def nothing(*arguments: object, **values: object) -> None:
    pass


class Fake:
    """A fake module, class or object. If it is called like a class, it returns itself.

    It has the attributes of `module`, if that is given, and `attributes`.
    """

    def __init__(self, module: object = None, **attributes: object) -> None:
        """Copy the attributes of `module`, if one is given, and add `attributes`."""
        for name in dir(module) if module else ():
            setattr(self, name, getattr(module, name))
        for name, value in attributes.items():
            setattr(self, name, value)

    def __call__(self, *arguments: object, **values: object) -> "Fake":
        return self


class NVS:
    """A fake esp32.NVS, whose namespaces all share one dictionary."""

    numbers = {}

    def __init__(self, namespace: str) -> None:
        pass

    def get_i32(self, name: str) -> int:
        if name not in self.numbers:
            raise OSError(-4354)  # ESP_ERR_NVS_NOT_FOUND
        return self.numbers[name]

    def set_i32(self, name: str, value: int) -> None:
        self.numbers[name] = value

    def commit(self) -> None:
        pass


class StubESPNow:
    """The base of a fake ESPNow. It allocates a receive buffer as large as the real one."""

    peers_table = {}

    def active(self, on: bool) -> None:
        """Allocate or free the receive buffer, which takes heap on a real board too."""
        self._buffer = bytearray(self._rxbuf) if on else None

    def config(self, rxbuf: int | None = None, rate: int | None = None) -> None:
        self._rxbuf = rxbuf or self._rxbuf

    def add_peer(self, mac: bytes) -> None:
        pass


class StubPoller:
    """The base of a fake select.poll. For the console, it uses the real one."""

    def register(self, stream: object, events: int) -> None:
        """Register stdin with a real poller. Any other stream is stored, but never polled."""
        if stream is sys.stdin:
            poller = select.poll()
            poller.register(stream, events)
            self.ipoll = poller.ipoll
        else:
            self._stream = stream


class StubTimer:
    """A fake machine.Timer, which never expires. The firmware derives a class from it."""

    PERIODIC = 1
    callback = None
    init = deinit = nothing

    def __init__(self, number: int, period: int = 0, callback: object = None) -> None:
        if period:
            StubTimer.callback = callback  # A chip keeps it until the timer is started again.


class StubPin:
    """A fake machine.Pin. All pins share one handler, which is kept but never called."""

    handler = None
    __init__ = nothing
    __call__ = nothing

    def irq(self, handler: object) -> None:
        StubPin.handler = handler


def _restart() -> None:
    raise RuntimeError("the firmware has restarted its board")


def put_modules(mac: bytes, journal: object, espnow_class: type, ipoll: object) -> None:
    """Put fakes of the chip's modules into sys.modules. `journal` is the flash partition.

    The heap cannot grow, but ESP-IDF reports enough free memory for Wi-Fi.
    """

    def new_poller() -> StubPoller:
        poller = StubPoller()
        poller.ipoll = ipoll
        return poller

    partition = Fake(TYPE_DATA=1, RUNNING=1, info=lambda: (0, 0, 0, 0), readblocks=nothing)
    partitions = {"raft": [journal], "otadata": [], None: [partition]}
    partition.find = lambda kind, label=None: partitions[label]
    # A region is (total size, free bytes, largest free block, lowest number of free bytes).
    heap_info = [(0, 100_000, 0, 0)]
    wlan = Fake(PM_NONE=0, active=nothing, disconnect=nothing, isconnected=nothing)
    # Any query, such as `config("mac")`, returns `mac`. Setting a value does nothing.
    wlan.config = lambda *names, **values: mac if names else None
    sys.modules.update(
        machine=Fake(
            DEEPSLEEP_RESET=4,
            reset_cause=lambda: 1,
            reset=_restart,
            WDT=Fake(feed=lambda: None),
            RTC=Fake(memory=lambda *data: b"", datetime=nothing),
            Timer=StubTimer,
            Pin=StubPin,
            Signal=None,
            PWM=None,
            freq=nothing,
        ),
        esp32=Fake(
            Partition=partition,
            NVS=NVS,
            HEAP_DATA=4,
            idf_heap_info=lambda kind: heap_info,
        ),
        network=Fake(WLAN=wlan, STA_IF=0, AP_IF=1),
        espnow=Fake(
            ESPNow=espnow_class, MAX_DATA_LEN=FRAME, RATE_1M=0, RATE_6M=11, RATE_LORA_250K=41
        ),
        select=Fake(poll=new_poller, POLLIN=1),
        socket=Fake(),
    )


def put_files(disk: object, files: dict) -> None:
    """Make a new file system on the partition `disk`, and write `files`, {path: text}."""
    os.VfsLfs2.mkfs(disk)
    os.mount(os.VfsLfs2(disk), "/")
    for path, text in files.items():
        with open(path, "w") as file:
            file.write(text)
