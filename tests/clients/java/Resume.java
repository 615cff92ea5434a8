// Prints the first offset that a consumer reads from a position that was stored with its leader epoch.
//
// Runs from its source: java -cp 'libs/*' Resume.java BOOTSTRAP TOPIC OFFSET EPOCH

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

public class Resume {
    public static void main(String[] args) {
        Map<String, Object> config = Map.of("bootstrap.servers", args[0], "auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            var partition = new TopicPartition(args[1], 0);
            consumer.assign(List.of(partition));
            // With the metadata at hand, the consumer ignores a leader whose epoch is lower than the stored one.
            consumer.endOffsets(List.of(partition));
            var epoch = Optional.of(Integer.parseInt(args[3]));
            consumer.seek(partition, new OffsetAndMetadata(Long.parseLong(args[2]), epoch, ""));
            System.out.println(consumer.poll(Duration.ofSeconds(30)).iterator().next().offset());
        }
    }
}
