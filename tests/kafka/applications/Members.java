import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** A producer, and two members of a group that commit after each poll. Arguments: servers, group, protocol, acks. */
final class Members {
    public static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> Numbers.end(error));
        var settings = Map.<String, Object>of(
            "bootstrap.servers", args[0],
            "group.id", args[1],
            "group.protocol", args[2],
            "enable.auto.commit", false,
            "auto.offset.reset", "earliest");
        for (var name : List.of("a", "b")) {
            new Thread(() -> consume(name, settings)).start();
        }
        Numbers.produce(args[0], args[3], () -> {});
    }

    private static void consume(String name, Map<String, Object> settings) {
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(Numbers.TOPIC), new ConsumerRebalanceListener() {
            public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
                System.out.println("has " + name + " " + consumer.assignment().size());
            }

            public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
                System.out.println("has " + name + " " + (consumer.assignment().size() - partitions.size()));
            }

            public void onPartitionsLost(Collection<TopicPartition> partitions) {
                Numbers.end(new IllegalStateException("member " + name + " has lost " + partitions));
            }
        });
        while (true) {
            var records = consumer.poll(Duration.ofMillis(500));
            for (var record : records) {
                System.out.println("read " + record.partition() + " " + record.offset() + " " + record.value());
            }
            if (!records.isEmpty()) {
                consumer.commitSync();
            }
        }
    }
}
