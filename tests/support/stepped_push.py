"""A push for tests that keep the time and pass the client's datagrams themselves."""

from unittest.mock import Mock

from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import Task
from raftnow.client.operations.push import Push


class _SocketlessLink(Link):
    def __init__(self, client, now_ms):
        self.client = client
        self.transport = Mock(silence_reason=lambda: None)
        self.now_ms = now_ms
        self.monotonic_s = lambda: now_ms() / 1000


class SteppedPush(Push):
    """A push that has begun. `step` returns True once it is over."""

    def __init__(self, client, now_ms, number, bundle, nodes, **options):
        super().__init__(_SocketlessLink(client, now_ms), number, bundle, nodes, **options)
        self.step = Task(self.run()).step
