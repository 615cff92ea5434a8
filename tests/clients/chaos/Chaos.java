// The Java client in the chaos run: a producer, which is idempotent by default, and group members.
//
// The commands and events are described in crates/chronik-accept/src/chaos/client.rs.
// Runs from its source: java -cp 'libs/*' Chaos.java BOOTSTRAP

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.Base64;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public class Chaos {
    private static final Set<String> LEAVING = ConcurrentHashMap.newKeySet();

    public static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(thread.getName(), error));
        Map<String, Object> config = Map.of("bootstrap.servers", args[0]);
        var producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer());
        var lines = new BufferedReader(new InputStreamReader(System.in, "UTF-8"));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            String[] words = line.split(" ");
            switch (words[0]) {
                case "send" -> send(producer, words[1], words[2], Integer.parseInt(words[3]), words[4]);
                case "join" -> {
                    List<String> topics = List.of(words).subList(4, words.length);
                    new Thread(() -> consume(args[0], words[1], words[2], words[3], topics), "member " + words[1]).start();
                }
                case "share" -> {
                    List<String> topics = List.of(words).subList(4, words.length);
                    Duration lifetime = Duration.ofSeconds(Long.parseLong(words[2]));
                    new Thread(() -> {
                        while (true) {
                            share(args[0], words[1], lifetime, words[3], topics);
                        }
                    }, "member " + words[1]).start();
                }
                case "leave" -> LEAVING.add(words[1]);
                // The producer follows a new topic id by itself.
                case "recreated" -> { }
                default -> throw new IllegalArgumentException("unknown command " + line);
            }
        }
        System.exit(0);
    }

    private static void send(KafkaProducer<byte[], byte[]> producer, String id, String topic, int partition, String value) {
        producer.send(new ProducerRecord<>(topic, partition, null, Base64.getDecoder().decode(value)), (written, error) -> {
            if (error != null) {
                fail("a record for " + topic + "-" + partition + " was not delivered", error);
            }
            System.out.println("acked " + id + " " + written.offset());
        });
    }

    private static void consume(String bootstrap, String member, String protocol, String group, List<String> topics) {
        Map<String, Object> config = Map.of(
            "bootstrap.servers", bootstrap, "group.protocol", protocol, "group.id", group, "auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(topics, new ConsumerRebalanceListener() {
                @Override
                public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
                    for (TopicPartition assigned : partitions) {
                        System.out.println("assigned " + member + " " + assigned.topic() + " " + assigned.partition());
                    }
                }

                @Override
                public void onPartitionsRevoked(Collection<TopicPartition> partitions) { }
            });
            while (!LEAVING.remove(member)) {
                consumer.poll(Duration.ofMillis(200)).forEach(record -> report(member, record));
            }
        }
        System.out.println("left " + member);
    }

    private static void share(String bootstrap, String member, Duration lifetime, String group, List<String> topics) {
        System.out.println("opening " + member);
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap, "group.id", group);
        try (var consumer = new KafkaShareConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(topics);
            for (long end = System.nanoTime() + lifetime.toNanos(); System.nanoTime() < end;) {
                var records = consumer.poll(Duration.ofMillis(200));
                records.forEach(record -> report(member, record));
                // A commit accepts the records of the last poll.
                consumer.commitSync().forEach((partition, failure) -> {
                    if (failure.isEmpty()) {
                        records.records(partition.topicPartition()).forEach(record -> System.out.println("accepted " + place(record)));
                    }
                });
            }
        }
    }

    private static void report(String member, ConsumerRecord<byte[], byte[]> record) {
        System.out.println("read " + member + " " + place(record) + " " + Base64.getEncoder().encodeToString(record.value()));
    }

    private static String place(ConsumerRecord<byte[], byte[]> record) {
        return record.topic() + " " + record.partition() + " " + record.offset();
    }

    private static void fail(String what, Throwable error) {
        error.printStackTrace();
        System.out.println("fatal " + what + ": " + error);
        Runtime.getRuntime().halt(1);
    }
}
