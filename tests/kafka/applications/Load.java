import java.nio.ByteBuffer;
import java.util.Locale;
import java.util.Map;
import java.util.Random;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Produces records of 1 KiB with keys as fast as it can, with the default settings of the client.
 * Arguments: servers, topic, seconds. It runs twice as long, and takes the rate from the second half.
 */
final class Load {
    private static final int VALUE_BYTES = 1024;

    public static void main(String[] args) {
        var settings = Map.<String, Object>of("bootstrap.servers", args[0]);
        var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
        long nanos = (long) (Double.parseDouble(args[2]) * 1e9);
        long warm = send(producer, args[1], nanos), began = System.nanoTime();
        long timed = send(producer, args[1], nanos);
        double rate = timed * VALUE_BYTES * 1e9 / (System.nanoTime() - began) / (1 << 20);
        System.out.printf(Locale.ROOT, "{\"bytes\": %d, \"mib_s\": %f}%n", (warm + timed) * VALUE_BYTES, rate);
        Runtime.getRuntime().halt(0);
    }

    /** Returns the number of records, when all are acknowledged. */
    private static long send(KafkaProducer<byte[], byte[]> producer, String topic, long nanos) {
        var value = new byte[VALUE_BYTES];
        new Random(1).nextBytes(value);
        long sent = 0;
        for (long began = System.nanoTime(); sent == 0 || System.nanoTime() - began < nanos; sent++) {
            var key = ByteBuffer.allocate(Long.BYTES).putLong(sent).array();
            producer.send(new ProducerRecord<>(topic, key, value), (stored, error) -> {
                if (error != null) {
                    Numbers.end(error);
                }
            });
        }
        producer.flush();
        return sent;
    }
}
