"""The frame codec: messages round-trip, and decoding never raises on any input."""

from binascii import hexlify, unhexlify

from raftnow.firmware import frame_types
from raftnow.firmware.auth import Authenticator, Cmac, FrameSealer, cluster_hash
from raftnow.firmware.frame_types import WITH_BYTES
from raftnow.raft.wire import entries, framing
from raftnow.raft.wire.message import (
    ACK,
    APPEND,
    COMMAND,
    EVERYONE,
    FORWARD,
    SNAPSHOT,
    VOTE,
    WITH_ENTRIES,
    Message,
)
from tests.support.portable.network import SECRET, raises
from tests.support.portable.wire_codec import codec

# Each key is the size of a Forward's data. Its value is the frame that we expect, without the
# cleartext header.
SEALED = {
    0: b"db37328384a0b1e06379f1125eea3d5f603530cd3e00fac3",
    23: b"6cb037adff769c66a0ce5b51ff192353b33560cac1be59a7edf9797b0948076dc57349d3aa9536b4"
    b"d30311c6762436f009d0dff7f7bd29ad",
    40: b"6cb037adff769c66a0ce5b51ff192353b33560cac1be59a7edf9797b0948076dad1969fdd3ec4031"
    b"f69cbb0a548bccde2da93f568c2138d227defcf8524c200e58ae5640dc810535",
}


def sample_message(kind):
    """Return a message of type `kind` with a different number in every field."""
    message = Message()
    message.type = kind
    message.dst = 4
    message.term = 0x3FFFFFFF
    large_values = {"B": 200, "b": -100, "H": 60000, "I": 0x3FFFFF00}
    for i, (name, code, _) in enumerate(frame_types.FIELDS[kind]):
        setattr(message, name, large_values[code] + i)
    message.data = b"some bytes"
    message.entries.append((5, COMMAND, b"one"))
    message.entries.append((5, COMMAND, b""))
    message.entries.append((6, 0, b"two"))
    return message


def encode_frame(message, peer_codec=None):
    if peer_codec is None:
        peer_codec = codec()
    buf = bytearray(framing.FRAME_MAX)
    length = peer_codec.encode(message, buf)
    return bytes(buf[:length])


def decrypted_frame(frame):
    tag_at = len(frame) - framing.TAG_SIZE
    return bytes(FrameSealer(SECRET).open(frame, tag_at)) + frame[tag_at:]


def drop_reason_with_byte(kind, at, value):
    """Decode an authentic frame of type `kind` in which one byte of plaintext was replaced."""
    buf = bytearray(decrypted_frame(encode_frame(sample_message(kind))))
    buf[at] = value
    FrameSealer(SECRET).seal(buf, len(buf) - framing.TAG_SIZE)
    return codec(2).decode(buf, len(buf), Message())


def test_every_message_type_round_trips():
    for kind in frame_types.FIELDS:
        sent = sample_message(kind)
        frame = encode_frame(sent)
        decoded = Message()

        assert codec(2).decode(frame, len(frame), decoded) is None
        names = ["type", "src", "dst", "incarnation", "epoch", "seq", "term"]
        for name in names + [field[0] for field in frame_types.FIELDS[kind]]:
            assert getattr(decoded, name) == getattr(sent, name), (kind, name)
        if kind in WITH_ENTRIES:
            assert decoded.entries == sent.entries
        if kind in WITH_BYTES:
            assert decoded.data == sent.data


def test_every_field_is_where_the_field_table_says():
    """APPEND and ACK have encoders of their own. The round trip above covers their decoders."""
    for kind in frame_types.FIELDS:
        message = sample_message(kind)
        message.entries.clear()
        message.data = b""
        frame = decrypted_frame(encode_frame(message))
        # These two header fields come from the codec. Set them, so that the loop below can read
        # them.
        message.version = framing.VERSION
        message.cluster = 7
        expected = b""

        for name, code, _ in framing.HEADER_FIELDS + frame_types.FIELDS[kind]:
            size = framing.FORMATS[code][1]
            # The modulo turns a negative value into its two's complement.
            unsigned = getattr(message, name) % (1 << (8 * size))
            expected += unsigned.to_bytes(size, "little")

        # PKCS #7 fills the last block of 16 bytes with n bytes of the value n.
        padding = 16 - len(expected) % 16
        assert frame[: -framing.TAG_SIZE] == expected + bytes([padding] * padding), kind


def test_field_of_more_than_30_bits_is_dropped():
    for kind in frame_types.FIELDS:
        field_end = framing.HEADER_SIZE
        for name, code, _ in frame_types.FIELDS[kind]:
            size = framing.FORMATS[code][1]
            field_end += size
            if code == "I":
                # Set bit 30, which is in the field's last byte.
                assert drop_reason_with_byte(kind, field_end - 1, 0x40) == "field", (kind, name)


def test_padding_of_impossible_length_is_dropped():
    # The last byte before the tag is the padding's length, which must be 1 to 16.
    length_at = -framing.TAG_SIZE - 1
    for padding in (0, 17, 255):
        assert drop_reason_with_byte(FORWARD, length_at, padding) == "body"

    # A length of 16 is possible in general, but here it would cut into the body.
    assert drop_reason_with_byte(APPEND, length_at, 16) == "body"


def test_every_value_out_of_range_is_rejected_before_packing():
    limits = {"B": 255, "b": 127, "H": 65535, "I": (1 << 30) - 1}
    for kind in frame_types.FIELDS:
        for name, code, _ in frame_types.FIELDS[kind]:
            # -129 is too low even for "b", the only signed format.
            for wrong in (limits[code] + 1, -129, -(1 << 40)):
                message = sample_message(kind)
                setattr(message, name, wrong)
                peer_codec = codec()
                raises(framing.WireError, encode_frame, message, peer_codec)
                assert peer_codec.seq == 0, "no frame number was used up"

            # The limit itself is accepted.
            message = sample_message(kind)
            setattr(message, name, limits[code])
            encode_frame(message)


def test_every_truncation_and_every_flipped_bit_is_a_counted_drop():
    peer_codec = codec(2)
    for kind in frame_types.FIELDS:
        frame = encode_frame(sample_message(kind))
        for length in range(len(frame)):
            assert peer_codec.decode(frame[:length], length, Message()) is not None
        for i in range(len(frame)):
            bad = bytearray(frame)
            bad[i] ^= 1 << (i % 8)
            before = sum(peer_codec.drops.values())

            assert peer_codec.decode(bad, len(bad), Message()) is not None, (kind, i)
            assert sum(peer_codec.drops.values()) == before + 1


def test_authentic_but_malformed_frame_is_a_counted_drop():
    """The frames have a valid tag, but invalid lengths or field values."""
    peer_codec = codec(2)
    sealer = FrameSealer(SECRET)

    for kind in frame_types.FIELDS:
        frame = decrypted_frame(encode_frame(sample_message(kind)))
        end = len(frame) - framing.TAG_SIZE
        # Truncate the frame after each encrypted block of 16 bytes. The first such block ends at
        # byte 32. No call of `decode` may raise.
        for cut in range(32, end, 16):
            buf = bytearray(frame[:cut]) + bytearray(framing.TAG_SIZE)
            sealer.seal(buf, cut)
            peer_codec.decode(buf, len(buf), Message())
        # Overwrite one byte at a time. Skip bytes 0 to 3, which end with the cluster's hash.
        for at in range(4, end):
            buf = bytearray(frame)
            buf[at] = 0xFF
            sealer.seal(buf, end)
            peer_codec.decode(buf, len(buf), Message())

    assert peer_codec.drops["body"]
    assert peer_codec.drops["field"]


def test_decode_returns_each_drop_reason():
    frame = encode_frame(sample_message(ACK))
    decoded = Message()

    def drop_reason_with(at, value):
        bad = bytearray(frame)
        bad[at] = value
        return codec(2).decode(bad, len(bad), decoded)

    assert drop_reason_with(0, 0x70) == "version"
    assert drop_reason_with(1, 99) == "type"
    assert drop_reason_with(2, frame[2] ^ 1) == "cluster"
    assert drop_reason_with(len(frame) - 1, frame[-1] ^ 1) == "tag"
    assert codec(2).decode(frame[:27], 27, decoded) == "short"
    assert codec(2).decode(bytes(1470), 1470, decoded) == "long"
    assert codec(2, secret=b"another secret here").decode(frame, len(frame), decoded) == "tag"


def test_a_frame_never_exceeds_250_bytes():
    message = sample_message(APPEND)
    message.entries.clear()
    free = framing.APPEND_DATA_MAX
    entry = (9, COMMAND, bytes(40))
    previous_term = 0

    # Add as many entries as fit. An entry's size depends on the term of the one before it.
    while free >= entries.size_of(entry, previous_term):
        free -= entries.size_of(entry, previous_term)
        message.entries.append(entry)
        previous_term = entry[0]
    assert len(message.entries) > 3
    assert len(encode_frame(message)) <= framing.FRAME_MAX

    message.entries.append(entry)
    raises(framing.WireError, encode_frame, message)

    # The same limit applies to a Forward.
    forward = sample_message(FORWARD)
    forward.data = bytes(framing.COMMAND_MAX)
    assert len(encode_frame(forward)) <= framing.FRAME_MAX

    forward.data = bytes(250)
    raises(framing.WireError, encode_frame, forward)


def test_digests_are_hmac_sha256():
    """RFC 4231, test cases 2 and 3."""
    digest = Authenticator(b"Jefe").digest(b"what do ya want for nothing?")
    assert hexlify(digest)[:32] == b"5bdcc146bf60754e6a042426089575c7"

    digest = Authenticator(b"\xaa" * 20).digest(b"\xdd" * 50)
    assert hexlify(digest)[:32] == b"773ea91e36800e46854db8ebd09181a7"

    # The RFC's key is too short to be a cluster's secret.
    raises(ValueError, FrameSealer, b"Jefe")


def test_tags_are_aes_cmac():
    """RFC 4493, examples 2 and 4, whose messages consist of whole blocks."""
    cmac = Cmac(unhexlify("2b7e151628aed2a6abf7158809cf4f3c"))
    text = unhexlify(
        "6bc1bee22e409f96e93d7e117393172aae2d8a571e03ac9c9eb76fac45af8e51"
        "30c81c46a35ce411e5fbc1191a0a52eff69f2445df4f9b17ad2b417be66c3710"
    )
    tags = {16: b"070a16b46b4d4144f79bdd9dd04a287c", 64: b"51f0bebf7e3b9d92fc49741779363cfe"}

    for size, tag in tags.items():
        blocks = bytearray(text[:size])
        cmac.digest_in_place(memoryview(blocks))
        assert hexlify(blocks[-16:]) == tag


def test_ciphertext_is_the_same_on_all_interpreters():
    """Covers one encrypted block, a whole block of padding, and more."""
    for size in SEALED:
        message = Message()
        message.type = FORWARD
        message.dst = 4
        message.data = bytes(range(size))

        # The encrypted part begins with the last four bytes of the header.
        sealed = encode_frame(message)[framing.HEADER_SIZE - 4 :]
        assert hexlify(sealed) == SEALED[size], size


def test_only_the_header_is_readable_without_the_secret():
    """Equal messages give different ciphertexts, and neither reveals the plaintext."""
    message = Message()
    message.type = FORWARD
    message.data = b"the garage is open, the garage is open"
    peer_codec = codec()

    one = encode_frame(message, peer_codec)
    two = encode_frame(message, peer_codec)

    # The headers are equal up to the frame counters. The ciphertext begins at byte 16.
    assert one[:11] == two[:11]
    assert b"garage" not in one
    # No four-byte group of the first ciphertext appears anywhere in the second frame.
    for at in range(16, len(one), 4):
        assert one[at : at + 4] not in two


def test_frames_are_numbered():
    peer_codec = codec()
    message = sample_message(VOTE)
    message.dst = EVERYONE

    for n in range(1, 4):
        encode_frame(message, peer_codec)
        # By default, `codec()` encodes for node 1, in incarnation 3 and epoch 9.
        assert (message.src, message.incarnation, message.epoch, message.seq) == (1, 3, 9, n)

    # The numbers do not wrap around.
    peer_codec.seq = (1 << 30) - 1
    raises(framing.WireError, encode_frame, message, peer_codec)


def test_clusters_have_different_hashes():
    assert cluster_hash("demo") != cluster_hash("garden")
    assert 0 <= cluster_hash("demo") < 65536


def test_written_out_sizes_follow_from_the_fields():
    for kind, data_max in (
        (APPEND, framing.APPEND_DATA_MAX),
        (SNAPSHOT, framing.SNAPSHOT_DATA_MAX),
        (frame_types.STATUS, frame_types.STATUS_DATA_MAX),
        (frame_types.APP_CHUNK, frame_types.APP_CHUNK_MAX),
    ):
        assert data_max == framing.BODY_MAX - framing.size_of(frame_types.FIELDS[kind]), kind
