"""A commit that its client has given up and repeated arrives during the next transaction (KAFKA-17754)."""

import socket
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

from confluent_kafka import Producer
from far_broker import FarBroker, framed, read_frame
from harness import INSTALLED, Context, test

from suites import confluent
from suites.migration import Nodes
from suites.registry import chronik
from suites.transactions import NEEDS

PRODUCE, END_TXN = 0, 26
JAVA_LIBS = f"{INSTALLED}/java-3.9/libs"
# `registry` leaves out Kafka, which ends the second transaction with the late commit.
OWN_NODE = {"alone": True, "registry": True, "seconds_max": 120}


class Outage(FarBroker):
    """Holds the first EndTxn on its connection, and delivers it just before the next transaction's EndTxn."""

    def __init__(self) -> None:
        super().__init__()
        self.held: tuple[socket.socket, bytes] | None = None
        self.has_next_record = self.is_delivered = False

    def serve(self, client: socket.socket) -> None:
        host, _, port = self.upstream.rpartition(":")
        broker = socket.create_connection((host, int(port)), 30)
        with suppress(OSError), client:
            while request := read_frame(client):
                key = int.from_bytes(request[:2])
                if key == END_TXN and not self.held:
                    self.held = broker, request
                    # The client gets no response, and closes the connection after its timeout.
                    while client.recv(4096):
                        pass
                    return
                self.has_next_record |= key == PRODUCE and self.held is not None
                if key == END_TXN and self.held and self.has_next_record and not self.is_delivered:
                    self.is_delivered = True
                    self.held[0].sendall(framed(self.held[1]))
                    with suppress(ConnectionError):
                        read_frame(self.held[0])
                broker.sendall(framed(request))
                client.sendall(framed(read_frame(broker)))
        broker.close()


@contextmanager
def outage(context: Context) -> Iterator[str]:
    """Yields the address of a node behind an outage. Afterwards, only the first transfer may be visible."""
    with ExitStack() as cleanup:
        relay = cleanup.enter_context(closing(Outage()))

        def advertise(_: int, listener: str) -> list[str]:
            relay.upstream = listener
            return ["--advertise", relay.address]

        node = Nodes(context, cleanup, 1, {"transaction.state.log.num.partitions": 1}, flags=advertise).context
        chronik(node, "topic", "create", "transfers", "--partitions", "1")
        try:
            yield relay.address
        finally:
            values = [record.value for record in confluent.consume(node, "transfers")[1]]
            assert values == [b"debit 1", b"credit 1"], values
        assert relay.is_delivered


@test("java.late_commit", NEEDS, ["java", "javac"], installed=JAVA_LIBS, **OWN_NODE)
def java(context: Context) -> None:
    source = Path(__file__).parents[1] / "LateCommit.java"
    with outage(context) as address:
        context.run([*context.java_machine(libs=JAVA_LIBS), str(source), address, "transfers"], seconds_max=100)


@test("confluent.late_commit", NEEDS, **OWN_NODE)
def librdkafka(context: Context) -> None:
    with outage(context) as address:
        producer = Producer({"bootstrap.servers": address, "transactional.id": "bank", "socket.timeout.ms": 3000})
        producer.init_transactions(30)
        producer.begin_transaction()
        producer.produce("transfers", b"debit 1")
        producer.produce("transfers", b"credit 1")
        producer.commit_transaction(60)
        producer.begin_transaction()
        producer.produce("transfers", b"debit 2")
        assert producer.flush(30) == 0
        producer.abort_transaction(30)
