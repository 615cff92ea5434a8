"""Transcripts of `kafka-configs` for users and of `kafka-delegation-tokens`, in `transcripts/secured/`.

The format is that of `java_transcripts.py`, with three more words:

    LOGIN:USER:PASSWORD   connects to the SASL listener with SCRAM-SHA-512
    LOGIN:TOKEN           the same, with the delegation token that a tool has shown last
    HMAC                  that token's HMAC
"""

import json
import os
import re
from pathlib import Path

from harness import Context, test

from suites import java_transcripts

FOLDER = os.path.join(java_transcripts.FOLDER, "secured")
NAMES = java_transcripts.names(FOLDER)
NEEDS = java_transcripts.NEEDS
TOKEN = re.compile(r"([\w-]{22}) +([\w+/]{86}==)")
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule"


class Session(java_transcripts.Session):
    token_id = hmac = ""

    def whole(self, words: list[str]) -> tuple[str, list[str]]:
        return super().whole([part for word in words for part in self.expand(word)])

    def expand(self, word: str) -> list[str]:
        if not word.startswith("LOGIN:"):
            return [self.hmac if word == "HMAC" else word]
        user, _, password = word.removeprefix("LOGIN:").partition(":")
        options = f'username="{user}" password="{password}"'
        if user == "TOKEN":
            options = f'username="{self.token_id}" password="{self.hmac}" tokenauth="true"'
        broker, file = json.loads(self.context.secured), Path(self.context.path("login.properties"))
        file.write_text(
            f"security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location={broker['ca']}\n"
            f"sasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config={SCRAM} required {options};\n"
        )
        return ["--bootstrap-server", broker["sasl_ssl"], "--command-config", str(file)]

    def alike(self, text: str) -> str:
        if token := TOKEN.search(text):
            self.token_id, self.hmac = token.groups()
        text = re.sub(r"[\w+/]{86}==", "HMAC", text.replace(self.token_id or "TOKEN_ID", "TOKEN_ID"))
        return super().alike(re.sub(r"\d{4}-\d\d-\d\dT\d\d:\d\d\b(?!:)", "MINUTE", text))


@test("security.transcript", NEEDS, ["java", "javac"], 240, each=NAMES, alone=True, secured=True)
def transcript(context: Context, name: str) -> None:
    java_transcripts.play(context, os.path.join(FOLDER, f"{name}.txt"), Session)
