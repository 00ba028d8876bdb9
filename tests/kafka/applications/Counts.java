import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.CloseOptions;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;

/**
 * Counts numbers by their last digit with Kafka Streams, which needs a repartition topic and a changelog.
 * For each number it writes "NUMBER COUNT" to the topic "counts". Arguments: servers, group, folder, and optionally
 * the processing guarantee.
 */
final class Counts {
    private static KafkaStreams streams;
    /** Makes each value in the store longer. If there is any, the store is RocksDB. */
    private static final String PADDING = ".".repeat(Integer.getInteger("state.bytes", 0));

    public static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> Numbers.end(error));
        var settings = new Properties();
        settings.put("bootstrap.servers", args[0]);
        settings.put("application.id", args[1]);
        settings.put("state.dir", args[2]);
        settings.put("default.key.serde", Serdes.StringSerde.class);
        settings.put("default.value.serde", Serdes.StringSerde.class);
        // A store in memory can only be restored from its changelog. Without a cache, each update is written.
        if (PADDING.isEmpty()) {
            settings.put("dsl.store.suppliers.class", "org.apache.kafka.streams.state.BuiltInDslStoreSuppliers$InMemoryDslStoreSuppliers");
        }
        settings.put("statestore.cache.max.bytes", 0);
        settings.put("commit.interval.ms", 300);
        settings.put("repartition.purge.interval.ms", 1000);
        if (args.length > 3) {
            settings.put("processing.guarantee", args[3]);
            // The next instance must wait until the group has given up the one that was killed.
            settings.put("session.timeout.ms", 6000);
            settings.put("heartbeat.interval.ms", 1000);
        }
        start(settings);
        Numbers.produce(args[0], "all", () -> {
            streams.close(CloseOptions.groupMembershipOperation(CloseOptions.GroupMembershipOperation.LEAVE_GROUP));
            // Deletes the state directory.
            streams.cleanUp();
            start(settings);
        });
    }

    private static void start(Properties settings) {
        var builder = new StreamsBuilder();
        builder.<String, String>stream(Numbers.TOPIC)
            .groupBy((key, number) -> number.substring(number.length() - 1))
            .aggregate(() -> "- 0", (digit, number, last) -> number + " " + (Long.parseLong(last.split(" ")[1]) + 1) + " " + PADDING)
            .toStream()
            .mapValues(state -> state.substring(0, state.lastIndexOf(' ')))
            .to("counts");
        streams = new KafkaStreams(builder.build(), settings);
        streams.setUncaughtExceptionHandler(error -> {
            Numbers.end(error);
            return StreamThreadExceptionResponse.SHUTDOWN_CLIENT;
        });
        streams.setStateListener((state, before) -> System.out.println("state " + state));
        streams.start();
    }
}
