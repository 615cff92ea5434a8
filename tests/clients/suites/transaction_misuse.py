"""Misuse of transactions that client libraries do not send: the error codes of single requests, in both protocols."""
import socket
import struct
import time
from collections.abc import Callable
from typing import Any

from harness import Context, eventually, read_exactly, test
from kafka.protocol.metadata import FindCoordinatorRequest, FindCoordinatorResponse
from kafka.protocol.producer import ProduceRequest, ProduceResponse
from kafka.protocol.producer import transaction as messages
from raw_batches import batch, record

from suites import transactions
from suites.validation import topic_and_leader

UNKNOWN_TOPIC_OR_PARTITION, INVALID_REQUEST, INVALID_PRODUCER_EPOCH, INVALID_TXN_STATE = 3, 42, 47, 48
INVALID_PRODUCER_ID_MAPPING, INVALID_TRANSACTION_TIMEOUT, OPERATION_NOT_ATTEMPTED = 49, 50, 55
PRODUCER_FENCED, TRANSACTION_ABORTABLE = 90, 120
# The coordinator is loading, unavailable or elsewhere; too few replicas; the previous transaction is completing.
TRANSIENT = {14, 15, 16, 19, 51}
TRANSACTIONAL = 0x10

Address = tuple[str, int]


def call(address: Address, request: Any, version: int, response: Any) -> Any:
    request.API_VERSION = version
    request.with_header()
    with socket.create_connection(address, 50) as connection:
        connection.sendall(request.encode(header=True, framed=True))
        (size,) = struct.unpack(">i", read_exactly(connection, 4))
        return response.decode(read_exactly(connection, size), version=version, header=True)


class RawProducer:
    """A transactional id, and a topic of the same name with one partition. Requests return their error codes."""

    def __init__(self, context: Context) -> None:
        self.name, self.leader = topic_and_leader(context, "misuse", {})
        self.id = self.epoch = -1
        self.coordinator = eventually("a coordinator", self.find_coordinator, 40)
        assert self.init() == 0

    def find_coordinator(self) -> Address | None:
        found = call(self.leader, FindCoordinatorRequest(key=self.name, key_type=1), 2, FindCoordinatorResponse)
        return None if found.error_code else (found.host, found.port)

    def call(self, api: str, version: int, **fields: Any) -> Any:
        request = getattr(messages, f"{api}Request")(**fields)
        return call(self.coordinator, request, version, getattr(messages, f"{api}Response"))

    def init(self, timeout_ms: int = 60_000, name: str | None = None) -> int:
        def attempt() -> int:
            response = self.call("InitProducerId", 4, transactional_id=self.name if name is None else name,
                                 transaction_timeout_ms=timeout_ms, producer_id=-1, producer_epoch=-1)
            if response.error_code == 0:
                self.id, self.epoch = response.producer_id, response.producer_epoch
            return response.error_code
        return settled(attempt)

    def add(self, partitions: list[int]) -> dict[int, int]:
        response = self.call("AddPartitionsToTxn", 3, v3_and_below_transactional_id=self.name,
                             v3_and_below_producer_id=self.id, v3_and_below_producer_epoch=self.epoch,
                             v3_and_below_topics=[(self.name, partitions)])
        results = response.results_by_topic_v3_and_below[0].results_by_partition
        return {result.partition_index: result.partition_error_code for result in results}

    def begin(self) -> None:
        assert settled(lambda: self.add([0])[0]) == 0

    def produce(self, version: int, sequence: int, epoch: int | None = None, attributes: int = TRANSACTIONAL) -> int:
        now, producer = int(time.time() * 1000), (self.id, self.epoch if epoch is None else epoch, sequence)
        records = batch("none", [record(0)], now, now, attributes=attributes, producer=producer)
        request = ProduceRequest(transactional_id=self.name if attributes else None, acks=-1, timeout_ms=30_000,
                                 topic_data=[(self.name, [(0, records)])])
        return settled(lambda: call(self.leader, request, version, ProduceResponse)
                       .responses[0].partition_responses[0].error_code)

    def end(self, version: int, commits: bool, **other: Any) -> int:
        fields = {"transactional_id": self.name, "producer_id": self.id, "producer_epoch": self.epoch, **other}

        def attempt() -> int:
            response = self.call("EndTxn", version, committed=commits, **fields)
            if version >= 5 and response.error_code == 0:
                self.id, self.epoch = response.producer_id, response.producer_epoch
            return response.error_code
        return settled(attempt)


def settled(attempt: Callable[[], int]) -> int:
    """Repeats a request while its error is transient, as every client does."""
    return eventually("a final error code", lambda: {attempt()} - TRANSIENT).pop()


def expect(found: object, expected: object) -> None:
    assert found == expected, f"{found}, expected {expected}"


@test("transactions.misuse.init", transactions.NEEDS)
def init(context: Context) -> None:
    producer = RawProducer(context)
    expect(producer.init(timeout_ms=900_001), INVALID_TRANSACTION_TIMEOUT)
    expect(producer.init(timeout_ms=0), INVALID_TRANSACTION_TIMEOUT)
    expect(producer.init(name=""), INVALID_REQUEST)
    expect((producer.init(timeout_ms=900_000), producer.epoch), (0, 1))


@test("transactions.misuse.first_protocol", transactions.NEEDS)
def first_protocol(context: Context) -> None:
    producer = RawProducer(context)
    # Without a transaction.
    expect(producer.end(3, True), INVALID_TXN_STATE)
    expect(producer.end(3, False), INVALID_TXN_STATE)
    expect(producer.end(3, True, producer_id=producer.id + 1), INVALID_PRODUCER_ID_MAPPING)
    expect(producer.add([0, 7]), {0: OPERATION_NOT_ATTEMPTED, 7: UNKNOWN_TOPIC_OR_PARTITION})
    expect(producer.produce(10, 0), INVALID_TXN_STATE)
    expect(producer.produce(11, 0), TRANSACTION_ABORTABLE)
    # Within one.
    producer.begin()
    expect(producer.produce(10, 0), 0)
    expect(producer.produce(10, 1, attributes=0), INVALID_TXN_STATE)
    expect(producer.end(3, True), 0)
    # After it: only the same result may be repeated, and a late batch opens no transaction.
    expect(producer.end(3, True), 0)
    expect(producer.end(3, False), INVALID_TXN_STATE)
    expect(producer.produce(10, 1), INVALID_TXN_STATE)
    transactions.wait_stable(context, producer.name, 1, 2)


@test("transactions.misuse.second_protocol", transactions.NEEDS)
def second_protocol(context: Context) -> None:
    producer = RawProducer(context)
    expect(producer.end(5, True), INVALID_TXN_STATE)
    expect((producer.end(5, False), producer.epoch), (0, 1))
    expect(producer.produce(12, 0), 0)
    expect((producer.end(5, True), producer.epoch), (0, 2))
    expect((producer.end(5, True, producer_epoch=1), producer.epoch), (0, 2))
    expect(producer.end(5, False, producer_epoch=1), INVALID_TXN_STATE)
    expect(producer.end(5, True), INVALID_TXN_STATE)
    # Late requests of the previous transaction do not affect the next one.
    expect(producer.produce(12, 0), 0)
    expect(producer.produce(12, 1, epoch=1), INVALID_PRODUCER_EPOCH)
    expect(producer.end(5, True, producer_epoch=1), PRODUCER_FENCED)
    expect(producer.end(5, False), 0)
    transactions.wait_stable(context, producer.name, 1, 4)
    expect(transactions.stored(context, producer.name), ["v"])


@test("transactions.misuse.fenced", transactions.NEEDS)
def fenced(context: Context) -> None:
    producer = RawProducer(context)
    producer.begin()
    expect(producer.produce(10, 0), 0)
    old = producer.epoch
    expect(producer.init(), 0)
    producer.epoch = old
    for version in [10, 12]:
        expect(producer.produce(version, 1), INVALID_PRODUCER_EPOCH)
    expect(producer.add([0]), {0: PRODUCER_FENCED})
    for version, error in [(1, INVALID_PRODUCER_EPOCH), (3, PRODUCER_FENCED), (5, PRODUCER_FENCED)]:
        expect(producer.end(version, True), error)
    transactions.wait_stable(context, producer.name, 1, 2)
    expect(transactions.stored(context, producer.name), [])
