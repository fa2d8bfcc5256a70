"""The generated parts of the wire protocol's reference, including its test vector."""

from types import ModuleType

from raftnow.collector import protocol
from raftnow.firmware import auth
from raftnow.firmware.store import encoding, kvstore
from raftnow.host_ui.client import admin_names, names
from raftnow.raft import sessions, wire
from raftnow.raft.message import APPEND, EVERYONE, FENCED, SESSION_COMMAND, Message
from rigs.docs.markup import table

_SECRET = bytes(range(32))
_NETWORK_NAME = "garden"


def parts() -> dict[str, str]:
    """Return {name: Markdown} for the generated parts of docs/reference/wire-protocol.md."""
    made = {"header": _fields(wire.HEADER_FIELDS), "types": _types(), **_example()}
    for kind, name in names.TYPE_NAMES.items():
        if wire.FIELDS[kind]:
            made[name] = _fields(wire.FIELDS[kind])
    texts = admin_names.ADMIN_TEXTS
    arguments = admin_names.ADMIN_ARGUMENTS
    operations = [(code, text, arguments[code]) for code, text in texts.items()]
    reserved = encoding.RESERVED + encoding.TTL_OF + encoding.LOCK + encoding.OWNER_OF
    return made | {
        "operations": table(("operation", "request", "argument"), operations),
        "parts": table(("part", "content"), admin_names.PART_TEXTS.items()),
        "results": table(("code", "meaning"), sorted(admin_names.ALL_RESULT_TEXTS.items())),
        "rejections": table(("reason", "text"), sorted(protocol.REJECTION_TEXTS.items())),
        "datagram kinds": _datagram_kinds(),
        "datagrams": _specification(protocol),
        "sessions": _specification(sessions)
        + "\nWINDOW is %d, and FENCED is result code %d.\n" % (sessions.WINDOW, FENCED),
        "values": _specification(encoding)
        + "\n`RESERVED` is 0x{:X}, `TTL_OF` is 0x{:X}, `LOCK` is 0x{:X}, and `OWNER_OF` is 0x{:X}.\n".format(
            *reserved
        ),
        "commands": _specification(kvstore),
    }


def _specification(module: ModuleType) -> str:
    """Return the format that the docstring of `module` specifies after its summary line."""
    return "\n" + (module.__doc__ or "").partition("\n\n")[2]


def _fields(fields) -> str:
    rows = [(name, wire.FORMATS[code][1], text) for name, code, text in fields]
    return table(("field", "bytes", "meaning"), rows)


def _tail(kind: int) -> str:
    if kind in wire.WITH_ENTRIES:
        return "[entries](#log-entries)"
    return "a payload" if kind in wire.WITH_BYTES else ""


def _types() -> str:
    rows = []
    for kind, name in sorted(names.TYPE_NAMES.items()):
        size = wire.frame_size(wire.BODY_SIZES[kind])
        rows.append((kind, f"[{name}](#{name.lower()})", size, _tail(kind)))
    return table(("type", "name", "bytes with header, padding and tag", "after the fields"), rows)


def _datagram_kinds() -> str:
    kinds = "SUBSCRIBE WELCOME FRAMES SEND REJECTED FIND PROVE".split()
    numbers = ", ".join("%d %s" % (getattr(protocol, name), name) for name in kinds)
    text = "The version is %d, and the default UDP port is %d. The kinds are: %s.\n"
    return text % (protocol.VERSION, protocol.PORT, numbers)


def _example() -> dict[str, str]:
    """Encode the AppendEntries that replicates `set("lamp", True)`, and show each step."""
    command = kvstore.set_command("lamp", True)
    entry = sessions.commands_entry(3, 1, 0, command)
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
    secrets = auth.SecretRing(_SECRET)
    codec = wire.Codec(auth.cluster_hash(_NETWORK_NAME), secrets, src=1, incarnation=1, epoch=5)
    codec.now_ms = 1000
    buffer = bytearray(wire.FRAME_MAX)
    frame = bytes(buffer[: codec.encode(message, buffer)])
    plaintext = bytes(secrets.open(frame, len(frame) - wire.TAG_SIZE, 0) or b"")

    rows = []
    at = 0
    for name, code, _ in (*wire.HEADER_FIELDS, *wire.FIELDS[APPEND]):
        field = plaintext[at : at + wire.FORMATS[code][1]]
        rows.append((at, field, "%s = %d" % (name, int.from_bytes(field, "little"))))
        at += len(field)
    for size, meaning in (
        (2, "an entry of kind %d, with %d bytes of data" % (SESSION_COMMAND, len(entry))),
        (sessions.HEAD_SIZE, "session = 3, sequence = 1, waiting = 0"),
        (1, "a command of %d bytes" % len(command)),
        (len(command), "SET, a key of 4 bytes, `lamp`, True"),
        (plaintext[-1], "padding"),
    ):
        rows.append((at, plaintext[at : at + size], meaning))
        at += size
    assert at == len(plaintext)

    aes_keys = auth.derive(_SECRET, b"secrecy")
    vector = {
        "secret": _SECRET,
        "IV key": aes_keys[:16],
        "encryption key": aes_keys[16:],
        "MAC key": auth.derive(_SECRET, b"tag")[:16],
        "plaintext": plaintext,
        "frame": frame,
    }
    lines = ["%-16s%s" % ("network name", _NETWORK_NAME)]
    for name, data in vector.items():
        for at in range(0, len(data), 16):
            lines.append("%-16s%s" % ("" if at else name, data[at : at + 16].hex(" ")))
    cells = [(at, "`{}`".format(data.hex(" ")), meaning) for at, data, meaning in rows]
    return {
        "example": table(("offset", "bytes", "meaning"), cells),
        "test vector": "```text\n{}\n```\n".format("\n".join(lines)),
    }
