import java.util.*;
import java.util.concurrent.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.serialization.StringSerializer;

/** One producer sends a burst each time that its topic was deleted and created again. Arguments: bootstrap, topic. */
public class Recreate {
    public static void main(String[] args) throws Exception {
        Map<String, Object> config = Map.of("bootstrap.servers", args[0], "linger.ms", 0,
            "delivery.timeout.ms", 40_000);
        String topic = args[1];
        try (var admin = Admin.create(config);
                var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            for (int round = 0; round < 9; round++) {
                if (round > 0) admin.deleteTopics(List.of(topic)).all().get();
                admin.createTopics(List.of(new NewTopic(topic, Optional.of(6), Optional.empty()))).all().get();
                // Longer than retry.backoff.ms, so that the first error refreshes the metadata at once.
                Thread.sleep(300);
                var sent = new ArrayList<Future<RecordMetadata>>();
                for (int i = 0; i < 120; i++) {
                    sent.add(producer.send(new ProducerRecord<>(topic, i % 6, null, "" + i)));
                    Thread.sleep(i % 2);
                }
                for (int i = 0; i < 120; i++) {
                    long offset = sent.get(i).get().offset();
                    if (offset != i / 6) throw new AssertionError("round " + round + ": record " + i + " is at " + offset);
                }
            }
        }
    }
}
