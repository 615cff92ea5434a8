// The Java client with transactions, driven by lines of JSON; suites/transactions.py describes the commands.
//
// Runs from its source, with client 3.9 or 4: java -cp 'libs/*' Transactions.java BOOTSTRAP

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Future;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class Transactions {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final Map<String, KafkaProducer<String, String>> PRODUCERS = new HashMap<>();
    private static String bootstrap;

    public static void main(String[] args) throws Exception {
        bootstrap = args[0];
        var lines = new BufferedReader(new InputStreamReader(System.in, "UTF-8"));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            Map<String, Object> response;
            try {
                response = Collections.singletonMap("ok", execute(JSON.readTree(line)));
            } catch (Exception failure) {
                response = Map.of("error", failure + ", caused by " + failure.getCause());
            }
            System.out.println(JSON.writeValueAsString(response));
        }
    }

    private static Object execute(JsonNode words) throws Exception {
        String name = words.path("producer").asText();
        switch (words.path("do").asText()) {
            case "open" -> PRODUCERS.put(name, open(words));
            case "begin" -> PRODUCERS.get(name).beginTransaction();
            case "send" -> send(PRODUCERS.get(name), words);
            case "commit" -> PRODUCERS.get(name).commitTransaction();
            case "abort" -> PRODUCERS.get(name).abortTransaction();
            case "read" -> {
                return read(words);
            }
            case "transform" -> {
                return transform(words);
            }
            default -> throw new IllegalArgumentException("unknown command " + words);
        }
        return null;
    }

    private static KafkaProducer<String, String> open(JsonNode words) {
        Map<String, Object> config = Map.of(
            "bootstrap.servers", bootstrap,
            "transactional.id", words.path("id").asText(),
            "transaction.timeout.ms", words.path("timeout_ms").asInt());
        var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
        producer.initTransactions();
        return producer;
    }

    private static void send(KafkaProducer<String, String> producer, JsonNode words) throws Exception {
        List<Future<?>> sent = new ArrayList<>();
        for (int partition = 0; partition < words.path("partitions").asInt(); partition++) {
            String topic = words.path("topic").asText();
            sent.add(producer.send(new ProducerRecord<>(topic, partition, null, words.path("value").asText())));
        }
        for (Future<?> record : sent) {
            record.get();
        }
    }

    private static List<?> read(JsonNode words) {
        var partition = new TopicPartition(words.path("topic").asText(), words.path("partition").asInt());
        try (var consumer = consumer("unused", words.path("committed").asBoolean())) {
            consumer.assign(List.of(partition));
            consumer.seek(partition, words.path("offset").asLong());
            return poll(consumer, words).stream().map(record -> List.of(record.offset(), record.value())).toList();
        }
    }

    private static List<String> transform(JsonNode words) {
        String topic = words.path("topic").asText();
        try (var producer = open(words); var consumer = consumer(words.path("group").asText(), true)) {
            consumer.subscribe(List.of(topic));
            var records = poll(consumer, words);
            producer.beginTransaction();
            records.forEach(record -> producer.send(new ProducerRecord<>(words.path("output").asText(), record.value())));
            var next = new OffsetAndMetadata(records.get(records.size() - 1).offset() + 1);
            producer.sendOffsetsToTransaction(Map.of(new TopicPartition(topic, 0), next), consumer.groupMetadata());
            producer.flush();
            if (words.path("committed").asBoolean()) {
                producer.commitTransaction();
            } else {
                producer.abortTransaction();
            }
            return records.stream().map(ConsumerRecord::value).toList();
        }
    }

    private static KafkaConsumer<String, String> consumer(String group, boolean isCommitted) {
        Map<String, Object> config = Map.of(
            "bootstrap.servers", bootstrap,
            "group.id", group,
            "isolation.level", isCommitted ? "read_committed" : "read_uncommitted",
            "enable.auto.commit", false,
            "auto.offset.reset", "earliest",
            "fetch.max.wait.ms", 100,
            "max.poll.records", 1);
        return new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
    }

    private static List<ConsumerRecord<String, String>> poll(KafkaConsumer<String, String> consumer, JsonNode words) {
        List<ConsumerRecord<String, String>> records = new ArrayList<>();
        while (records.size() < words.path("count").asInt()) {
            consumer.poll(Duration.ofSeconds(1)).forEach(records::add);
        }
        return records;
    }
}
