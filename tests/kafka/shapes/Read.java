import java.time.Duration;
import java.util.Arrays;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** The reader with the Java client. */
public class Read {
    public static void main(String[] arguments) {
        var settings = Map.<String, Object>of("bootstrap.servers", arguments[1], "max.partition.fetch.bytes", arguments[2],
            "isolation.level", "read_committed", "auto.offset.reset", "earliest");
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.assign(Arrays.stream(arguments).skip(3).map(topic -> new TopicPartition(topic, 0)).toList());
        while (true) consumer.poll(Duration.ofSeconds(1)).forEach(record -> System.out.println(record.value()));
    }
}
