"""Mends three races in kafka-python 3.0.12 that cost a consumer its partitions, with any broker.

Who wins depends on how the client's two threads are scheduled and on how soon an answer is there, so a test that loses one
says nothing about the broker. As a plugin of pytest this mends the whole run.

1. Metadata: what is subscribed to while a request is on its way stays unknown until metadata is too old, after minutes. The
   answer, which is not about it, clears the wish to ask again. The sooner a broker answers ApiVersions, the likelier.
2. SyncGroup, when new metadata started the rebalance: a poll that ends before the answer never comes back to it, and the
   member owns nothing from then on. What it compares to see whether it has to join was updated when it assigned.
3. SyncGroup, when the answer comes between two polls: it is thrown away, and the member joins again.

A real Kafka shows each in every run, behind a proxy that holds back the answer for 150 ms.

Its own tests also take a topic that one broker tells of for known to all. For them, waiting for a topic asks every broker.
"""
import time

import kafka
from kafka.cluster import ClusterMetadata
from kafka.coordinator.consumer import ConsumerCoordinator
from kafka.future import Future
from kafka.protocol.metadata import MetadataRequest


def pytest_configure():
    mend()
    wait_on_every_broker(kafka.KafkaAdminClient.wait_for_topics)


def wait_on_every_broker(wait_for_topics):
    async def is_told(admin, node, names):
        topics = [MetadataRequest.MetadataRequestTopic(name=name) for name in names]
        answer = await admin._manager.send(MetadataRequest(topics=topics, allow_auto_topic_creation=False), node_id=node)
        return all(topic.error_code == 0 for topic in answer.topics)

    def wait(admin, topic_names, timeout_ms=10000):
        names, deadline = list(topic_names), time.monotonic() + timeout_ms / 1000
        wait_for_topics(admin, names, timeout_ms)
        for broker in admin._manager.cluster.brokers():
            while not admin._manager.run(is_told, admin, broker.node_id, names):
                assert time.monotonic() < deadline, f"broker {broker.node_id} does not tell of {names}"
                time.sleep(0.01)

    kafka.KafkaAdminClient.wait_for_topics = wait


def mend():
    """For all consumers that this process makes from now on."""
    assert kafka.__version__ == "3.0.12", "another kafka-python: does it still need this?"
    mend_metadata(ClusterMetadata.metadata_request, ClusterMetadata.update_metadata)
    mend_rebalances(ConsumerCoordinator.need_rejoin, ConsumerCoordinator.join_group_async)


def mend_metadata(metadata_request, update_metadata):
    def wanted(cluster):
        return cluster.need_all_topic_metadata, frozenset(cluster._topics)

    def request(cluster):
        cluster.asked = wanted(cluster)
        return metadata_request(cluster)

    def update(cluster, answer):
        update_metadata(cluster, answer)
        if wanted(cluster) != cluster.asked:
            cluster.request_update()

    ClusterMetadata.metadata_request, ClusterMetadata.update_metadata = request, update


def mend_rebalances(need_rejoin, join_group_async):
    def need(coordinator):
        return coordinator._join_task is not None or need_rejoin(coordinator)

    async def join(coordinator, timeout_ms=None):
        joined = coordinator._join_task
        if joined is not None and joined.succeeded():
            # It looks at tasks that go on, and only at them: this one ends as soon as it waits.
            coordinator._join_task = waited_for = Future()
            coordinator._net.call_soon(lambda: joined.chain(waited_for))
        return await join_group_async(coordinator, timeout_ms)

    ConsumerCoordinator.need_rejoin, ConsumerCoordinator.join_group_async = need, join
