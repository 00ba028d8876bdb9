import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** The input of the Java programs: a producer with default settings, except for {@code acks}. */
final class Numbers {
    static final String TOPIC = "numbers";

    /** Writes each number of the standard input to the topic. An empty line runs {@code onEmptyLine}. */
    static void produce(String servers, String acks, Runnable onEmptyLine) throws IOException {
        var settings = Map.<String, Object>of("bootstrap.servers", servers, "acks", acks);
        var input = new BufferedReader(new InputStreamReader(System.in));
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            for (String line; (line = input.readLine()) != null; ) {
                var number = line;
                if (number.isEmpty()) {
                    onEmptyLine.run();
                    continue;
                }
                producer.send(new ProducerRecord<>(TOPIC, number, number), (at, error) -> {
                    if (error != null) {
                        end(error);
                    }
                    System.out.println("acknowledged " + at.partition() + " " + at.offset() + " " + number);
                });
            }
        }
        Runtime.getRuntime().halt(0);
    }

    /** Ends the program, as an error ends an application that does not expect it. */
    static void end(Throwable error) {
        error.printStackTrace();
        System.out.println("error " + error);
        Runtime.getRuntime().halt(1);
    }
}
