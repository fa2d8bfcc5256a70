"""Recordings: files with all frames that a host received, for later replay.

The format is JSON Lines. In the header line, `cluster` is the hash of the cluster's name, and
`wall_ms` is the offset from the recording's times to Unix time:

    {"raftnow": "recording 6", "cluster": 34463, "wall_ms": 1700000000000}

Every other line is a frame, with the fields of a `ReceivedFrame`, or a `Note` from this host:

    {"at_ms": 5000, "frame": "2001...", "rssi": -61, "mac": "020000000007"}
    {"at_ms": 5010, "frame": "2001...", "ours": true}
    {"at_ms": 5020, "frame": "2001...", "rssi": -61, "mac": "020000000007", "reason": "tag"}
    {"at_ms": 5030, "node": null, "text": "mute 3", "kind": "fault"}

The remaining lines have the fields of one of the classes in report.py. Each of the `parts` of a
`Hardware` has those fields of a `Part` that apply to it:

    {"kind": "lamp", "pin": 2, "name": "led", "level": 0.5, "hz": 440}

A recording does not contain the secret, and its frames are decrypted, so it can be shared and
anyone can open it. It has zeros in place of an app and of pushed settings. The file is created
readable only by its owner. Dropped frames have a `reason`. Corrupt lines are skipped.
"""

import json
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, fields
from functools import cache, partial
from typing import Annotated, Any, BinaryIO

from raftnow.client.errors import UserError
from raftnow.client.files import TEXT_MAX, cause, open_private
from raftnow.client.observer.state.notes import Note
from raftnow.client.observer.state.report import (
    Hardware,
    HostLink,
    Loss,
    NodeBaseline,
    Report,
    RequestDecision,
)
from raftnow.client.observer.timeline import recording_5
from raftnow.client.protocol.client import ReceivedFrame
from raftnow.client.protocol.simulated import INPUT_KINDS, Part
from raftnow.firmware.frame_types import APP_CHUNK, FIELDS, POLL, STATUS, new_codec
from raftnow.firmware.node.admin import FIRMWARE, SETTINGS_VALUES
from raftnow.raft.wire.framing import HEADER_SIZE, TAG_SIZE, TYPE_AT, size_of
from raftnow.raft.wire.message import Message

SUFFIX = ".raftlog"
VERSION = "recording 6"
HEADER_MAX = 1000  # bytes
LINE_MAX = TEXT_MAX  # bytes. A crash can leave megabytes of zeros in a file, which are skipped.
# Bounds the times in a recording to about 2,000 years, because `datetime` cannot show much later
# times.
MS_MAX = 1 << 46
# The offset of a Status frame's `part`, which only `total` and `offset` follow.
# {frame type: the position of its field `part`}
_PART_AT = {kind: HEADER_SIZE + size_of(FIELDS[kind][:-3]) for kind in (POLL, STATUS)}


class RecordingError(UserError):
    """A recording cannot be read or written; the message says why and what to do."""


@dataclass
class _Frame:
    """The recorded fields of a ReceivedFrame."""

    at_ms: int
    frame: bytes
    reason: str | None = None
    rssi: int | None = None
    mac: bytes | None = None
    ours: bool = False
    is_copy: bool = False
    store: bytes | None = None


# A line does not name its class. Each class requires a field that no other has.
type _Record = Report | Note | Hardware | Loss | RequestDecision | HostLink | NodeBaseline
type Item = ReceivedFrame | _Record
# The field that holds the state of each kind of part.
_PART_STATES = {"lamp": "level", "lights": "colours", "display": "rows"}
_PART_STATES |= dict.fromkeys(INPUT_KINDS, "value")


def header(cluster: int, wall_ms: int) -> bytes:
    """Encode the header line of a recording."""
    return _json_line({"raftnow": VERSION, "cluster": cluster, "wall_ms": wall_ms})


def pack(item: Item) -> bytes:
    """Encode an item as one line of JSON, without the fields that have their default value."""
    values = {}
    for field in fields(_Frame if isinstance(item, ReceivedFrame) else item):
        value = getattr(item, field.name)
        if value != field.default:
            values[field.name] = value
    if isinstance(item, ReceivedFrame):
        values["frame"] = _without_passwords(item)
    return _json_line(values)


def _without_passwords(received: ReceivedFrame) -> bytes:
    """Return the frame with zeros in place of a piece of an app, of settings or of firmware."""
    # The bytes decide, because a frame that was dropped after its decryption has no message.
    frame = received.frame
    is_decrypted = received.reason in (None, "replay", "unverified")
    if not is_decrypted or len(frame) <= HEADER_SIZE:
        return frame
    kind = frame[TYPE_AT]
    part_at = _PART_AT.get(kind, len(frame))
    has_private_part = part_at < len(frame) and frame[part_at] in (SETTINGS_VALUES, FIRMWARE)
    if kind != APP_CHUNK and not has_private_part:
        return frame
    padding = frame[-TAG_SIZE - 1]
    data = slice(HEADER_SIZE + size_of(FIELDS[kind]), -TAG_SIZE - padding)
    cleared = bytearray(frame)
    cleared[data] = bytes(len(frame[data]))
    return bytes(cleared)


def _json_line(values: object) -> bytes:
    text = json.dumps(values, separators=(",", ":"), default=_encodable, ensure_ascii=False)
    # A file name may have a lone surrogate, which pydantic would not read.
    return text.encode(errors="replace") + b"\n"


def _encodable(value: bytes | Part) -> object:
    """Convert a value for which JSON has no type."""
    if not isinstance(value, Part):
        return value.hex()
    names = "kind", "pin", "name", _PART_STATES[value.kind], "hz", "range", "latching"
    return {name: field for name in names if (field := getattr(value, name)) is not None}


@cache
def _line_reader() -> Callable[[bytes], _Frame | _Record]:
    """Return a function that parses a line, and checks its names and types."""
    import pydantic  # That takes 0.2 s, which a command without a recording need not spend.

    line = Annotated[_Frame | _Record, pydantic.Field(union_mode="left_to_right")]
    config = pydantic.ConfigDict(strict=True, extra="forbid", val_json_bytes="hex")
    return pydantic.TypeAdapter(line, config=config).validate_json


class Unpacker:
    """A decoder for the lines of a recording. `cluster` is the hash of the cluster's name."""

    def __init__(self, cluster: int) -> None:
        self._codec = new_codec(cluster, _AlreadyOpen(), 0, 0)

    def unpack(self, line: bytes) -> Item:
        """Decode a line from `pack`. Raises ValueError if it is corrupt."""
        item = _line_reader()(line)
        if isinstance(item, _Frame):
            item = ReceivedFrame(message=None, **vars(item))
        if not 0 <= item.at_ms < MS_MAX:
            raise ValueError("the time is out of range")

        # Decode the frame's message. Skip dropped frames, which have a `reason`.
        if isinstance(item, ReceivedFrame) and item.reason is None:
            message = Message()
            item.reason = self._codec.decode(item.frame, len(item.frame), message)
            item.message = None if item.reason else message
        return item


class _AlreadyOpen:
    """A raft.interfaces.Sealer for recorded frames, which are already verified and decrypted."""

    def seal(self, buf: bytearray | memoryview, end: int) -> None:
        """Leave the frame in clear."""

    def open(self, frame: bytes | bytearray | memoryview, end: int) -> memoryview:
        """Return the frame without its tag."""
        return memoryview(bytearray(frame[:end]))


class RecordingWriter:
    """A writer that creates the file `path` and starts it with `chunks`.

    Raises:
        RecordingError: If the file exists or cannot be written.
    """

    def __init__(self, path: str, chunks: Iterable[bytes] = ()) -> None:
        self.path = path
        with self._translate_errors(state=""):
            self._file = open_private(path)
        for chunk in chunks:
            self.write(chunk)

    @contextmanager
    def _translate_errors(self, state: str = ". It has only what came before") -> Iterator[None]:
        """Convert an OSError into a RecordingError that ends with the file's `state`."""
        try:
            yield
        except FileExistsError:
            raise RecordingError(f"{self.path} exists already: choose another name") from None
        except OSError as error:
            raise RecordingError(f"cannot write {self.path}: {cause(error)}{state}") from error

    def write(self, data: bytes) -> None:
        """Append `data`, and flush it. Raises RecordingError."""
        with self._translate_errors():
            self._file.write(data)
            self._file.flush()

    def close(self) -> None:
        """Close the file. It is closed even if this raises RecordingError."""
        with self._translate_errors():
            self._file.close()


class Recording:
    """A recording file. It is open only while its lines are read.

    Attributes:
        cluster: The hash of the cluster's name.
        wall_ms: The offset from the recording's times to Unix time.
        skipped: How many lines the latest call of `lines` has skipped so far.

    Raises:
        RecordingError: If the file cannot be read or is not a recording.
    """

    def __init__(self, path: str) -> None:
        self.path = path
        self.skipped = 0
        try:
            with open(path, "rb") as file:
                values = self._parse_header(file.readline(HEADER_MAX))
            self._is_version_5 = values["raftnow"] == recording_5.VERSION
            self.cluster = int(values["cluster"])
            self.wall_ms = int(values["wall_ms"])
            if not 0 <= self.wall_ms < MS_MAX:
                raise ValueError("the time is out of range")
        except OSError as error:
            raise RecordingError(f"cannot read {path}: {error.strerror}") from error
        except (KeyError, TypeError, ValueError, OverflowError) as error:
            raise RecordingError(f"the first line of {path} is damaged") from error

    def _parse_header(self, line: bytes) -> dict[str, Any]:
        try:
            values = json.loads(line)
            version = values["raftnow"]
        except KeyError, TypeError, ValueError, RecursionError:
            text = f"{self.path} is not a recording of raftnow ({SUFFIX})"
            raise RecordingError(text) from None
        if version not in (VERSION, recording_5.VERSION):
            raise RecordingError(
                f"{self.path} is a {version}, and this raftnow reads a {VERSION}:"
                " update the older one"
            )
        return values

    def lines(self) -> Iterator[tuple[bytes, Item]]:
        """Yield (line, item), skipping lines that are corrupt or go back in time."""
        unpacker = Unpacker(self.cluster)
        previous_ms = 0
        self.skipped = 0
        with open(self.path, "rb") as file:
            file.readline(HEADER_MAX)  # Skip the header.
            lines = self._short_lines(file)
            for line in map(recording_5.migrate, lines) if self._is_version_5 else lines:
                try:
                    item = unpacker.unpack(line)
                except ValueError:
                    self.skipped += 1
                    continue
                if item.at_ms >= previous_ms:
                    previous_ms = item.at_ms
                    # An older recording may have an app, which must not be saved again.
                    is_frame = isinstance(item, ReceivedFrame)
                    has_app = is_frame and _without_passwords(item) != item.frame
                    yield pack(item) if has_app else line, item
                else:
                    self.skipped += 1

    def _short_lines(self, file: BinaryIO) -> Iterator[bytes]:
        """Yield the lines of `file`. Raises RecordingError at one that is longer than LINE_MAX."""
        for line in iter(partial(file.readline, LINE_MAX + 1), b""):
            if len(line) > LINE_MAX:
                raise RecordingError(
                    f"{self.path} has a line of more than {LINE_MAX:,} bytes, so it is damaged:"
                    " delete that line to read on"
                )
            yield line

    def items(self) -> Iterator[Item]:
        """Yield all valid items."""
        return (item for _, item in self.lines())
