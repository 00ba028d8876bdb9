import java.util.Map;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Commits transactions as fast as it can. Each has 10 records of 100 bytes, spread over 3 partitions.
 * Arguments: servers, topic, producers, seconds to warm up, seconds to measure. Prints the transactions a second.
 */
final class Transactions {
    private static final AtomicLong committed = new AtomicLong();

    public static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> Numbers.end(error));
        for (int number = 0; number < Integer.parseInt(args[2]); number++) {
            var settings = Map.<String, Object>of("bootstrap.servers", args[0], "transactional.id", args[1] + "-" + number);
            var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
            producer.initTransactions();
            new Thread(() -> commitForEver(producer, args[1])).start();
        }
        Thread.sleep(1000 * Long.parseLong(args[3]));
        long before = committed.get(), began = System.nanoTime();
        Thread.sleep(1000 * Long.parseLong(args[4]));
        System.out.println((committed.get() - before) * 1e9 / (System.nanoTime() - began));
        Runtime.getRuntime().halt(0);
    }

    private static void commitForEver(KafkaProducer<byte[], byte[]> producer, String topic) {
        while (true) {
            producer.beginTransaction();
            for (int record = 0; record < 10; record++) {
                producer.send(new ProducerRecord<>(topic, record % 3, null, new byte[100]));
            }
            producer.commitTransaction();
            committed.incrementAndGet();
        }
    }
}
