"""`chronik.share.order=key` with librdkafka, the Java client and franz-go, also while nodes and workers are killed."""

import json
import random
import sys
import time
from contextlib import ExitStack
from pathlib import Path

import steered
from confluent_kafka import Producer
from harness import eventually, test

from suites import confluent
from suites.migration import Nodes
from suites.registry import chronik
from suites.share_groups import FRANZ, NEEDS, franz, java, value_at

KEYS = 23
CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
ORDERED = {"chronik.share.order": "key", "share.auto.offset.reset": "earliest"}
SETTINGS = ORDERED | {"share.heartbeat.interval.ms": 200, "share.assignment.interval.ms": 0}


def librdkafka(context):
    script = Path(steered.__file__).with_name("librdkafka_share.py")
    return steered.Steered(context, [sys.executable, "-B", str(script)])


class Jobs:
    """Workers on one partition. Each delivery is checked against the acceptances that were sent before it."""

    def __init__(self, context, start_worker, topic, per_codec):
        self.context, self.start_worker, self.topic = context, start_worker, topic
        self.previous, self.accepted, self.released, self.random = {}, set(), set(), random.Random(1)
        confluent.configure_group(context, topic, SETTINGS)
        last, offset = {}, 0
        for codec in CODECS:
            settings = {"compression.type": codec, "linger.ms": 50, "transactional.id": topic}
            producer = Producer({"bootstrap.servers": context.bootstrap, **settings})
            producer.init_transactions(30)
            for commits, count in [(False, 3), (True, per_codec)]:
                producer.begin_transaction()
                for number in range(offset, offset + count):
                    key = self.random.randrange(KEYS)
                    producer.produce(topic, value_at(number).encode(), str(key).encode())
                    if commits:
                        self.previous[number], last[key] = last.get(key), number
                assert producer.flush(30) == 0
                (producer.commit_transaction if commits else producer.abort_transaction)(30)
                offset += count + 1
        self.workers = [self.join() for _ in range(2)]

    def join(self):
        worker = self.start_worker(self.context)
        worker.ask("join", member="m", group=self.topic, topic=self.topic, count=5)
        return worker

    def poll(self, worker):
        polled = worker.call("poll", member="m").get("ok") or []
        for offset, _, value in polled:
            assert value == value_at(offset) and offset in self.previous, (offset, value)
            previous = self.previous[offset]
            assert previous is None or previous in self.accepted, f"offset {offset} has overtaken {previous}"
        return [offset for offset, _, _ in polled]

    def work_until(self, share):
        """Accepts this share of the jobs. Some are released once."""
        deadline = time.monotonic() + 90
        while len(self.accepted) < share * len(self.previous):
            assert time.monotonic() < deadline, f"only {len(self.accepted)} of {len(self.previous)} jobs are done"
            for worker, offsets in [(worker, self.poll(worker)) for worker in self.workers]:
                failing = {offset for offset in offsets if offset not in self.released and self.random.random() < 0.1}
                self.released |= failing
                self.accepted |= set(offsets) - failing
                if offsets:
                    # An acknowledgement fails if the partition's leader has changed.
                    types = ["release" if offset in failing else "accept" for offset in offsets]
                    worker.call("acknowledge", member="m", types=types)

    def kill_worker(self):
        self.poll(worker := self.workers.pop(0))
        worker.program.kill()
        worker.program.wait()
        self.workers.append(self.join())


def three_nodes(context, ports):
    """Starts a cluster with the topic `jobs`."""
    settings = {"group.share.min.heartbeat.interval.ms": 200, "offsets.topic.num.partitions": 3}
    nodes = Nodes(context, ports, 3, settings | {"transaction.state.log.num.partitions": 3})
    chronik(nodes.context, "cluster", "status", "--wait-healthy", "60s", "--nodes", "3")
    chronik(nodes.context, "topic", "create", "jobs", "--replication-factor", "3")
    return nodes


def leader_of_jobs(nodes):
    return json.loads(chronik(nodes.context, "topic", "describe", "jobs", "--json"))[0]["partitions"][0]["leader"]


def keeps_the_order(context, start_worker, scenario):
    if scenario == "basics":
        Jobs(context, start_worker, confluent.create_topic(context, "ordered"), 20).work_until(1)
        return
    with ExitStack() as ports:
        nodes = three_nodes(context, ports)
        jobs = Jobs(nodes.context, start_worker, "jobs", 200)
        for round in range(3):
            jobs.work_until(0.1 + 0.3 * round)
            jobs.kill_worker()
            jobs.work_until(0.2 + 0.3 * round)
            nodes.kill(leader := leader_of_jobs(nodes))
            jobs.work_until(0.3 + 0.3 * round)
            nodes.start(leader)
            chronik(nodes.context, "cluster", "status", "--wait-healthy", "60s")
        jobs.work_until(1)


# `registry` leaves out Kafka, which has no key order.
OPTIONS = {"seconds_max": 300, "each": ["basics", "kills"], "long": ["kills"], "registry": True}


@test("share_order.librdkafka", NEEDS, **OPTIONS)
def with_librdkafka(context, scenario):
    keeps_the_order(context, librdkafka, scenario)


@test("share_order.librdkafka.compacted", NEEDS, seconds_max=120, registry=True, long=True)
def after_a_compaction(context):
    """One batch has ten keys three times, so compaction leaves its last ten records."""
    with ExitStack() as ports:
        context = Nodes(context, ports, 1, {"log.cleaner.backoff.ms": 50}).context
        configs = ["cleanup.policy=compact", "segment.ms=100", "min.cleanable.dirty.ratio=0"]
        chronik(context, "topic", "create", "jobs", *(word for config in configs for word in ("--config", config)))
        lines = "".join(f"{offset % 10}:{value_at(offset)}\n" for offset in range(30))
        chronik(context, "produce", "jobs", "--key-separator", ":", stdin=lines)

        def is_compacted():
            chronik(context, "produce", "jobs", "--key-separator", ":", stdin="filler:x\n")
            return chronik(context, "consume", "jobs", "--from-beginning", "--count", "1") == f"{value_at(20)}\n"

        eventually("the topic is compacted", is_compacted, 60)
        confluent.configure_group(context, "jobs", ORDERED)
        worker, done = librdkafka(context), set()
        worker.ask("join", member="m", group="jobs", topic="jobs", count=5)

        def work():
            if polled := worker.ask("poll", member="m"):
                worker.ask("acknowledge", member="m", types=["accept"] * len(polled))
            done.update(offset for offset, _, _ in polled if offset < 30)
            return done == set(range(20, 30))

        eventually("the ten records are done", work, 40)


@test("share_order.franz", NEEDS, installed=FRANZ, **OPTIONS)
def with_franz(context, scenario):
    keeps_the_order(context, franz, scenario)


@test("share_order.java", NEEDS, ["java", "javac"], **OPTIONS)
def with_java(context, scenario):
    keeps_the_order(context, java, scenario)
