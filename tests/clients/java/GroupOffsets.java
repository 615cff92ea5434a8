import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Prints what the admin client gets for a share group's offsets, and for a partition that does not exist. */
public class GroupOffsets {
    public static void main(String[] args) throws Exception {
        String bootstrap = args[0], topic = args[1], group = args[2], shareGroup = args[3];
        TopicPartition first = new TopicPartition(topic, 0), absent = new TopicPartition(topic, 11);
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap, "group.id", shareGroup);
        try (Admin admin = Admin.create(config);
                var member = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            admin.alterConsumerGroupOffsets(group, Map.of(first, new OffsetAndMetadata(0))).all().get();
            var deleted = admin.deleteConsumerGroupOffsets(group, Set.of(first, absent));
            deleted.partitionResult(first).get();
            try {
                deleted.partitionResult(absent).get();
                System.out.println("absent: deleted");
            } catch (ExecutionException refused) {
                System.out.println("absent: " + refused.getCause().getClass().getSimpleName());
            }
            System.out.println("left: " + admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata().get());

            member.subscribe(List.of(topic));
            while (admin.listGroups().all().get().stream().noneMatch(listed -> listed.groupId().equals(shareGroup))) {
                member.poll(Duration.ofMillis(100));
            }
            var offsets = admin.listConsumerGroupOffsets(shareGroup).partitionsToOffsetAndMetadata().get();
            System.out.println("share: " + offsets);
        }
    }
}
