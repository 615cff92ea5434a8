import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** Commits one transfer, and aborts the next after its debit. Arguments: bootstrap, topic. */
public class LateCommit {
    public static void main(String[] args) throws Exception {
        Map<String, Object> config =
            Map.of("bootstrap.servers", args[0], "transactional.id", "bank", "request.timeout.ms", 3000);
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();
            producer.beginTransaction();
            producer.send(new ProducerRecord<>(args[1], "debit 1"));
            producer.send(new ProducerRecord<>(args[1], "credit 1"));
            producer.commitTransaction();
            producer.beginTransaction();
            producer.send(new ProducerRecord<>(args[1], "debit 2")).get();
            producer.abortTransaction();
        }
    }
}
