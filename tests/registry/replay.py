#!/usr/bin/env python3
"""Replays recorded HTTP exchanges against a schema registry and compares the answers.

    replay.py URL FILE [PREFIX]

Prints the first mismatch of each case and, last, "N of M" (cases that match). Exits 0 only if all
match. PREFIX selects cases by the start of their name. Use a scratch registry with default
settings: cases leave subjects behind, and those named "global/..." change the global level or
mode and put it back. Cases are independent, and a file can be replayed on one server many times.

The inputs were written for this project. The answers were recorded from Confluent Schema
Registry 8.3.1.

FILE holds one case a line:

    {"name": "KIND/what", "steps": [["METHOD /path", BODY, STATUS, ANSWER], ...]}

- BODY is sent as JSON. null sends nothing; a string is sent as it is.
- "@@" stands for a fresh word, the same throughout one run of a case. Most cases use it to name a
  context of their own (":.@@:subject" or "/contexts/.@@"), in which ids count from 1.
- In the default context, ids depend on what ran before. There, "$1" to "$9" in an answer each stand
  for a different id: the first use takes the server's number, and later paths and answers repeat it.
- STATUS and ANSWER must be equal to the server's, as JSON: the order of keys is free, that of
  lists is not, and a "schema" string must match to the byte. A missing or extra key is a mismatch.
- Prose and times were not recorded. A "message" must be a string and is otherwise ignored; a list
  of "messages" is recorded as true or false (whether it has entries); "ts" is ignored.
- Two things are left open because the recorded server is arbitrary in them: the order of the lists
  at /schemas/ids/ID/subjects and /versions, and whether the answer to a POST has "deleted": false.
"""

import http.client
import json
import os
import re
import sys
import uuid
from typing import Any
from urllib.parse import urlsplit

HEADERS = {"Content-Type": "application/vnd.schemaregistry.v1+json"}
ID = re.compile(r"\$[1-9]")
UNORDERED = re.compile(r"/schemas/ids/\d+/(subjects|versions)")
ABSENT = "(absent)"


def as_recorded(request: str, answer: Any) -> Any:
    """The answer without the parts that are not compared."""
    if isinstance(answer, list):
        items = [as_recorded(request, item) for item in answer]
        if UNORDERED.search(request):
            items.sort(key=lambda item: json.dumps(item, sort_keys=True))
        return items
    if not isinstance(answer, dict):
        return answer
    kept = {key: value for key, value in answer.items() if key != "ts"}
    if "error_code" in kept and not isinstance(kept.pop("message", None), str):
        kept["message"] = "(must be a string)"
    if isinstance(kept.get("messages"), list):
        kept["messages"] = bool(kept["messages"])
    if request.startswith("POST ") and kept.get("deleted") is False:
        del kept["deleted"]
    return kept


def send(url: str, request: str, body: Any) -> tuple[int, Any]:
    """The status and answer for one request; status 0 if there is no HTTP answer."""
    base = urlsplit(url)
    method, path = request.split(" ", 1)
    text = body if body is None or isinstance(body, str) else json.dumps(body)
    kind = http.client.HTTPSConnection if base.scheme == "https" else http.client.HTTPConnection
    connection = kind(base.netloc, timeout=60)
    try:
        payload = None if text is None else text.encode()
        connection.request(method, base.path.rstrip("/") + path, payload, HEADERS)
        response = connection.getresponse()
        data = response.read()
    except (OSError, http.client.HTTPException) as error:
        return 0, str(error)
    finally:
        connection.close()
    try:
        return response.status, as_recorded(request, json.loads(data)) if data else None
    except ValueError:
        return response.status, "(not JSON) " + data.decode(errors="replace")


def difference(want: Any, got: Any, ids: dict[str, int], where: str = "answer") -> str | None:
    """The first place where the two differ, or None. Adds the ids it meets to `ids`."""
    if isinstance(want, str) and ID.fullmatch(want):
        if type(got) is int and got not in ids.values():
            ids.setdefault(want, got)
        want = ids.get(want, "(a new id)")
    if isinstance(want, dict) and isinstance(got, dict):
        parts = [(f".{k}", want.get(k, ABSENT), got.get(k, ABSENT)) for k in want | got]
    elif isinstance(want, list) and isinstance(got, list) and len(want) == len(got):
        parts = [(f"[{i}]", w, g) for i, (w, g) in enumerate(zip(want, got, strict=True))]
    elif type(want) is type(got) and want == got:
        return None
    else:
        wanted, found = json.dumps(want), json.dumps(got)
        start = max(0, len(os.path.commonprefix([wanted, found])) - 30)
        return f"{where}: want {wanted[start:start + 90]}, got {found[start:start + 90]}"
    return next(filter(None, (difference(w, g, ids, where + at) for at, w, g in parts)), None)


def replay(url: str, line: str) -> str | None:
    """The first mismatch of a case, or None. Sends every step, so that settings are put back."""
    ids: dict[str, int] = {}
    first = None
    steps = json.loads(line.replace("@@", "x" + uuid.uuid4().hex[:12]))["steps"]
    for number, (request, body, status, answer) in enumerate(steps, 1):
        request = ID.sub(lambda match: str(ids.get(match[0], 0)), request)
        got_status, got = send(url, request, body)
        if got_status == status:
            problem = difference(answer, got, ids)
        else:
            problem = f"status: want {status}, got {got_status} {json.dumps(got)[:90]}"
        if problem and not first:
            first = f"step {number}, {request}: {problem}"
    return first


def main(arguments: list[str]) -> int:
    if len(arguments) not in (2, 3):
        print(__doc__)
        return 0 if arguments in (["-h"], ["--help"]) else 2
    url, path, prefix = (*arguments, "")[:3]
    with open(path, encoding="utf-8") as file:
        cases = [(json.loads(line)["name"], line) for line in file if line.strip()]
    cases = [(name, line) for name, line in cases if name.startswith(prefix)]
    matching = 0
    for name, line in cases:
        if problem := replay(url, line):
            print(f"{name}: {problem}", flush=True)
        else:
            matching += 1
    print(f"{matching} of {len(cases)}")
    return 0 if cases and matching == len(cases) else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
