"""librdkafka's share consumer as a steered program, which a test can kill. suites/share_groups.py has the commands."""

import json
import sys
from types import SimpleNamespace

from confluent_kafka import KafkaException
from suites.share_groups import Librdkafka

client = Librdkafka(SimpleNamespace(bootstrap=sys.argv[1]))
for line in sys.stdin:
    try:
        response = {"ok": client.ask(**json.loads(line))}
    except KafkaException as failure:
        response = {"error": str(failure)}
    print(json.dumps(response), flush=True)
