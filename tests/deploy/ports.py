"""Tries every port of another host as a client without a login would."""

import base64
import http.client
import ssl
import subprocess
from pathlib import Path

RECORD = "a-record-that-needs-a-right"
TOPIC = "greetings"
SCAN = f"/api/v1/topics/{TOPIC}/scan"


def listening(pid: object) -> set[int]:
    """The TCP ports in the network namespace of a process, whichever address they are bound to."""
    rows = (line.split() for name in ["tcp", "tcp6"] for line in Path(f"/proc/{pid}/net/{name}").open())
    return {int(row[1].rpartition(":")[2], 16) for row in rows if row[3] == "0A"}


def request(host: str, port: int, path: str, *, tls: bool = False, login: str = "") -> tuple[int, str]:
    """The status and the body; status 0 if the port does not respond in this protocol."""
    connection = http.client.HTTPConnection(host, port, timeout=5)
    if tls:
        context = ssl.create_default_context()
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        connection = http.client.HTTPSConnection(host, port, timeout=5, context=context)
    headers = {"Authorization": f"Basic {base64.b64encode(login.encode()).decode()}"} if login else {}
    try:
        connection.request("POST" if path == SCAN else "GET", path, "{}" if path == SCAN else None, headers)
        response = connection.getresponse()
        return response.status, response.read().decode()
    except (OSError, http.client.HTTPException):
        return 0, ""
    finally:
        connection.close()


def kcat(host: str, port: int, protocol: str) -> str:
    options = [f"security.protocol={protocol}", "enable.ssl.certificate.verification=false"]
    words = ["timeout", "5", "kcat", "-C", "-e", "-t", TOPIC, "-b", f"{host}:{port}"]
    words += [word for option in options for word in ["-X", option]]
    return subprocess.run(words, capture_output=True, text=True, check=False).stdout


def exposing(host: str, ports: set[int]) -> set[int]:
    """The ports on which `RECORD` can be read from `TOPIC`, with Kafka's protocol or the console's API."""

    def responses(port: int) -> list[str]:
        over_http = [request(host, port, SCAN, tls=tls)[1] for tls in [False, True]]
        return over_http + [kcat(host, port, protocol) for protocol in ["PLAINTEXT", "SSL"]]

    return {port for port in ports if any(RECORD in text for text in responses(port))}
