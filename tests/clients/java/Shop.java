import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * A producer and a consumer that run until they are killed, and print each record that was acknowledged, processed or
 * finished by a commit. Arguments: bootstrap, topic, group, group protocol.
 */
public class Shop {
    public static void main(String[] args) {
        new Thread(() -> produce(args[0], args[1])).start();
        Map<String, Object> config = Map.of("bootstrap.servers", args[0], "group.id", args[2],
            "group.protocol", args[3], "auto.offset.reset", "earliest", "enable.auto.commit", false);
        var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(args[1]));
        while (true) {
            try {
                var records = consumer.poll(Duration.ofMillis(200));
                records.forEach(record -> System.out.println("processed " + record.value()));
                if (!records.isEmpty()) consumer.commitSync(records.nextOffsets(), Duration.ofSeconds(5));
                records.forEach(record -> System.out.println("finished " + record.value()));
            } catch (KafkaException error) {
                System.err.println(error);
            }
        }
    }

    static void produce(String bootstrap, String topic) {
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap);
        var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
        for (int number = 0; ; number++) {
            String value = "java-" + number;
            producer.send(new ProducerRecord<>(topic, "key-" + number % 20, value), (metadata, error) -> {
                System.out.println(error == null ? "acknowledged " + value : "failed " + value);
            });
            java.util.concurrent.locks.LockSupport.parkNanos(50_000_000);
        }
    }
}
