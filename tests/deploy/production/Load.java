import java.io.FileInputStream;
import java.util.Properties;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** Writes numbered records until a line arrives on its input, and prints how many. A failed write ends it. */
public class Load {
    public static void main(String[] args) throws Exception {
        Properties settings = new Properties();
        settings.load(new FileInputStream("java.properties"));
        int count = 0;
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            for (; System.in.available() == 0; count++) {
                producer.send(new ProducerRecord<>("orders", "" + count, args[0] + " " + count)).get();
                Thread.sleep(20);
            }
        }
        System.out.println(count);
    }
}
