// A producer that pushes its metrics (KIP-714): Telemetry.java BOOTSTRAP CLIENT_ID
//
// It prints its client instance id, and runs until it is stopped.

import java.time.Duration;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.common.serialization.StringSerializer;

public class Telemetry {
    public static void main(String[] args) throws Exception {
        Map<String, Object> config = Map.of("bootstrap.servers", args[0], "client.id", args[1]);
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            System.out.println(producer.clientInstanceId(Duration.ofSeconds(30)));
            Thread.sleep(Long.MAX_VALUE);
        }
    }
}
