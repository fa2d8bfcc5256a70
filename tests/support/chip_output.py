"""What a chip prints as it fails (ESP-IDF's guide "Fatal Errors"), and MicroPython's tracebacks."""

_ROM = "ets Jul 29 2019 12:21:46\n\nrst:0xc (SW_CPU_RESET),boot:0x13 (SPI_FAST_FLASH_BOOT)\n"
BROWN_OUT = "E BOD: Brownout detector was triggered\n\n" + _ROM
PANIC = (
    "Guru Meditation Error: Core  1 panic'ed (LoadProhibited). Exception was unhandled.\n\n"
    "Core  1 register dump:\nPC      : 0x400e1234  PS      : 0x00060730  A0      : 0x800e5678\n\n"
    "Backtrace: 0x400e1231:0x3ffd4590 0x400e5675:0x3ffd45b0\n\nRebooting...\n" + _ROM
)


def traceback(last_line: str, *files: str) -> str:
    """Return a traceback through line 7 of each of `files`."""
    frames = "".join(f'  File "{file}", line 7, in run\n' for file in files)
    return f"Traceback (most recent call last):\n{frames}{last_line}\n"
