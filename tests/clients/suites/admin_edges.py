"""Administrative requests at their edges: invalid networks, absent partitions, share groups and small segments."""

import json
import os
import subprocess

import pytest
from confluent_kafka import KafkaError, KafkaException
from confluent_kafka.admin import (
    AclBinding,
    AclOperation,
    AclPermissionType,
    ConfigResource,
    ResourcePatternType,
    ResourceType,
)
from harness import RECORDS, Context, eventually, test
from records import Record

from suites import confluent, share_groups

PROGRAM = os.path.join(os.path.dirname(share_groups.JAVA), "GroupOffsets.java")


@test("admin.group_offsets", [*share_groups.NEEDS, "ListGroups"], ["java", "javac"], seconds_max=120)
def group_offsets(context: Context) -> None:
    topic = confluent.create_topic(context, "offsets", partitions=2)
    names = [context.bootstrap, topic, context.topic("classic"), context.topic("share")]
    lines = context.run([*context.java_machine(), PROGRAM, *names], seconds_max=100).decode().splitlines()
    assert lines == ["absent: UnknownTopicOrPartitionException", "left: {}", "share: {}"], lines


@test("admin.small_segments", [*RECORDS, "DescribeConfigs"], seconds_max=120)
def small_segments(context: Context) -> None:
    name = "internal.segment.bytes"
    config = {name: "1000", "cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01"}
    topic, plain = confluent.create_topic(context, "small", config=config), confluent.create_topic(context, "plain")
    admin = confluent.admin(context)

    def described(of: str) -> dict:
        (future,) = admin.describe_configs([ConfigResource("topic", of)]).values()
        return future.result(20)

    assert described(topic)[name].value == "1000" and name not in described(plain)
    with pytest.raises(AssertionError, match="RECORD_LIST_TOO_LARGE"):
        confluent.produce(context, topic, [Record(b"key", bytes(2000), [], None)])
    for _ in range(10):
        confluent.produce(context, topic, [Record(b"key", bytes(400), [], None)])
    eventually("the closed segments are compacted", lambda: len(confluent.consume(context, topic)[0]) <= 3, 90)


@test("security.acl_hosts", RECORDS, alone=True, secured=True)
def acl_hosts(context: Context) -> None:
    admin, topic = confluent.admin(context), context.topic("hosts")

    def deny(host: str, principal: str = "User:nobody", name: str = topic) -> None:
        literal, write = ResourcePatternType.LITERAL, AclOperation.WRITE
        acl = AclBinding(ResourceType.TOPIC, name, literal, principal, host, write, AclPermissionType.DENY)
        admin.create_acls([acl])[acl].result(20)

    for host in ["127.0.0/8", "127.0.0.0/33", "::1/129", "localhost/8", "10.0.0.0/"]:
        with pytest.raises(KafkaException) as refusal:
            deny(host)
        assert refusal.value.args[0].code() == KafkaError.INVALID_REQUEST, host
    for host in ["127.0.0.1/8", "::/0", "::1", "*", "db.example"]:
        deny(host)
    deny("*", principal="Group:ops")
    deny("*", name=f"{topic}*")
    command = [json.loads(context.secured)["chronik"], "security", "check", "--json", "--bootstrap", context.bootstrap]
    checked = subprocess.run(command, capture_output=True, timeout=50, check=False)
    found = [one["message"] for one in json.loads(checked.stdout)["findings"] if one["code"] == "unmatchable_acl"]
    assert checked.returncode == 1 and len(found) == 3, found
    assert all(any(part in message for message in found) for part in ["db.example", "Group:ops", f"{topic}*"]), found
