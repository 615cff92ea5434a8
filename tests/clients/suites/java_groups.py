"""Consumer groups through Kafka's own consumer and tools."""
import json
import os
import re

from harness import Started, eventually, test
from records import sample
from scenarios import of_a_member, shared
from steered import Steered
from suites import confluent
from suites.confluent_groups import ADMIN, GROUPS, Member, poll_until
from suites.java_tools import tool

PROGRAM = ["java"]
STEERED = os.path.join(os.path.dirname(os.path.dirname(os.path.abspath(__file__))), "java", "Member.java")

# Only the whole JDK runs a program from its source.
of_a_member("java", lambda context: Steered(context, [*context.java_machine(), STEERED]), ["java", "javac"])


@test("java.console_consumer_in_a_group", GROUPS, PROGRAM, seconds_max=90)
def console_consumer_in_a_group(context):
    """Reads a part, leaves, and goes on where it was."""
    topic, group = confluent.create_topic(context, "console-group"), context.topic("group")
    confluent.produce(context, topic, [record._replace(value=b"%d" % n, timestamp=None) for n, record in enumerate(sample(40))])

    def lines(count):
        return context.java("consumer.ConsoleConsumer", "--bootstrap-server", context.bootstrap, "--topic", topic,
                            "--group", group, "--from-beginning", "--max-messages", str(count),
                            "--timeout-ms", "30000").decode().split()

    assert lines(15) == [str(n) for n in range(15)]
    assert lines(25) == [str(n) for n in range(15, 40)]


class VerifiableConsumer(Started):
    """Kafka's program of that name, which tells in lines of JSON what happens to it."""

    def __init__(self, context, group, topic, *args):
        # What a member was told when it joined stands in its client's log.
        log = "-Dorg.slf4j.simpleLogger.log.org.apache.kafka.clients.consumer.internals=info"
        super().__init__(context, [*context.java_machine(log), "org.apache.kafka.tools.VerifiableConsumer",
                                   "--bootstrap-server", context.bootstrap, "--topic", topic, "--group-id", group,
                                   "--reset-policy", "earliest", "--session-timeout", "45000", *args])

    def events(self, *names):
        lines = [line for line in self.said().splitlines(keepends=True) if line.startswith("{") and line.endswith("\n")]
        return [event for event in map(json.loads, lines) if event["name"] in names]

    def rebalances(self):
        """How often it was given partitions or had to give them back."""
        return len(self.events("partitions_assigned", "partitions_revoked"))

    def owned(self):
        owned = set()
        for event in self.events("partitions_assigned", "partitions_revoked"):
            numbers = {p["partition"] for p in event["partitions"]}
            owned = owned | numbers if event["name"] == "partitions_assigned" else owned - numbers
        return owned

    def count(self):
        """How many records it has read."""
        return sum(event["count"] for event in self.events("records_consumed"))


def read_everything_once(context, topic, members):
    """The members read together what is written to the four partitions from now on."""
    for partition in range(4):
        confluent.produce(context, topic, sample(25, seed=partition), partition)
    eventually("all records were read", lambda: sum(member.count() for member in members) == 100, 30)


@test("java.verifiable_consumers", GROUPS, PROGRAM, seconds_max=120, each=["RangeAssignor", "CooperativeStickyAssignor"],
      long=["RangeAssignor"])
def verifiable_consumers(context, assignor):
    """Two of Kafka's verifiable consumers share a topic; together they read everything once."""
    topic, group = confluent.create_topic(context, "verifiable", partitions=4), context.topic("group")
    strategy = ["--assignment-strategy", f"org.apache.kafka.clients.consumer.{assignor}"]
    members = [VerifiableConsumer(context, group, topic, *strategy) for _ in range(2)]
    eventually("two members share", lambda: [len(member.owned()) for member in members] == [2, 2], 60)
    assert not members[0].owned() & members[1].owned()
    read_everything_once(context, topic, members)


@test("java.five_verifiable_consumers", GROUPS, PROGRAM, seconds_max=180, long=True)
def five_verifiable_consumers(context):
    topic, group = confluent.create_topic(context, "verifiable-five", partitions=10), context.topic("group")
    members = [VerifiableConsumer(context, group, topic) for _ in range(5)]
    eventually("five members share", lambda: shared([member.owned() for member in members], 10), 120)


# Its consumer ends once no group at all has committed for five seconds.
@test("java.offsets_topic", GROUPS, PROGRAM, seconds_max=90, undisturbed=True, long=True)
def offsets_topic(context):
    """What is kept of a group is read by Kafka's own formatters."""
    topic, group = confluent.create_topic(context, "kept"), context.topic("group")
    confluent.produce(context, topic, sample(3))
    member = Member(context, group, topic)
    poll_until([member], "it owns everything", lambda: member.owned == {0})
    member.consumer.commit(offsets=[confluent.TopicPartition(topic, 0, 2, metadata="kept")], asynchronous=False)

    def kept(formatter):
        text = context.java("consumer.ConsoleConsumer", "--bootstrap-server", context.bootstrap, "--topic", "__consumer_offsets",
                            "--from-beginning", "--timeout-ms", "5000",
                            "--formatter", f"org.apache.kafka.tools.consumer.{formatter}").decode()
        # Nothing stands between two of them.
        records = [json.loads(record) for record in text.replace("}{", "}\n{").splitlines() if group in record]
        assert records, f"{formatter} shows nothing of the group"
        return records[-1]

    commit, state = kept("OffsetsMessageFormatter"), kept("GroupMetadataMessageFormatter")
    assert commit["key"]["data"] == {"group": group, "topic": topic, "partition": 0}, commit
    value = commit["value"]["data"]
    # librdkafka sends the end of its string too.
    assert (value["offset"], value["metadata"].rstrip("\0")) == (2, "kept"), commit
    assert state["value"]["data"]["protocolType"] == "consumer", state
    member.close()


@test("java.static_members", GROUPS, PROGRAM, seconds_max=180, long=True)
def static_members(context):
    """A member that comes back within its session has its share again, and the other sees no rebalance. Neither does it when
    one more process comes under the same id, which fences the one before."""
    topic, group = confluent.create_topic(context, "static", partitions=4), context.topic("group")

    def start(instance):
        return VerifiableConsumer(context, group, topic, "--group-instance-id", instance)

    leader = start("one")
    eventually("one member owns everything", lambda: leader.owned() == {0, 1, 2, 3}, 60)
    other = start("two")
    eventually("two members share", lambda: (len(leader.owned()), len(other.owned())) == (2, 2), 60)
    share, rebalances = leader.owned(), other.rebalances()
    leader.program.kill()
    leader.program.wait()
    again = start("one")
    eventually("it has its share again", lambda: again.owned() == share, 40)
    # Since JoinGroup v9 a leader that comes back is told so, and leaves the assignment as it is.
    assert "Skipped assignment for returning static leader" in again.complained(), again.complained()[-3000:]
    newest = start("one")
    eventually("the newest process has the share", lambda: newest.owned() == share, 40)
    eventually("the one before is fenced", lambda: "FencedInstanceIdException" in again.complained(), 30)
    read_everything_once(context, topic, [newest, other])
    assert other.rebalances() == rebalances, "the other member saw a rebalance"


@test("java.consumer_groups_command", ADMIN, PROGRAM, seconds_max=150, long=True)
def consumer_groups_command(context):
    topic, group = confluent.create_topic(context, "groups-command", partitions=2), context.topic("group")
    confluent.produce(context, topic, sample(30))
    member = Member(context, group, topic, **{"client.id": "shown"})
    poll_until([member], "it owns everything", lambda: member.owned == {0, 1})
    member.consumer.commit(offsets=[confluent.TopicPartition(topic, 0, 10)], asynchronous=False)

    def command(*args):
        return tool(context, "consumer.group.ConsumerGroupCommand", *args)

    described = command("--describe", "--group", group)
    assert re.search(rf"{group}\s+{topic}\s+0\s+10\s+30\s+20\s+shown-\S+\s+/127.0.0.1\s+shown", described), described
    state = command("--describe", "--group", group, "--state")
    assert re.search(rf"{group}\s+127.0.0.1:\d+\s+\(\d+\)\s+range\s+Stable\s+1", state), state
    members = command("--describe", "--group", group, "--members", "--verbose")
    assert re.search(rf"{group}\s+shown-\S+\s+/127.0.0.1\s+shown\s+2\s+.*{topic}:0,1", members), members
    listed = command("--list", "--state")
    assert re.search(rf"{group}\s+Classic\s+Stable|{group}\s+Stable", listed), listed
    member.close()
    reset = command("--group", group, "--topic", topic, "--reset-offsets", "--to-earliest", "--execute")
    assert re.search(rf"{group}\s+{topic}\s+0\s+0", reset), reset
    deleted = command("--group", group, "--topic", topic, "--delete-offsets")
    assert "successful" in deleted.lower(), deleted
    assert "successful" in command("--delete", "--group", group)
    assert group not in command("--list")


@test("java.groups_command", ADMIN, PROGRAM)
def groups_command(context):
    topic, group = confluent.create_topic(context, "groups"), context.topic("group")
    member = Member(context, group, topic)
    poll_until([member], "it owns everything", lambda: member.owned == {0})
    listed = tool(context, "GroupsCommand", "--list")
    assert re.search(rf"{group}\s+Classic\s+consumer", listed), listed
    member.close()
