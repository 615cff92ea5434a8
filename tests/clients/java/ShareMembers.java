// Members of a share group around KafkaShareConsumer. suites/share_groups.py describes the commands.
//
// Runs from its source: java -cp 'libs/*' ShareMembers.java BOOTSTRAP

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

public class ShareMembers {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final Map<String, Member> MEMBERS = new HashMap<>();

    private record Member(KafkaShareConsumer<String, String> consumer, List<ConsumerRecord<String, String>> held) {
        JsonNode poll() {
            held.clear();
            consumer.poll(Duration.ofMillis(100)).forEach(held::add);
            ArrayNode found = JSON.createArrayNode();
            for (var record : held) {
                found.addArray().add(record.offset()).add(record.deliveryCount().orElseThrow()).add(record.value());
            }
            return found;
        }

        void acknowledge(JsonNode types) {
            for (int index = 0; index < held.size(); index++) {
                consumer.acknowledge(held.get(index), AcknowledgeType.valueOf(types.get(index).asText().toUpperCase(Locale.ROOT)));
            }
            for (var failure : consumer.commitSync().values()) {
                if (failure.isPresent()) {
                    throw failure.get();
                }
            }
        }
    }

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
        String name = words.path("member").asText();
        switch (words.path("do").asText()) {
            case "join" -> MEMBERS.put(name, join(bootstrap, words));
            case "poll" -> {
                return MEMBERS.get(name).poll();
            }
            case "acknowledge" -> MEMBERS.get(name).acknowledge(words.path("types"));
            case "leave" -> MEMBERS.remove(name).consumer().close();
            default -> throw new IllegalArgumentException("no command " + words.path("do"));
        }
        return null;
    }

    private static Member join(String bootstrap, JsonNode words) {
        Map<String, Object> config = Map.of(
            "bootstrap.servers", bootstrap,
            "group.id", words.path("group").asText(),
            "share.acknowledgement.mode", "explicit",
            "max.poll.records", words.path("count").asInt(),
            "fetch.max.wait.ms", 100);
        var consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(words.path("topic").asText()));
        return new Member(consumer, new ArrayList<>());
    }
}
