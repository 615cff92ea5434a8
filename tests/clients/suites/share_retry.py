"""From a job to its failure and its retry, with librdkafka, the Java client and franz-go, while nodes are killed."""

import json
import time
from contextlib import ExitStack

from confluent_kafka import Producer
from harness import eventually, test

from suites import confluent
from suites.registry import chronik
from suites.share_groups import FRANZ, NEEDS, franz, java, value_at
from suites.share_order import leader_of_jobs, librdkafka, three_nodes

JOBS = 300
# Every seventh job is rejected, and this one is released until it is out of attempts.
RELEASED = 10
BROKEN = {RELEASED, *range(0, JOBS, 7)}
# Apart from the start offset, these only shorten the test.
SETTINGS = {
    "share.auto.offset.reset": "earliest",
    "share.heartbeat.interval.ms": 200,
    "share.assignment.interval.ms": 0,
    "share.release.backoff.ms": 5,
}


class Worker:
    def __init__(self, context, start_worker):
        self.program, self.accepted, self.is_fixed = start_worker(context), set(), False
        self.program.ask("join", member="m", group="jobs", topic="jobs", count=5)

    def verdict(self, offset):
        if self.is_fixed or offset not in BROKEN:
            return "accept"
        return "release" if offset == RELEASED else "reject"

    def work(self, seconds=0.5):
        deadline = time.monotonic() + seconds
        while True:
            if polled := self.program.call("poll", member="m").get("ok"):
                assert all(value == value_at(offset) for offset, _, value in polled), polled
                types = [self.verdict(offset) for offset, _, _ in polled]
                self.accepted |= {offset for offset, _, _ in polled if self.verdict(offset) == "accept"}
                # An acknowledgement fails if the partition's leader has changed.
                self.program.call("acknowledge", member="m", types=types)
            if time.monotonic() >= deadline:
                return self.accepted


def fails_and_is_retried(context, start_worker, order):
    with ExitStack() as ports:
        nodes = three_nodes(context, ports)
        context = nodes.context
        confluent.configure_group(context, "jobs", SETTINGS | {"chronik.share.order": order})
        producer = Producer({"bootstrap.servers": context.bootstrap, "compression.type": "lz4", "linger.ms": 50})
        for offset in range(JOBS):
            producer.produce("jobs", value_at(offset).encode(), str(offset % 23).encode())
        assert producer.flush(30) == 0
        del producer
        worker = Worker(context, start_worker)

        def states():
            worker.work()
            listed = json.loads(chronik(context, "group", "jobs", "jobs", "--json"))["jobs"]
            return {job["offset"]: job["state"] for job in listed}

        def restart(node):
            nodes.start(node)
            chronik(context, "cluster", "status", "--wait-healthy", "60s")

        eventually("a third is done", lambda: len(worker.work(0)) > JOBS // 3, 60)
        nodes.kill(killed := leader_of_jobs(nodes))
        eventually("the broken jobs have failed", lambda: states() == dict.fromkeys(BROKEN, "failed"), 90)
        eventually("the others are done", lambda: worker.work() == set(range(JOBS)) - BROKEN, 60)
        restart(killed)
        for node in (1, 2, 3):
            nodes.kill(node)
            restart(node)
        assert (found := states()) == dict.fromkeys(BROKEN, "failed"), found
        worker.is_fixed = True
        assert json.loads(chronik(context, "group", "retry", "jobs", "--json"))["jobs"] == len(BROKEN)
        eventually("a retried job is done", lambda: worker.work(0) & BROKEN, 60)
        nodes.kill(leader_of_jobs(nodes))
        eventually("no job is left", lambda: not states(), 90)
        assert worker.accepted == set(range(JOBS)), set(range(JOBS)) - worker.accepted
        (partition,) = json.loads(chronik(context, "group", "describe", "jobs", "--json"))["partitions"]
        assert [partition[field] for field in ("offset", "end", "lag", "failed_jobs")] == [JOBS, JOBS, 0, 0], partition


# `registry` leaves out Kafka, which has no failed jobs.
OPTIONS = {"seconds_max": 300, "each": ["off", "key"], "long": True, "registry": True}


@test("share_retry.librdkafka", NEEDS, **OPTIONS)
def with_librdkafka(context, order):
    fails_and_is_retried(context, librdkafka, order)


@test("share_retry.franz", NEEDS, installed=FRANZ, **OPTIONS)
def with_franz(context, order):
    fails_and_is_retried(context, franz, order)


@test("share_retry.java", NEEDS, ["java", "javac"], **OPTIONS)
def with_java(context, order):
    fails_and_is_retried(context, java, order)
