"""A webhook that verifies signatures with the Standard Webhooks library, and prints each job as a JSON line.

webhook_receiver.py PORT SECRET
"""

import json
import os
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from standardwebhooks import Webhook, WebhookVerificationError

JOB_SECONDS = 0.02


class Hook(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        try:
            value = Webhook(sys.argv[2]).verify(body, dict(self.headers))
        except WebhookVerificationError:
            self.send_error(401)
            return
        job = {name: self.headers[f"chronik-{name}"] for name in ["key", "offset", "attempt"]}
        line = json.dumps(job | {"id": self.headers["webhook-id"], "value": value})
        # One write, so that the lines of concurrent requests do not mix.
        os.write(sys.stdout.fileno(), f"{line}\n".encode())
        time.sleep(JOB_SECONDS)
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


if __name__ == "__main__":
    ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Hook).serve_forever()
