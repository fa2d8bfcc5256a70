"""Run the official MicroPython image for the ESP32-C3 on an emulated CPU.

The image's own machine code runs, so the interpreter, the garbage collector and all object layouts
are those of a board. Python functions replace the chip's ROM, clock, random numbers, SHA-256 and
AES. A script that needs Wi-Fi, pins or flash must provide fakes.

    with OfficialInterpreter(with_firmware({"my_test.py": source})) as python:
        print(python.run("my_test"))
"""

import functools
import hashlib
import itertools
import pathlib
import random
import struct
import threading
import time
from collections.abc import Callable
from typing import Any, Self

import unicorn
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from unicorn import riscv_const as riscv
from unicorn.unicorn import Uc, UcError

from raftnow.tools import build
from raftnow.tools.image import ImageError, images
from raftnow.tools.image.application import Application
from raftnow.tools.image.freeze import freeze
from raftnow.tools.image.layout import BusyFunctions
from tests.rigs.chip import functions
from tests.rigs.chip.rom import ARITHMETIC, IGNORED, LIBRARY, PATHS, SPEED, TYPES

STUB_HARDWARE = pathlib.Path(__file__).parent / "on_board" / "stub_hardware.py"

# Addresses that the image does not use.
_TASK = 0  # Without a FreeRTOS task, the current task's data is read from address 0.
_STACK = 0x10010000
_STACK_SIZE = 0x4000
# The part of the stack that is kept for MicroPython's own functions.
_STACK_RESERVE = 0x400
_PATH = 0x10010000
_HEAP = 0x10011000
# The heap grows by adding areas. They start at _AREAS and lie _BLOCK bytes apart.
_AREAS = 0x10200000
_RETURN = 0x40080000  # the return address for `_call`
_COLLECTED = 0x40080100  # the return address of a watched garbage collection
_WRITTEN = 0x40080200  # the return address of a watched write to the console
_PERIPHERALS = 0x60000000  # The peripherals' registers are ordinary memory here.
_BLOCK = 0x100000  # Memory is mapped in blocks of this size.
# The emulator writes much more slowly to executable memory. So the memory below _CODE is not
# executable.
_CODE = 0x40000000

_READ_WRITE = unicorn.UC_PROT_READ | unicorn.UC_PROT_WRITE

# Each read of the clock advances the clock by this much.
CLOCK_READ_US = 10
_TICK_US = 10_000  # the length of a FreeRTOS tick

_REPORTED_MHZ = 160
_HEAP_BLOCK = 16  # bytes
_RET = b"\x82\x80"  # the RISC-V instruction `ret`
_JAL = 0x6F  # the RISC-V opcode of a jump


def _block_states(byte: int) -> str:
    """Decode a byte of the allocation table: "." for each free block, and "#" for a used one.

    The byte describes four blocks of the heap, with two bits each. A free block has both bits 0.
    """
    return "".join("#" if (byte >> shift) & 0b11 else "." for shift in (0, 2, 4, 6))


_BLOCK_STATES = [_block_states(byte) for byte in range(256)]


class ProgramError(Exception):
    """A script failed. The message is its output, followed by the traceback or the reason why the
    emulator stopped.
    """


class OfficialInterpreter:
    """An emulated ESP32-C3 that runs the official `application`, optionally with our frozen
    modules.

    Runs are deterministic: the random numbers are fixed, and the clock starts at `clock_ms` and
    advances only when a script sleeps or reads it.

    Raises:
        ImageError: The application is not the supported MicroPython release.
    """

    def __init__(self, application: bytes, heap_bytes: int = 160 * 1024, clock_ms: int = 0) -> None:
        if functions.RELEASE not in application:
            raise ImageError(f"this is not MicroPython {functions.RELEASE.decode()}")
        self._cpu = Uc(unicorn.UC_ARCH_RISCV, unicorn.UC_MODE_RISCV32)
        self._cpu.ctl_set_tlb_mode(unicorn.UC_TLB_VIRTUAL)
        self._cpu.hook_add(unicorn.UC_HOOK_TLB_FILL, _on_new_page)
        self._blocks: set[int] = set()
        self._printed = bytearray()
        self._clock_us = 1000 * clock_ms
        self._hashes: dict[int, hashlib._Hash] = {}

        for address, data in Application(application).segments.items():
            self.put(address, data)
        for address, size in ((_TASK, 1), (_HEAP, heap_bytes), (_PERIPHERALS, 1)):
            self._map(address, size)
        self._replace_chip_functions()
        self._start(heap_bytes)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        del self._cpu

    def run(self, module: str, limit_s: float = 60) -> str:
        """Run a frozen module as the main script, and return its output.

        The heap is kept, so the next script finds the modules already imported.

        Raises:
            ProgramError: The script raised, or used more than `limit_s` seconds of CPU time.
        """
        self.put(_PATH, module.replace(".", "/").encode() + b".py\0")
        self._printed.clear()
        has_succeeded = self._call(functions.RUN_FROZEN, _PATH, 0, limit_s=limit_s)
        if not has_succeeded:
            raise ProgramError(self.output())
        return self.output()

    def offer_memory(
        self, largest_block: Callable[[], int], on_change: Callable[[int], object]
    ) -> None:
        """Let MicroPython add areas to its heap, as ESP-IDF would.

        MicroPython adds an area when an allocation fails after a garbage collection. It gives an
        area back when the area is empty.

        Args:
            largest_block: Returns how many bytes MicroPython can get.
            on_change: Called with the bytes taken, or with a negative number for bytes given back.
        """
        sizes: dict[int, int] = {}

        def allocate(size: int) -> int:
            """Implement malloc: return the address of the first area that is not in use."""
            address = next(at for at in itertools.count(_AREAS, _BLOCK) if at not in sizes)
            self._map(address, size)
            sizes[address] = size
            on_change(size)
            return address

        def free(address: int) -> int:
            on_change(-sizes.pop(address))
            return 0

        self.replace(functions.LARGEST_FREE_BLOCK, "I>I", lambda capabilities: largest_block())
        self.replace(functions.MALLOC, "I>I", allocate)
        self.replace(functions.FREE, "I>I", free)

    def watch_heap(self, on_collection: Callable[[int, int], object]) -> None:
        """Call `on_collection(free bytes, bytes of the largest free block)` after every garbage
        collection. A script that measured these sizes itself would disturb the heap.
        """
        # `on_begin` replaces the garbage collector's return address by _COLLECTED. When the
        # collection ends, `on_end` runs at _COLLECTED and jumps back to the real caller.
        callers = []

        def on_begin(cpu: Uc, *_: object) -> None:
            """Make the garbage collector return to _COLLECTED instead of to its caller."""
            callers.append(cpu.reg_read(riscv.UC_RISCV_REG_RA))
            cpu.reg_write(riscv.UC_RISCV_REG_RA, _COLLECTED)

        def on_end(cpu: Uc, *_: object) -> None:
            """Restore the garbage collector's return address, and report the free memory."""
            cpu.reg_write(riscv.UC_RISCV_REG_RA, callers.pop())
            # In the map, "#" is a used block. Splitting there leaves the runs of free blocks.
            gap_sizes = [_HEAP_BLOCK * len(gap) for gap in self._heap_map().split("#")]
            on_collection(sum(gap_sizes), max(gap_sizes))

        self.put(_COLLECTED, _RET)
        for address, hook in ((functions.COLLECT, on_begin), (_COLLECTED, on_end)):
            self._cpu.hook_add(unicorn.UC_HOOK_CODE, hook, begin=address, end=address)

    def watch_console(self, on_write: Callable[[bytes], object]) -> None:
        """Call `on_write(data)` for everything that the image would pass to its UART."""
        # Each write is made to return to _WRITTEN. A hook there sets the write's result, and then
        # returns to the real caller.
        calls = []

        def on_begin(cpu: Uc, *_: object) -> None:
            """Report the data, and make the write return to _WRITTEN instead of to its caller."""
            size = cpu.reg_read(riscv.UC_RISCV_REG_A1)
            on_write(self.get(cpu.reg_read(riscv.UC_RISCV_REG_A0), size))
            calls.append((cpu.reg_read(riscv.UC_RISCV_REG_RA), size))
            cpu.reg_write(riscv.UC_RISCV_REG_RA, _WRITTEN)

        def on_end(cpu: Uc, *_: object) -> None:
            caller, size = calls.pop()
            cpu.reg_write(riscv.UC_RISCV_REG_RA, caller)
            # Report all bytes as written, as a UART would.
            cpu.reg_write(riscv.UC_RISCV_REG_A0, size)

        self.put(_WRITTEN, _RET)
        for address, hook in ((functions.WRITE, on_begin), (_WRITTEN, on_end)):
            self._cpu.hook_add(unicorn.UC_HOOK_CODE, hook, begin=address, end=address)

    def watch_allocations(self, on_allocation: Callable[[int], object]) -> None:
        """Call `on_allocation(bytes)` for every allocation on the heap."""

        def on_write(cpu: Uc, access: int, address: int, size: int, blocks: int, _: object) -> None:
            """Report by how much this write raises MicroPython's count of allocated blocks."""
            added = blocks - int.from_bytes(cpu.mem_read(address, size), "little")
            # The count falls when a garbage collection resets it. That is not an allocation.
            if added > 0:
                on_allocation(_HEAP_BLOCK * added)

        at = functions.ALLOCATED_BLOCKS
        self._cpu.hook_add(unicorn.UC_HOOK_MEM_WRITE, on_write, begin=at, end=at)

    def watch_register(self, address: int, on_write: Callable[[int], object]) -> None:
        """Call `on_write(value)` for every write to the peripheral's register at `address`."""

        def on_access(cpu: Uc, access: int, address: int, size: int, value: int, _: object) -> None:
            on_write(value)

        self._cpu.hook_add(unicorn.UC_HOOK_MEM_WRITE, on_access, begin=address, end=address)

    def serve_register(self, address: int, read: Callable[[], int]) -> None:
        """Let `read()` give the value for every read of the peripheral's register at `address`."""

        def on_access(cpu: Uc, *_: object) -> None:
            cpu.mem_write(address, struct.pack("<I", read()))

        self._cpu.hook_add(unicorn.UC_HOOK_MEM_READ, on_access, begin=address, end=address)

    def spare_stack_bytes(self) -> int:
        """Return how many bytes of MicroPython's stack were still free at its peak usage."""
        stack = bytes(self._cpu.mem_read(_STACK - _STACK_SIZE, _STACK_SIZE))
        # The stack starts as zeros and grows downwards, so its leading zeros were never used.
        unused_bytes = len(stack) - len(stack.lstrip(b"\0"))
        return unused_bytes - _STACK_RESERVE

    def _heap_map(self) -> str:
        """Return the heap as text, with "." for each free block and "#" for each used block.

        An extra "#" follows each area, so that a run of free blocks never spans two areas.
        """
        blocks = ""
        area = functions.FIRST_AREA
        while area:
            # An area begins with the address of the next area, followed by the address and the size
            # of its allocation table.
            area, table, size = struct.unpack("<3I", self._cpu.mem_read(area, 12))
            states = [_BLOCK_STATES[byte] for byte in self._cpu.mem_read(table, size)]
            blocks += "".join(states) + "#"
        return blocks

    def get(self, at: int, size: int) -> bytes:
        """Read `size` bytes of memory."""
        return bytes(self._cpu.mem_read(at, size))

    def put(self, at: int, data: bytes | bytearray) -> None:
        """Write `data` to memory at the address `at`.

        To pass data to a script, choose an address from 0x20000000 to 0x3BFFFFFF, which the image
        does not use. The script reads the data with `uctypes.bytearray_at`.
        """
        self._map(at, len(data))
        self._cpu.mem_write(at, bytes(data))

    def output(self) -> str:
        """Return what the last script has printed so far."""
        return self._printed.decode(errors="replace")

    def _start(self, heap_bytes: int) -> None:
        """Initialize the interpreter, as MicroPython's own start-up code does."""
        self._cpu.reg_write(riscv.UC_RISCV_REG_GP, functions.GLOBAL_POINTER)
        stack_bottom = _STACK - _STACK_SIZE
        stack_words = _STACK_SIZE // 4
        self._call(functions.START_THREADS, stack_bottom, stack_words)
        thread = self._call(functions.THIS_THREAD)
        # A thread's state begins with the top of its stack and the stack's size limit.
        self.put(thread, struct.pack("<2I", _STACK, _STACK_SIZE - _STACK_RESERVE))
        self._call(functions.START_HEAP, _HEAP, _HEAP + heap_bytes)
        self._call(functions.START_PYTHON)

    def _call(self, function: int, *arguments: int, limit_s: float = 60) -> int:
        """Call a function of the image, and return its result."""
        cpu = self._cpu
        for register, argument in enumerate(arguments, riscv.UC_RISCV_REG_A0):
            cpu.reg_write(register, argument)
        cpu.reg_write(riscv.UC_RISCV_REG_SP, _STACK)
        cpu.reg_write(riscv.UC_RISCV_REG_RA, _RETURN)

        returned = threading.Event()
        threading.Thread(target=_stop_after, args=(limit_s, cpu, returned)).start()
        # `stop_reason` is reported only if the emulator stops before the function has returned.
        stop_reason = f"it took more than {limit_s:g} s of CPU time"
        try:
            cpu.emu_start(function, _RETURN)
        except UcError:
            stop_reason = "it needs something that only a chip has"
        finally:
            returned.set()

        stopped_at = cpu.reg_read(riscv.UC_RISCV_REG_PC)
        if stopped_at != _RETURN:
            raise ProgramError(
                f"{self.output()}MicroPython stopped at 0x{stopped_at:08x}: {stop_reason}"
            )
        return cpu.reg_read(riscv.UC_RISCV_REG_A0)

    def _map(self, address: int, size: int) -> None:
        """Make sure that `size` bytes of memory exist at `address`, by mapping whole blocks."""
        first_block = address // _BLOCK
        last_block = (address + size - 1) // _BLOCK
        blocks = set(range(first_block, last_block + 1))
        for block in blocks - self._blocks:
            self._cpu.mem_map(block * _BLOCK, _BLOCK)
        self._blocks |= blocks

    def _replace_chip_functions(self) -> None:
        """Replace the functions that need the chip."""
        for number, (at, code) in enumerate(LIBRARY.items(), 1):
            # `at` is the function's entry in the ROM's jump table, which has space only for a jump.
            # So the body of the nth function is stored n * 4 KB after its entry.
            distance = number * 4096
            self.put(at, _encode_jump(distance))
            self.put(at + distance, bytes.fromhex(code))
        for at, (signature, function) in ARITHMETIC.items():
            self.replace(at, signature, function)
        for at, is_in in PATHS.items():
            self.replace(at, "II>I", functools.partial(self._span, is_in))
        for at in IGNORED:
            self.put(at, _RET)

        randomness = random.Random(0)
        self.replace(SPEED, ">I", lambda: _REPORTED_MHZ)
        self.replace(functions.RANDOM, ">I", lambda: randomness.getrandbits(32))
        at = functions.PRINT
        self._cpu.hook_add(unicorn.UC_HOOK_CODE, self._on_print, begin=at, end=at)
        # Output skips the UART, and goes straight to the function behind `os.dupterm`.
        self.put(functions.WRITE, _encode_jump(functions.DUPLICATE - functions.WRITE))
        self.replace(functions.CLOCK, ">Q", self.now_us)
        self.replace(functions.SLEEP, "I>I", self._sleep)
        self.replace(functions.WAIT, "8xI>I", self._wait)

        self.replace(functions.HASH_START, "I>I", self._start_hash)
        self.replace(functions.HASH_UPDATE, "III>I", self._update_hash)
        self.replace(functions.HASH_FINISH, "II>I", self._finish_hash)
        self.replace(functions.CIPHER_START, "I>I", lambda context: 0)
        self.replace(functions.CIPHER_BLOCKS, "IIII>I", self._cipher_block)
        self.replace(functions.CIPHER_CHAIN, "IIIIII>I", self._cipher_chain)

    def replace(self, address: int, signature: str, function: Callable) -> None:
        """Replace the image's function at `address` with a Python function.

        `signature` gives the types as struct format characters. For example, "II>Q" stands for two
        32-bit arguments and a 64-bit result.
        """
        argument_types, result_type = signature.split(">")
        arguments = struct.Struct("<" + argument_types)
        # The arguments arrive in the registers from a0 onwards, four bytes in each.
        registers = range(riscv.UC_RISCV_REG_A0, riscv.UC_RISCV_REG_A0 + arguments.size // 4)

        def on_call(cpu: Uc, *_: object) -> None:
            """Read the arguments from the registers, call `function`, and write back its result."""
            words = struct.pack(f"<{len(registers)}I", *map(cpu.reg_read, registers))
            result = function(*arguments.unpack(words))
            result_words = struct.iter_unpack("<I", bytes(TYPES[result_type](result)))
            for register, (word,) in enumerate(result_words, riscv.UC_RISCV_REG_A0):
                cpu.reg_write(register, word)

        # The hook does the work, and the image's function then returns at once.
        self.put(address, _RET)
        self._cpu.hook_add(unicorn.UC_HOOK_CODE, on_call, begin=address, end=address)

    def _span(self, is_in: bool, text: int, characters: int) -> int:
        """Implement C's strspn (if `is_in`) or strcspn, given the addresses of two strings.

        strspn counts the leading bytes of `text` that occur in `characters`. strcspn counts the
        leading bytes that do not.
        """
        byte_set = self._read_string(characters)
        prefix = itertools.takewhile(
            lambda byte: (byte in byte_set) == is_in, self._read_string(text)
        )
        return sum(1 for _ in prefix)

    def _read_string(self, at: int) -> bytes:
        """Read a NUL-terminated string from the emulated memory."""
        end = at
        while self._cpu.mem_read(end, 1) != b"\0":
            end += 1
        return bytes(self._cpu.mem_read(at, end - at))

    def _on_print(self, cpu: Uc, *_: object) -> None:
        """Record the text that MicroPython prints."""
        address, size = map(cpu.reg_read, (riscv.UC_RISCV_REG_A0, riscv.UC_RISCV_REG_A1))
        self._printed += cpu.mem_read(address, size)

    def now_us(self) -> int:
        """Return the time. Each reading advances the clock a little, so that busy waits end."""
        return self._advance_clock(CLOCK_READ_US)

    def _sleep(self, argument: int) -> int:
        """Handle `time.sleep_ms(argument)`."""
        return self._advance_clock(1000 * argument)

    def _wait(self, ticks: int) -> int:
        return self._advance_clock(_TICK_US * ticks)

    def _advance_clock(self, time_us: float) -> int:
        """Advance the clock by `time_us`, and return the new time."""
        self._clock_us += time_us
        return round(self._clock_us)

    def _start_hash(self, context: int) -> int:
        """Begin a SHA-256 hash for the C struct at address `context`. Return 0 for success."""
        self._hashes[context] = hashlib.sha256()
        return 0

    def _update_hash(self, context: int, data: int, size: int) -> int:
        """Add the `size` bytes at address `data` to the hash. Return 0 for success."""
        self._hashes[context].update(self._cpu.mem_read(data, size))
        return 0

    def _finish_hash(self, context: int, digest: int) -> int:
        """End the hash, and put its result at address `digest`. Return 0 for success."""
        self.put(digest, self._hashes.pop(context).digest())
        return 0

    def _cipher_block(self, context: int, encrypts: int, data: int, out: int) -> int:
        """Encrypt or decrypt the AES block at address `data`, and put the result at `out`."""
        self.put(out, self._run_aes(context, encrypts, modes.ECB(), data, size=16))
        return 0

    def _cipher_chain(
        self, context: int, encrypts: int, size: int, iv_at: int, data: int, out: int
    ) -> int:
        """Run AES-CBC on `size` bytes at address `data`, and put the result at `out`."""
        iv = bytes(self._cpu.mem_read(iv_at, 16))
        source = bytes(self._cpu.mem_read(data, size))
        result = self._run_aes(context, encrypts, modes.CBC(iv), data, size)
        # The last block of ciphertext is the IV of the next call.
        ciphertext = result if encrypts else source
        self.put(iv_at, ciphertext[-16:])
        self.put(out, result)
        return 0

    def _run_aes(
        self, context: int, encrypts: int, mode: modes.ECB | modes.CBC, data: int, size: int
    ) -> bytes:
        """Return the `size` bytes at address `data`, encrypted or decrypted with AES."""
        # The C struct at `context` has one byte for the key size, one for a flag, and then the key.
        (key_size,) = self._cpu.mem_read(context, 1)
        key = self._cpu.mem_read(context + 2, key_size)
        cipher = Cipher(algorithms.AES(bytes(key)), mode)
        operation = cipher.encryptor() if encrypts else cipher.decryptor()
        return operation.update(bytes(self._cpu.mem_read(data, size)))


def with_firmware(
    sources: dict[str, bytes],
    compiled: dict[str, bytes] | None = None,
    busy: BusyFunctions | None = None,
) -> bytes:
    """Return the official ESP32-C3 application, with our firmware and some more modules frozen in.

    Those modules are given as `sources` ({name: source}) or as `compiled` ({name: .mpy data}).
    `busy` is passed to `freeze`.
    """
    scripts = {name: build.compiled(name, source) for name, source in sources.items()}
    _, official = images.get(images.KINDS["ESP32-C3"]).application
    firmware = build.modules(scripts=sources.values())
    return freeze(official, firmware | scripts | (compiled or {}), busy)


def _encode_jump(distance: int) -> bytes:
    """Encode a forward jump of `distance` bytes. The distance must be below 1 MB."""
    # RISC-V scatters the bits of the distance over the instruction.
    bits_1_to_10 = (distance >> 1) & 0x3FF
    bit_11 = (distance >> 11) & 1
    bits_12_to_19 = (distance >> 12) & 0xFF
    return struct.pack("<I", bits_1_to_10 << 21 | bit_11 << 20 | bits_12_to_19 << 12 | _JAL)


def _stop_after(limit_s: float, cpu: Uc, returned: threading.Event) -> None:
    """Stop the emulator after `limit_s` seconds, unless the call has `returned` by then.

    The limit is in CPU time, so that a busy host does not cause a timeout. A limit on the number of
    instructions would slow the emulator down.
    """
    end_s = time.process_time() + limit_s
    while not returned.wait(0.2):
        if time.process_time() > end_s:
            cpu.emu_stop()


def _on_new_page(cpu: Uc, address: int, access: int, page: Any, _: object) -> bool:
    """Grant access rights for a memory page. The emulator calls this on a TLB miss."""
    page.paddr = address
    page.perms = unicorn.UC_PROT_ALL if address >= _CODE else _READ_WRITE
    return True
