// The Java client as a consume-transform-produce application: Transform NAME INSTANCE BOOTSTRAP
//
// The events are described in crates/chronik-accept/src/chaos/transactions/program.rs.

import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class Transform {
    public static void main(String[] args) throws Exception {
        String name = args[0];
        Map<String, Object> producing = Map.of(
            "bootstrap.servers", args[2],
            "transactional.id", name + "-" + args[1],
            "transaction.timeout.ms", 10_000);
        Map<String, Object> consuming = Map.of(
            "bootstrap.servers", args[2],
            "group.id", name,
            "isolation.level", "read_committed",
            "enable.auto.commit", false,
            "auto.offset.reset", "earliest",
            "session.timeout.ms", 6000,
            "heartbeat.interval.ms", 1000);
        while (true) {
            var producer = new KafkaProducer<>(producing, new StringSerializer(), new StringSerializer());
            try (var consumer = new KafkaConsumer<>(consuming, new StringDeserializer(), new StringDeserializer())) {
                producer.initTransactions();
                consumer.subscribe(List.of("input"));
                while (true) {
                    var inputs = consumer.poll(Duration.ofSeconds(1));
                    if (!inputs.isEmpty()) {
                        System.out.println(transact(name, inputs, producer, consumer) ? "committed" : "aborted");
                    }
                }
            } catch (KafkaException error) {
                report(error);
                producer.close(Duration.ZERO);
                Thread.sleep(1000);
            }
        }
    }

    private static boolean transact(String output, ConsumerRecords<String, String> inputs,
            KafkaProducer<String, String> producer, KafkaConsumer<String, String> consumer) throws InterruptedException {
        boolean commits = Math.random() > 0.1;
        producer.beginTransaction();
        for (ConsumerRecord<String, String> input : inputs) {
            producer.send(new ProducerRecord<>(output, input.partition(), null, commits ? input.value() : "aborted"));
        }
        try {
            producer.sendOffsetsToTransaction(inputs.nextOffsets(), consumer.groupMetadata());
        } catch (CommitFailedException fencedByGroup) {
            commits = false;
        }
        producer.flush();
        // Most kills then find an open transaction.
        Thread.sleep(400);
        if (commits) {
            producer.commitTransaction();
            return true;
        }
        producer.abortTransaction();
        for (TopicPartition partition : inputs.partitions()) {
            consumer.seek(partition, inputs.records(partition).get(0).offset());
        }
        return false;
    }

    /** Prints an error event with the root cause. */
    static void report(Throwable error) {
        error.printStackTrace();
        while (error.getCause() != null) {
            error = error.getCause();
        }
        System.out.println("error " + error.toString().lines().findFirst().orElseThrow());
    }
}
