"""The generated parts of the wire protocol's reference, including its test vector."""

from collections.abc import Iterable
from types import ModuleType

from docs.generators.markup import table
from raftnow.client.text import admin_names, names
from raftnow.collector import protocol
from raftnow.firmware import auth, frame_types
from raftnow.firmware.store import encoding, kvstore
from raftnow.raft.state import sessions
from raftnow.raft.wire import framing
from raftnow.raft.wire.message import APPEND, EVERYONE, FENCED, SESSION_COMMAND, Message

_SECRET = bytes(range(32))
_CLUSTER_NAME = "garden"


def parts() -> dict[str, str]:
    """Return {name: Markdown} for the generated parts of docs/reference/wire-protocol.md."""
    frame_parts = {
        "header": _field_table(framing.HEADER_FIELDS),
        "types": _frame_type_table(),
        **_example_parts(),
    }
    for kind, name in names.TYPE_NAMES.items():
        if frame_types.FIELDS[kind]:
            frame_parts[name] = _field_table(frame_types.FIELDS[kind])
    texts = admin_names.ADMIN_TEXTS
    arguments = admin_names.ADMIN_ARGUMENTS
    operations = [(code, text, arguments[code]) for code, text in texts.items()]
    return frame_parts | {
        "operations": table(("operation", "request", "argument"), operations),
        "parts": table(("part", "content"), admin_names.PART_TEXTS.items()),
        "results": table(("code", "meaning"), sorted(admin_names.ALL_RESULT_TEXTS.items())),
        "rejections": table(("reason", "text"), sorted(protocol.REJECTION_TEXTS.items())),
        "datagram kinds": _datagram_kinds(),
        "datagrams": _specification(protocol),
        "sessions": _specification(sessions, WINDOW=sessions.WINDOW, FENCED=FENCED),
        "values": _specification(encoding, **_key_prefixes()),
        "commands": _specification(kvstore),
    }


def _specification(module: ModuleType, **constants: object) -> str:
    """Return the docstring of `module` without its summary. That text specifies a data format.

    Each backquoted name that is a key of `constants` is replaced with its value.
    """
    _summary, _, body = (module.__doc__ or "").partition("\n\n")
    for name, value in constants.items():
        body = body.replace(f"`{name}`", str(value))
    return "\n" + body


def _key_prefixes() -> dict[str, str]:
    """Return {constant's name: hexadecimal value} for the first bytes of the reserved keys."""
    names = ("RESERVED", "TTL_OF", "LOCK", "OWNER_OF")
    return {name: f"0x{ord(getattr(encoding, name)):X}" for name in names}


def _field_size(format_code: str) -> int:
    """Return the size in bytes of a field with this code of `framing.FORMATS`."""
    return framing.FORMATS[format_code][1]


def _field_table(fields: Iterable[tuple[str, str, str]]) -> str:
    rows = [(name, _field_size(code), text) for name, code, text in fields]
    return table(("field", "bytes", "meaning"), rows)


def _describe_tail(kind: int) -> str:
    """Return a description of what follows the fixed fields in a frame of type `kind`."""
    if kind in framing.WITH_ENTRIES:
        return "[entries](#log-entries)"
    return "a payload" if kind in frame_types.WITH_BYTES else ""


def _encode(message: Message) -> bytes:
    """Return the frame in which node 1 sends `message`, one second into its epoch 5."""
    cluster = auth.cluster_hash(_CLUSTER_NAME)
    codec = frame_types.new_codec(cluster, auth.FrameSealer(_SECRET), src=1, incarnation=1, epoch=5)
    codec.now_ms = 1000
    buffer = bytearray(framing.FRAME_MAX)
    length = codec.encode(message, buffer)
    return bytes(buffer[:length])


def _frame_type_table() -> str:
    rows = []
    for kind, name in sorted(names.TYPE_NAMES.items()):
        message = Message()
        message.type = kind
        size = len(_encode(message))
        rows.append((kind, f"[{name}](#{name.lower()})", size, _describe_tail(kind)))
    return table(("type", "name", "bytes with header, padding and tag", "after the fields"), rows)


def _datagram_kinds() -> str:
    kinds = "SUBSCRIBE WELCOME FRAMES SEND REJECTED FIND PROVE".split()
    numbers = ", ".join(f"{getattr(protocol, name)} {name}" for name in kinds)
    return (
        f"The version is {protocol.VERSION}, and the default UDP port is {protocol.PORT}."
        f" The kinds are: {numbers}.\n"
    )


def _example_parts() -> dict[str, str]:
    """Encode the AppendEntries that replicates `set("lamp", True)`, and show each step."""
    command = kvstore.set_command("lamp", True)
    session = 3
    sequence = 1
    waiting = 0
    entry = sessions.commands_entry(session, sequence, waiting, command)
    message = Message()
    message.type = APPEND
    message.dst = EVERYONE
    message.term = 2
    message.prev_index = 6
    message.commit_index = 6
    message.prev_term = 2
    message.durable_index = 7
    message.lease_grant_ms = 150
    message.ack_mask = 0b10
    message.time_ms = 60_000
    message.entries = [(message.term, SESSION_COMMAND, entry)]

    frame = _encode(message)
    # The codec yields only the encrypted frame, so decrypt it to show the plaintext.
    sealer = auth.FrameSealer(_SECRET)
    plaintext = bytes(sealer.open(frame, len(frame) - framing.TAG_SIZE) or b"")
    return {
        "example": _example_table(plaintext, entry, command),
        "test vector": _test_vector(plaintext, frame),
    }


def _example_table(plaintext: bytes, entry: bytes, command: bytes) -> str:
    """Return a table of the fields in the decrypted frame `plaintext`.

    The frame carries a single `entry`, and that entry holds `command`.
    """
    rows = []
    at = 0
    for name, code, _ in (*framing.HEADER_FIELDS, *frame_types.FIELDS[APPEND]):
        field = plaintext[at : at + _field_size(code)]
        value = int.from_bytes(field, "little")
        rows.append((at, field, f"{name} = {value}"))
        at += len(field)
    for size, meaning in (
        (2, f"an entry of kind {SESSION_COMMAND}, with {len(entry)} bytes of data"),
        (sessions.HEAD_SIZE, "session = 3, sequence = 1, waiting = 0"),
        (1, f"a command of {len(command)} bytes"),
        (len(command), "SET, a key of 4 bytes, `lamp`, True"),
        # The last byte holds the length of the padding.
        (plaintext[-1], "padding"),
    ):
        rows.append((at, plaintext[at : at + size], meaning))
        at += size
    assert at == len(plaintext)

    cells = [(at, f"`{data.hex(' ')}`", meaning) for at, data, meaning in rows]
    return table(("offset", "bytes", "meaning"), cells)


def _test_vector(plaintext: bytes, frame: bytes) -> str:
    """Return a hex dump of the keys, and of a frame before and after its encryption."""
    aes_keys = auth.derive(_SECRET, b"secrecy")
    vector = {
        "secret": _SECRET,
        "IV key": aes_keys[:16],
        "encryption key": aes_keys[16:],
        "MAC key": auth.derive(_SECRET, b"tag")[:16],
        "plaintext": plaintext,
        "frame": frame,
    }
    lines = ["cluster name".ljust(16) + _CLUSTER_NAME]
    for name, data in vector.items():
        for at in range(0, len(data), 16):
            label = name if at == 0 else ""
            lines.append(label.ljust(16) + data[at : at + 16].hex(" "))
    return "```text\n" + "\n".join(lines) + "\n```\n"
