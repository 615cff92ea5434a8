import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.BitSet;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * Reads a topic of one partition with new share groups, from each broker in turn. Each value starts with its offset.
 * Arguments: topic, records, members, rounds, and ADDRESS=PID for each broker. For each pass it prints the address,
 * the seconds and the broker's CPU ticks from the first record to the last, and the number of duplicates.
 */
public class ShareDrain {
    private final BitSet seen = new BitSet();
    private final CountDownLatch done = new CountDownLatch(1);
    private final int records;
    private final String pid;
    private int distinct;
    private int duplicates;
    private long nanos;
    private long ticks;

    ShareDrain(int records, String pid) {
        this.records = records;
        this.pid = pid;
    }

    public static void main(String[] args) throws Exception {
        for (int round = 0; round < Integer.parseInt(args[3]); round++) {
            for (int index = 4; index < args.length; index++) {
                String[] broker = args[index].split("=");
                new ShareDrain(Integer.parseInt(args[1]), broker[1])
                        .run(broker[0], args[0], "drain-" + round, Integer.parseInt(args[2]));
            }
        }
    }

    void run(String address, String topic, String group, int members) throws Exception {
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", address))) {
            var earliest = new AlterConfigOp(new ConfigEntry("share.auto.offset.reset", "earliest"), AlterConfigOp.OpType.SET);
            var resource = new ConfigResource(ConfigResource.Type.GROUP, group);
            admin.incrementalAlterConfigs(Map.of(resource, List.of(earliest))).all().get();
        }
        List<Thread> threads = new ArrayList<>();
        for (int member = 0; member < members; member++) {
            threads.add(new Thread(() -> consume(address, topic, group)));
        }
        threads.forEach(Thread::start);
        for (Thread thread : threads) {
            thread.join();
        }
        if (distinct != records) {
            throw new IllegalStateException(distinct + " of " + records + " records arrived");
        }
        System.out.println(address + " " + nanos / 1e9 + " " + ticks + " " + duplicates);
    }

    void consume(String address, String topic, String group) {
        Map<String, Object> config = Map.of("bootstrap.servers", address, "group.id", group);
        try (var consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (done.getCount() > 0) {
                var polled = consumer.poll(Duration.ofMillis(200));
                synchronized (this) {
                    polled.forEach(record -> note((int) record.offset(), record.value()));
                }
            }
        } finally {
            done.countDown();
        }
    }

    void note(int offset, String value) {
        if (Integer.parseInt(value, 0, 10, 10) != offset) {
            throw new IllegalStateException("offset " + offset + " has the value " + value);
        }
        if (seen.get(offset)) {
            // After the last record the members close, and release what they have not acknowledged.
            duplicates += distinct < records ? 1 : 0;
            return;
        }
        seen.set(offset);
        distinct++;
        if (distinct == 1 || distinct == records) {
            nanos = System.nanoTime() - nanos;
            ticks = brokerTicks() - ticks;
        }
        if (distinct == records) {
            done.countDown();
        }
    }

    long brokerTicks() {
        try {
            String stat = Files.readString(Path.of("/proc", pid, "stat"));
            String[] fields = stat.substring(stat.lastIndexOf(')') + 2).split(" ");
            return Long.parseLong(fields[11]) + Long.parseLong(fields[12]);
        } catch (java.io.IOException error) {
            throw new java.io.UncheckedIOException(error);
        }
    }
}
