"""A codec for tests of the wire format."""

from raftnow.firmware import frame_types
from raftnow.firmware.auth import FrameSealer
from tests.support.portable.network import SECRET


def codec(src=1, secret=SECRET, cluster=7):
    """Return the codec of node `src`, in incarnation 3 and epoch 9."""
    return frame_types.new_codec(cluster, FrameSealer(secret), src, 3, 9)
