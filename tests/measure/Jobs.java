import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * Members that take 20 ms for a job. Each value starts with the number of its record within its key.
 * Arguments: brokers, topic, group, "share" or "consumer", members, seconds of warm-up, measured seconds, the key that
 * always fails, and client settings as NAME=VALUE.
 * Prints the jobs per second, the bytes received per byte of jobs, the jobs that overtook one of their key, and all jobs.
 * With -Djobs=N, a job takes no time and the run ends after N. With -Dreject=N, every Nth offset is rejected.
 */
public class Jobs {
    private static final Map<String, Integer> FINISHED = new ConcurrentHashMap<>();
    private static final AtomicLong JOBS = new AtomicLong();
    private static final AtomicLong JOB_BYTES = new AtomicLong();
    private static final AtomicLong RECEIVED_BYTES = new AtomicLong();
    private static final AtomicLong OVERTAKEN = new AtomicLong();
    private static final long JOBS_MAX = Long.getLong("jobs", Long.MAX_VALUE);
    private static final long REJECT_EVERY = Long.getLong("reject", 0);
    private static volatile boolean isOver;

    public static void main(String[] args) throws Exception {
        Map<String, Object> config = new HashMap<>(Map.of("bootstrap.servers", args[0], "group.id", args[2]));
        for (int index = 8; index < args.length; index++) {
            config.put(args[index].split("=")[0], args[index].split("=")[1]);
        }
        List<Thread> members = new ArrayList<>();
        for (int member = 0; member < Integer.parseInt(args[4]); member++) {
            members.add(new Thread(args[3].equals("share") ? () -> share(config, args[1], args[7]) : () -> consume(config, args[1])));
        }
        members.forEach(Thread::start);
        while (JOBS.get() == 0) {
            Thread.sleep(10);
        }
        Thread.sleep(1000 * Long.parseLong(args[5]));
        long before = JOBS.get();
        long began = System.nanoTime();
        while (JOBS.get() < JOBS_MAX && System.nanoTime() - began < 1e9 * Long.parseLong(args[6])) {
            Thread.sleep(5);
        }
        double rate = (JOBS.get() - before) * 1e9 / (System.nanoTime() - began);
        isOver = true;
        long overtaken = OVERTAKEN.get();
        for (Thread member : members) {
            member.join();
        }
        System.out.println(rate + " " + (double) RECEIVED_BYTES.get() / Math.max(1, JOB_BYTES.get()) + " " + overtaken + " " + JOBS.get());
    }

    static void share(Map<String, Object> config, String topic, String failingKey) {
        Map<String, Object> own = new HashMap<>(config);
        own.put("share.acknowledgement.mode", "explicit");
        try (var consumer = new KafkaShareConsumer<>(own, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (!isOver) {
                for (var record : consumer.poll(Duration.ofMillis(200))) {
                    JOB_BYTES.addAndGet(record.serializedKeySize() + record.serializedValueSize());
                    boolean isDone = !record.key().equals(failingKey) && work(record);
                    boolean isRejected = REJECT_EVERY > 0 && record.offset() % REJECT_EVERY == 0;
                    var verdict = isRejected ? AcknowledgeType.REJECT : AcknowledgeType.ACCEPT;
                    consumer.acknowledge(record, isDone ? verdict : AcknowledgeType.RELEASE);
                }
            }
            consumer.metrics().forEach((name, metric) -> {
                if (name.name().equals("incoming-byte-total") && !name.tags().containsKey("node-id")) {
                    RECEIVED_BYTES.addAndGet(((Number) metric.metricValue()).longValue());
                }
            });
        }
    }

    static void consume(Map<String, Object> config, String topic) {
        Map<String, Object> own = new HashMap<>(config);
        own.put("auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(own, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (!isOver) {
                consumer.poll(Duration.ofMillis(200)).forEach(Jobs::work);
            }
        }
    }

    static boolean work(ConsumerRecord<String, String> record) {
        if (isOver) {
            return false;
        }
        int number = Integer.parseInt(record.value(), 0, 10, 10);
        if (FINISHED.getOrDefault(record.key(), 0) < number) {
            OVERTAKEN.incrementAndGet();
        }
        try {
            if (JOBS_MAX == Long.MAX_VALUE) {
                Thread.sleep(20);
            }
        } catch (InterruptedException interrupted) {
            throw new IllegalStateException(interrupted);
        }
        FINISHED.merge(record.key(), number + 1, Math::max);
        JOBS.incrementAndGet();
        return true;
    }
}
