// A Flink job that copies the topic `input` to `output` exactly once, and fails at the first error.
// Once the file STOP exists, it stops with a savepoint and prints its path.
//
// Runs from its source: java -cp 'libs/*' FlinkCopy.java BOOTSTRAP STOP SAVEPOINTS [SAVEPOINT]

import java.nio.file.Files;
import java.nio.file.Path;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.core.execution.SavepointFormatType;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

public class FlinkCopy {
    public static void main(String[] args) {
        try {
            System.out.println(run(args));
            System.exit(0);
        } catch (Exception error) {
            error.printStackTrace();
            System.exit(1);
        }
    }

    private static String run(String[] args) throws Exception {
        var config = new Configuration();
        config.setString("restart-strategy.type", "none");
        config.setString("rest.bind-address", "127.0.0.1");
        config.setString("jobmanager.bind-host", "127.0.0.1");
        if (args.length > 3) {
            config.setString("execution.savepoint.path", args[3]);
        }
        var environment = StreamExecutionEnvironment.createLocalEnvironment(1, config);
        environment.enableCheckpointing(3000);
        var source = KafkaSource.<String>builder().setBootstrapServers(args[0]).setTopics("input").setGroupId("flink")
            .setValueOnlyDeserializer(new SimpleStringSchema()).build();
        var serializer = KafkaRecordSerializationSchema.<String>builder().setTopic("output")
            .setValueSerializationSchema(new SimpleStringSchema()).build();
        var sink = KafkaSink.<String>builder().setBootstrapServers(args[0]).setRecordSerializer(serializer)
            .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE).setTransactionalIdPrefix("copy")
            .setProperty("transaction.timeout.ms", "600000").build();
        environment.fromSource(source, WatermarkStrategy.noWatermarks(), "input").uid("input").sinkTo(sink).uid("output");
        var job = environment.executeAsync();
        var result = job.getJobExecutionResult();
        while (!Files.exists(Path.of(args[1])) && !result.isDone()) {
            Thread.sleep(100);
        }
        if (result.isDone()) {
            result.get();
        }
        Thread.sleep(1500);
        String savepoint = job.stopWithSavepoint(false, "file://" + args[2], SavepointFormatType.CANONICAL).get();
        result.get();
        return savepoint;
    }
}
