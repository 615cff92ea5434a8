// A Kafka Streams application with exactly_once_v2: CountingStream NAME INSTANCE BOOTSTRAP
//
// It repartitions the inputs, counts them by key in a store with a changelog, and writes "INPUT COUNT" for each.
// The events are described in crates/chronik-accept/src/chaos/transactions/program.rs.

import java.util.Map;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.state.Stores;

public class CountingStream {
    public static void main(String[] args) {
        var builder = new StreamsBuilder();
        builder.<String, String>stream("input")
            .groupBy((key, value) -> "partition " + key)
            .aggregate(() -> "none 0", (key, input, last) -> input + " " + (Long.parseLong(last.split(" ")[1]) + 1),
                Materialized.<String, String>as(Stores.persistentKeyValueStore("counts")).withCachingDisabled())
            .toStream()
            .to(args[0]);
        var config = new StreamsConfig(Map.of(
            "bootstrap.servers", args[2],
            "application.id", args[0],
            "processing.guarantee", "exactly_once_v2",
            "commit.interval.ms", 500,
            "state.dir", "streams-state-" + args[1],
            "default.key.serde", Serdes.StringSerde.class,
            "default.value.serde", Serdes.StringSerde.class,
            "consumer.session.timeout.ms", 6000,
            "consumer.heartbeat.interval.ms", 1000));
        var streams = new KafkaStreams(builder.build(), config);
        streams.setUncaughtExceptionHandler(error -> {
            Transform.report(error);
            return StreamThreadExceptionResponse.REPLACE_THREAD;
        });
        streams.start();
    }
}
