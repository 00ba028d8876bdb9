import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * Takes one record at a time from the queue "jobs". It renews the lock of the first one for some time, and prints
 * "done OFFSET DELIVERIES" for each confirmed acceptance. Arguments: servers, and that time in milliseconds.
 */
final class Worker {
    public static void main(String[] args) throws Exception {
        var settings = Map.<String, Object>of(
            "bootstrap.servers", args[0], "group.id", "jobs", "share.acknowledgement.mode", "explicit",
            "share.acquire.mode", "record_limit", "max.poll.records", 1);
        var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of("jobs"));
        for (long until = 0; ; Thread.sleep(20)) {
            var records = consumer.poll(Duration.ofSeconds(1));
            if (records.count() > 1) {
                throw new AssertionError(records.count() + " records at once");
            }
            for (var record : records) {
                until = until > 0 ? until : System.currentTimeMillis() + Long.parseLong(args[1]);
                var isDone = System.currentTimeMillis() >= until;
                consumer.acknowledge(record, isDone ? AcknowledgeType.ACCEPT : AcknowledgeType.RENEW);
                var isConfirmed = consumer.commitSync().values().stream().allMatch(error -> error.isEmpty());
                if (isDone) {
                    System.out.println((isConfirmed ? "done " : "unsure ") + record.offset() + " " + record.deliveryCount().get());
                }
            }
        }
    }
}
