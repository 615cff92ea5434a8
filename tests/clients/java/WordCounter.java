// One instance of a Kafka Streams application in a Streams group (KIP-1071), with exactly_once_v2.
//
//     WordCounter.java APPLICATION INPUT OUTPUT --bootstrap-server BOOTSTRAP
//
// It repartitions the input by value, counts in a store with a changelog, and writes every count. While it is running it
// prints "active N standby M" whenever the numbers of its tasks change. On SIGTERM it leaves the group.
// With -Dstate=FOLDER the store is RocksDB in that folder, and each line begins with the ids of the active tasks.
// With -Drestore=MILLISECONDS, restoring a store takes that long.
// With -Dlogin=FILE it also has the properties of that file.

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.CloseOptions;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.processor.StateRestoreListener;
import org.apache.kafka.streams.state.Stores;

public class WordCounter {
    public static void main(String[] args) throws Exception {
        String folder = System.getProperty("state");
        var store = folder == null ? Stores.inMemoryKeyValueStore("counts") : Stores.persistentKeyValueStore("counts");
        var builder = new StreamsBuilder();
        builder.<String, String>stream(args[1])
            .groupBy((key, word) -> word, Grouped.as("words"))
            .count(Materialized.<String, Long>as(store).withCachingDisabled())
            .toStream()
            .mapValues(count -> count.toString())
            .to(args[2]);
        Path state = folder == null ? Files.createTempDirectory("word-counter") : Path.of(folder);
        var config = new Properties();
        if (System.getProperty("login") != null) {
            config.load(Files.newBufferedReader(Path.of(System.getProperty("login"))));
        }
        config.putAll(Map.of(
            "bootstrap.servers", args[4],
            "application.id", args[0],
            "client.id", "counter",
            "group.protocol", "streams",
            "processing.guarantee", "exactly_once_v2",
            "state.dir", state.toString(),
            "default.key.serde", Serdes.StringSerde.class,
            "default.value.serde", Serdes.StringSerde.class));
        var streams = new KafkaStreams(builder.build(), new StreamsConfig(config));
        var leave = CloseOptions.groupMembershipOperation(CloseOptions.GroupMembershipOperation.LEAVE_GROUP);
        Runtime.getRuntime().addShutdownHook(new Thread(() -> streams.close(leave)));
        streams.setGlobalStateRestoreListener(new StateRestoreListener() {
            public void onRestoreStart(TopicPartition partition, String store, long start, long end) {}

            public void onBatchRestored(TopicPartition partition, String store, long end, long count) {}

            public void onRestoreEnd(TopicPartition partition, String store, long count) {
                long until = System.currentTimeMillis() + (count > 0 ? Long.getLong("restore", 0) : 0);
                while (System.currentTimeMillis() < until) {
                    LockSupport.parkUntil(until);
                }
            }
        });
        streams.start();
        String printed = "";
        while (streams.state().isRunningOrRebalancing()) {
            for (var thread : streams.metadataForLocalThreads()) {
                String tasks = "active " + thread.activeTasks().size() + " standby " + thread.standbyTasks().size();
                if (folder != null) {
                    tasks = thread.activeTasks().stream().map(task -> task.taskId().toString()).sorted().toList() + " " + tasks;
                }
                if (streams.state() == KafkaStreams.State.RUNNING && !tasks.equals(printed)) {
                    System.out.println(printed = tasks);
                }
            }
            Thread.sleep(50);
        }
    }
}
