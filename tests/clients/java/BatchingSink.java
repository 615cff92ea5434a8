// A sink connector that, like those for object stores, commits a partition only when it has filled a file with
// "file.records" records. It discards the records.

import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.connect.connector.Task;
import org.apache.kafka.connect.sink.SinkConnector;
import org.apache.kafka.connect.sink.SinkRecord;
import org.apache.kafka.connect.sink.SinkTask;

public class BatchingSink extends SinkConnector {
    private Map<String, String> config;

    public String version() { return "1"; }

    public void start(Map<String, String> config) { this.config = config; }

    public Class<? extends Task> taskClass() { return Writer.class; }

    public List<Map<String, String>> taskConfigs(int count) { return List.of(config); }

    public void stop() {}

    public ConfigDef config() { return new ConfigDef(); }

    public static class Writer extends SinkTask {
        private final Map<TopicPartition, Integer> counts = new HashMap<>();
        private final Map<TopicPartition, OffsetAndMetadata> written = new HashMap<>();
        private int fileRecords;

        public String version() { return "1"; }

        public void start(Map<String, String> config) { fileRecords = Integer.parseInt(config.get("file.records")); }

        public void put(Collection<SinkRecord> records) {
            for (var record : records) {
                var partition = new TopicPartition(record.topic(), record.kafkaPartition());
                if (counts.merge(partition, 1, Integer::sum) % fileRecords == 0) {
                    written.put(partition, new OffsetAndMetadata(record.kafkaOffset() + 1));
                }
            }
        }

        public Map<TopicPartition, OffsetAndMetadata> preCommit(Map<TopicPartition, OffsetAndMetadata> read) {
            return new HashMap<>(written);
        }

        public void stop() {}
    }
}
