import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.*;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;

/**
 * A steady, open-loop load with Kafka's Java clients. One JVM serves many runs, so that it stays warm.
 *
 * <p>Each line of the input is a run, as NAME=VALUE words. Names with a dot are client properties. The others are topic,
 * producers, rate (records a second), bytes, keyed, groups, members and seconds, and these:
 * pause (all consumers stop for so many seconds), replays (so many consumers read the topic "backlog", and the run ends
 * with them), kcat (1 if those are kcat processes) and minBytes (their fetch.min.bytes).
 *
 * <p>It prints "begin" and "end" around the measured time, then JSON. Latency counts from the time at which a record
 * was due. It exits with 1 unless every group has read every record.
 */
public class Steady {
    static final int LEAD_IN_SECONDS = 2;
    static final long SECOND = 1_000_000_000L;
    static final double[] PERCENTILES = {50, 75, 90, 95, 99, 99.5, 99.9};

    final Map<String, String> options = new HashMap<>();
    final Map<String, Object> config = new HashMap<>(Map.of("auto.offset.reset", "earliest"));
    final AtomicInteger acknowledged = new AtomicInteger(), read = new AtomicInteger();
    final AtomicLong replayEnd = new AtomicLong(Long.MIN_VALUE), replayed = new AtomicLong();
    final String topic;
    final long[] latencies;
    volatile boolean isOver;
    volatile long resumesAt = System.nanoTime(), lastLate;

    public static void main(String[] unused) {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        for (var input = new Scanner(System.in); input.hasNextLine(); ) new Steady(input.nextLine()).run();
    }

    Steady(String line) {
        for (String word : line.trim().split(" +")) {
            String[] pair = word.split("=", 2);
            if (pair[0].contains(".")) config.put(pair[0], pair[1]);
            else options.put(pair[0], pair[1]);
        }
        topic = options.get("topic");
        latencies = new long[number("rate") * number("seconds") * number("groups")];
    }

    int number(String name) {
        return Integer.parseInt(options.getOrDefault(name, "0"));
    }

    static CompletableFuture<Void> inParallel(int count, java.util.function.IntConsumer work) {
        var all = new CompletableFuture<?>[count];
        Arrays.setAll(all, i -> CompletableFuture.runAsync(() -> work.accept(i), task -> new Thread(task).start()));
        return CompletableFuture.allOf(all);
    }

    static void await(String what, java.util.function.BooleanSupplier condition) {
        for (long deadline = System.nanoTime() + 120 * SECOND; !condition.getAsBoolean(); ) {
            if (System.nanoTime() > deadline) throw new IllegalStateException("timed out waiting for " + what);
            LockSupport.parkNanos(SECOND / 50);
        }
    }

    KafkaConsumer<byte[], byte[]> consumer(String name, Object value) {
        var own = new HashMap<>(config);
        own.put(name, value);
        return new KafkaConsumer<>(own, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    }

    void follow(int member, Set<Integer> assigned) {
        try (var consumer = consumer("group.id", topic + "-" + member / number("members"))) {
            consumer.subscribe(List.of(topic));
            while (!isOver) {
                while (System.nanoTime() < resumesAt) LockSupport.parkNanos(resumesAt - System.nanoTime());
                for (var record : consumer.poll(Duration.ofMillis(200))) {
                    if (record.value()[8] == 0) continue;
                    long now = System.nanoTime(), latency = now - ByteBuffer.wrap(record.value()).getLong();
                    latencies[read.getAndIncrement()] = latency;
                    if (latency > SECOND / 2) lastLate = now;
                }
                if (!assigned.contains(member) && !consumer.assignment().isEmpty()) assigned.add(member);
            }
        }
    }

    /** Returns the number of records. */
    long replay() {
        int minBytes = Math.max(number("minBytes"), 1);
        try (var consumer = consumer("fetch.min.bytes", minBytes)) {
            var partitions = consumer.partitionsFor("backlog").stream()
                .map(info -> new TopicPartition(info.topic(), info.partition())).toList();
            long total = consumer.endOffsets(partitions).values().stream().mapToLong(end -> end).sum(), count = 0;
            if (number("kcat") == 1) {
                // With its default, librdkafka pauses for a second whenever its queue is full.
                var kcat = new ProcessBuilder("kcat", "-Cq", "-b" + config.get("bootstrap.servers"), "-tbacklog",
                    "-c" + total, "-f.", "-Xfetch.min.bytes=" + minBytes, "-Xqueued.max.messages.kbytes=500000",
                    "-Xqueued.min.messages=500000").redirectError(ProcessBuilder.Redirect.INHERIT).start();
                count = kcat.getInputStream().readAllBytes().length;
            } else {
                consumer.assign(partitions);
                for (int polled = 1; count < total && polled > 0; count += polled) {
                    polled = consumer.poll(Duration.ofSeconds(60)).count();
                }
            }
            if (count != total) throw new IllegalStateException("replayed " + count + " of " + total + " records");
            replayEnd.accumulateAndGet(System.nanoTime(), Math::max);
            return count;
        } catch (java.io.IOException error) {
            throw new java.io.UncheckedIOException(error);
        }
    }

    /** Every producer has its connections, and every partition a record, before the load begins. */
    List<KafkaProducer<byte[], byte[]>> startProducers() {
        var producers = new ArrayList<KafkaProducer<byte[], byte[]>>();
        while (producers.size() < number("producers")) {
            producers.add(new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer()));
        }
        int partitions = producers.get(0).partitionsFor(topic).size();
        for (int i = 0; i < Math.max(partitions, producers.size()); i++) {
            producers.get(i % producers.size()).send(new ProducerRecord<>(topic, i % partitions, null, new byte[9]));
        }
        producers.forEach(KafkaProducer::flush);
        return producers;
    }

    void run() {
        int rate = number("rate"), members = number("groups") * number("members"), sent = -rate * LEAD_IN_SECONDS;
        Set<Integer> assigned = ConcurrentHashMap.newKeySet();
        var consumers = inParallel(members, member -> follow(member, assigned));
        var producers = startProducers();
        await("the assignments", () -> assigned.size() == members);
        var random = new Random(1);
        byte[] payload = new byte[number("bytes")];
        random.nextBytes(payload);
        boolean isKeyed = number("keyed") == 1;
        long begin = System.nanoTime() + LEAD_IN_SECONDS * SECOND;
        CompletableFuture<Void> replays = null;
        for (int count = rate * number("seconds"); sent < count && (replays == null || !replays.isDone()); sent++) {
            long due = begin + sent * SECOND / rate;
            while (System.nanoTime() < due) LockSupport.parkNanos(Math.max(due - System.nanoTime(), 500_000));
            if (sent == 0) {
                System.out.println("begin");
                lastLate = resumesAt = begin + number("pause") * SECOND;
                if (number("replays") > 0) replays = inParallel(number("replays"), i -> replayed.addAndGet(replay()));
            }
            boolean isMeasured = sent >= 0;
            byte[] value = ByteBuffer.wrap(payload.clone()).putLong(due).put((byte) (isMeasured ? 1 : 0)).array();
            var record = new ProducerRecord<>(topic, isKeyed ? Long.toString(random.nextLong()).getBytes() : null, value);
            producers.get(random.nextInt(producers.size())).send(record, (metadata, error) -> {
                if (error != null) error.printStackTrace();
                else if (isMeasured) acknowledged.incrementAndGet();
            });
        }
        int total = sent, expected = total * number("groups");
        await("all records", () -> acknowledged.get() == total && read.get() == expected);
        if (replays != null) replays.join();
        System.out.println("end");
        isOver = true;
        producers.forEach(KafkaProducer::close);
        consumers.join();
        Arrays.sort(latencies, 0, expected);
        var millis = Arrays.stream(PERCENTILES)
            .mapToObj(p -> "[" + p + ", " + latencies[(int) (p / 100 * expected)] / 1e6 + "]").toList();
        System.out.printf("{\"latency_ms\": %s, \"catch_up_seconds\": %s, \"replayed_per_second\": %s}%n", millis,
            (lastLate - resumesAt) / 1e9, replays == null ? 0 : replayed.get() * 1e9 / (replayEnd.get() - begin));
    }
}
