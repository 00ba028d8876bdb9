import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** A writer or a reader, as clients.py describes them. Arguments: write SERVERS TOPIC, or read SERVERS TOPIC GROUP. */
final class Client {
    public static void main(String[] args) throws IOException {
        if (args[0].equals("write")) {
            write(args[1], args[2]);
        } else {
            read(args[1], args[2], args[3]);
        }
    }

    private static void write(String servers, String topic) throws IOException {
        var settings = Map.<String, Object>of("bootstrap.servers", servers);
        var input = new BufferedReader(new InputStreamReader(System.in));
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            for (String line; (line = input.readLine()) != null; ) {
                var parts = line.split(":", 2);
                producer.send(new ProducerRecord<>(topic, parts[0], parts[1]), (stored, error) -> {
                    System.out.println(error == null ? "acknowledged " + parts[0] : "error " + error);
                });
            }
        }
    }

    private static void read(String servers, String topic, String group) {
        var settings = Map.<String, Object>of("bootstrap.servers", servers, "group.id", group, "auto.offset.reset", "earliest");
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic));
        while (true) {
            for (var record : consumer.poll(Duration.ofSeconds(1))) {
                System.out.println("read " + record.key() + " " + record.partition() + " " + record.offset());
            }
        }
    }
}
