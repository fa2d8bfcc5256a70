"""The owner's phone: a receiver on loopback for the monitor's messages, through Apprise."""

import contextlib
import json
import threading
import time
from http.server import BaseHTTPRequestHandler, HTTPServer

from raftnow.tools.admin.monitor.messages.apprise_service import AppriseService
from raftnow.tools.admin.monitor.messages.keys import Keys
from raftnow.tools.admin.monitor.messages.main import Messages, Recipient
from tests.support.harness.waiting import wait_until

STARTED = "garden: the monitor has started"


class Phone(HTTPServer):
    """Answers with the HTTP `status`, and keeps the `lines` of the messages that it takes."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"json://127.0.0.1:{self.server_port}/secret-topic"
        self.status = 200
        self.location = ""
        self.lines = []

    def messages(self, watched=(), expected=()):
        """Return a `new_messages` for `running_monitor`, about a cluster called garden."""
        recipient = Recipient(AppriseService(self.url), "garden")
        return lambda file: Messages(recipient, Keys(watched, expected), file, lambda text: None)

    def wait_for(self, text, within_s):
        """Return the first line with `text` that arrives from now on."""
        count = len(self.lines)
        end_s = time.monotonic() + within_s

        def found():
            return next((line for line in self.lines[count:] if text in line), None)

        wait_until(lambda: found() or time.monotonic() > end_s, within_s + 5)
        assert found(), f"no {text!r} in {self.lines}"
        return found()


class _Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.server.status == 200:
            self.server.lines += body["message"].splitlines()
        self.send_response(self.server.status)
        self.send_header("Location", self.server.location)
        self.end_headers()

    def do_GET(self):
        self.send_response(200)
        self.end_headers()

    def log_message(self, *_):
        pass


@contextlib.contextmanager
def listening_phone():
    with Phone() as phone:
        threading.Thread(target=phone.serve_forever, args=[0.01], daemon=True).start()
        try:
            yield phone
        finally:
            phone.shutdown()
