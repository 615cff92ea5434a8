// One member of a group around Kafka's own consumer, steered by lines of JSON: see steered.py, which says what they mean.
//
// It reads when it is asked what came or what it owns. Runs from its source: java -cp 'libs/*' Member.java BOOTSTRAP

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.header.Header;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

public class Member {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static KafkaConsumer<byte[], byte[]> consumer;
    private static ArrayNode received = JSON.createArrayNode();

    public static void main(String[] args) throws Exception {
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, "UTF-8"));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            ObjectNode answer = JSON.createObjectNode();
            try {
                answer.set("ok", obey(args[0], JSON.readTree(line)));
            } catch (Exception failure) {
                answer.put("error", failure.toString());
            }
            System.out.println(answer);
        }
    }

    private static JsonNode obey(String bootstrap, JsonNode words) {
        String command = words.path("do").asText();
        TopicPartition place = new TopicPartition(words.path("topic").asText(), words.path("partition").asInt());
        switch (command) {
            case "join":
                join(bootstrap, words.path("group").asText(), place.topic(), words.path("strategy").asText());
                return null;
            case "owned":
                read();
                ArrayNode owned = JSON.createArrayNode();
                for (TopicPartition one : consumer.assignment()) {
                    owned.add(one.partition());
                }
                return owned;
            case "records":
                read();
                ArrayNode found = received;
                received = JSON.createArrayNode();
                return found;
            case "seek":
                consumer.seek(place, words.path("offset").asLong());
                return null;
            case "pause":
                consumer.pause(List.of(place));
                return null;
            case "resume":
                consumer.resume(List.of(place));
                return null;
            case "leave":
                consumer.close();
                return null;
            default:
                throw new IllegalArgumentException("no command " + command);
        }
    }

    /** With a protocol, "classic" or "consumer", the member commits automatically. */
    private static void join(String bootstrap, String group, String topic, String protocol) {
        Map<String, Object> config = new HashMap<>(Map.of(
            "bootstrap.servers", bootstrap,
            "group.id", group,
            "enable.auto.commit", String.valueOf(!protocol.isEmpty()),
            "auto.offset.reset", "earliest",
            "fetch.max.wait.ms", "200",
            "metadata.max.age.ms", "1000"));
        if (protocol.equals("consumer")) {
            config.put("group.protocol", protocol);
        } else {
            config.put("session.timeout.ms", protocol.isEmpty() ? "6000" : "45000");
            config.put("heartbeat.interval.ms", "300");
        }
        consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        if (topic.startsWith("^")) {
            consumer.subscribe(new org.apache.kafka.clients.consumer.SubscriptionPattern(topic));
        } else {
            consumer.subscribe(List.of(topic));
        }
    }

    /** Takes what has come, or comes soon. */
    private static void read() {
        for (ConsumerRecord<byte[], byte[]> record : consumer.poll(Duration.ofMillis(200))) {
            ArrayNode headers = JSON.createArrayNode();
            for (Header header : record.headers()) {
                headers.add(JSON.createArrayNode().add(header.key()).add(header.value()));
            }
            ArrayNode fields = JSON.createArrayNode();
            fields.add(record.key()).add(record.value()).add(headers).add(record.timestamp());
            received.add(JSON.createArrayNode().add(record.partition()).add(record.offset()).add(fields));
        }
    }
}
