import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.serialization.*;

/** A topic is deleted, created again and filled beyond a running consumer's position. Arguments: bootstrap, topic. */
public class RecreateUnderConsumer {
    public static void main(String[] args) throws Exception {
        String topic = args[1];
        Map<String, Object> config = Map.of("bootstrap.servers", args[0], "group.id", topic,
            "auto.offset.reset", "earliest", "allow.auto.create.topics", false);
        try (var admin = Admin.create(config);
                var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            for (int count : List.of(100, 150)) {
                admin.createTopics(List.of(new NewTopic(topic, Optional.of(2), Optional.empty()))).all().get();
                try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
                    // Partition 1 stays empty the second time.
                    for (int i = 0; i < count; i++) {
                        producer.send(new ProducerRecord<>(topic, count == 100 ? i % 2 : 0, null, count + "-" + i));
                    }
                }
                if (consumer.subscription().isEmpty()) consumer.subscribe(List.of(topic));
                var values = new HashSet<String>();
                while (!values.containsAll(List.of(count + "-" + (count - 2), count + "-" + (count - 1)))) {
                    consumer.poll(Duration.ofMillis(100)).forEach(record -> values.add(record.value()));
                }
                if (values.size() != count) throw new AssertionError(values.size() + " of " + count + " records");
                consumer.commitSync();
                admin.deleteTopics(List.of(topic)).all().get();
            }
            consumer.close(CloseOptions.timeout(Duration.ZERO));
        }
    }
}
