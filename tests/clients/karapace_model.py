"""A model of Karapace 6.2, as far as moving away from it depends on its behaviour. Karapace has no package to install.

It stores JSON with sorted keys and descriptors as text without options, deletes with an empty value, reports the
registry's mode for every subject, and responds to an unknown route without an error code. It checks no compatibility.
"""

import base64
import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import unquote, urlsplit

from google.protobuf.descriptor_pb2 import FieldDescriptorProto, FileDescriptorProto
from records import Record

NOT_FOUND = 404, {"error_code": 40401, "message": "not found"}


def field_text(field) -> str:
    label = "repeated " if field.label == field.LABEL_REPEATED else "optional " if field.proto3_optional else ""
    kind = field.type_name or FieldDescriptorProto.Type.Name(field.type).removeprefix("TYPE_").lower()
    return f"{label}{kind} {field.name} = {field.number};"


def types_text(messages, enums) -> str:
    parts = []
    for message in messages:
        fields = " ".join(map(field_text, message.field))
        parts.append(f"message {message.name} {{ {fields} {types_text(message.nested_type, message.enum_type)} }}")
    for enum in enums:
        values = " ".join(f"{value.name} = {value.number};" for value in enum.value)
        parts.append(f"enum {enum.name} {{ {values} }}")
    return "\n".join(parts)


def stored_text(body: dict) -> str:
    text = body["schema"]
    if body.get("schemaType") != "PROTOBUF":
        return json.dumps(json.loads(text), sort_keys=True, separators=(",", ":"))
    if ";" in text:
        return text
    file = FileDescriptorProto.FromString(base64.b64decode(text))
    imports = "".join(f'import "{name}";' for name in file.dependency)
    return f'syntax = "proto3"; package {file.package}; {imports} {types_text(file.message_type, file.enum_type)}'


class Karapace(ThreadingHTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.subjects, self.levels, self.last_id = {}, {}, 0
        # The records of `_schemas`.
        self.log = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def write(self, key: dict, value: dict | None) -> None:
        self.log.append(Record(json.dumps(key).encode(), json.dumps(value).encode() if value else b"", [], None))

    def find(self, subject: str, body: dict) -> dict | None:
        wanted = stored_text(body), body.get("references") or []
        versions = self.subjects.get(subject, [])
        return next((one for one in versions if (one["schema"], one["references"]) == wanted), None)

    def register(self, subject: str, body: dict) -> dict:
        if found := self.find(subject, body):
            return found
        versions = self.subjects.setdefault(subject, [])
        self.last_id += 1
        place = {"subject": subject, "version": len(versions) + 1}
        content = {"schemaType": body.get("schemaType", "AVRO"), "references": body.get("references") or []}
        versions.append({**place, **content, "id": self.last_id, "schema": stored_text(body)})
        self.write({**place, "magic": 1, "keytype": "SCHEMA"}, versions[-1])
        return versions[-1]

    def set_level(self, subject: str, level: str) -> None:
        self.subjects.setdefault(subject, [])
        self.levels[subject] = {"compatibilityLevel": level}
        self.write({"subject": subject, "magic": 0, "keytype": "CONFIG"}, self.levels[subject])

    def delete_permanently(self, subject: str) -> None:
        self.levels.pop(subject, None)
        for one in self.subjects.pop(subject):
            self.write({"subject": subject, "version": one["version"], "magic": 1, "keytype": "SCHEMA"}, None)

    def respond(self, method: str, path: list[str], body: dict) -> tuple[int, object]:
        match method, *path:
            case "POST", "subjects", subject, "versions":
                return 200, {"id": self.register(subject, body)["id"]}
            case "POST", "subjects", subject:
                return (200, found) if (found := self.find(subject, body)) else NOT_FOUND
            case "GET", "subjects":
                return 200, list(self.subjects)
            case "GET", "subjects", subject, "versions":
                numbers = [one["version"] for one in self.subjects.get(subject, [])]
                return (200, numbers) if numbers else NOT_FOUND
            case "GET", "subjects", subject, "versions", number:
                return 200, self.subjects[subject][int(number) - 1]
            case "GET", "schemas", "ids", number:
                stored = [one for versions in self.subjects.values() for one in versions if one["id"] == int(number)]
                return 200, {**stored[0], "maxId": self.last_id}
            case "GET", "config":
                return 200, {"compatibilityLevel": "BACKWARD"}
            case "GET", "config", subject:
                return (200, self.levels[subject]) if subject in self.levels else NOT_FOUND
            case "GET", "mode", *subject:
                return (200, {"mode": "READWRITE"}) if not subject or subject[0] in self.subjects else NOT_FOUND
        return 404, {"detail": "Not Found"}


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        body = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "{}")
        path = [unquote(part) for part in urlsplit(self.path).path.split("/")[1:]]
        status, response = self.server.respond(self.command, path, body)
        data = json.dumps(response).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    do_POST = do_GET

    def log_message(self, *_):
        pass
