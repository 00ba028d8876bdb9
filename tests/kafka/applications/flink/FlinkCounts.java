import java.time.Duration;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.api.common.typeinfo.Types;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.sink.TransactionNamingStrategy;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.connector.kafka.source.enumerator.initializer.OffsetsInitializer;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/**
 * Counts numbers by their last digit with Flink, and writes "NUMBER COUNT" to the topic "counts" exactly once.
 * Arguments: servers, group, folder for checkpoints, naming of transactions, and the checkpoint to start from, if any.
 */
public final class FlinkCounts {
    public static void main(String[] args) throws Exception {
        var settings = new Configuration();
        settings.setString("execution.checkpointing.dir", "file://" + args[2]);
        settings.setString("execution.checkpointing.externalized-checkpoint-retention", "RETAIN_ON_CANCELLATION");
        settings.setString("restart-strategy.type", "fixed-delay");
        settings.setString("restart-strategy.fixed-delay.attempts", "100");
        for (var address : new String[] {"rest.bind-address", "jobmanager.bind-host", "taskmanager.bind-host"}) {
            settings.setString(address, "127.0.0.1");
        }
        if (args.length > 4) {
            settings.setString("execution.state-recovery.path", "file://" + args[4]);
        }
        var flink = StreamExecutionEnvironment.createLocalEnvironment(2, settings);
        flink.enableCheckpointing(Duration.ofSeconds(1).toMillis());
        var source = KafkaSource.<String>builder()
            .setBootstrapServers(args[0])
            .setGroupId(args[1])
            .setTopics("numbers")
            .setStartingOffsets(OffsetsInitializer.earliest())
            .setValueOnlyDeserializer(new SimpleStringSchema())
            .build();
        var records = KafkaRecordSerializationSchema.<String>builder()
            .setTopic("counts")
            .setKeySerializationSchema(new SimpleStringSchema())
            .setValueSerializationSchema(new SimpleStringSchema());
        var sink = KafkaSink.<String>builder()
            .setBootstrapServers(args[0])
            .setRecordSerializer(records.build())
            .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
            .setTransactionalIdPrefix(args[1])
            .setTransactionNamingStrategy(TransactionNamingStrategy.valueOf(args[3]))
            .build();
        flink.fromSource(source, WatermarkStrategy.noWatermarks(), "numbers").uid("source")
            .map(number -> number + " 1", Types.STRING)
            .keyBy(counted -> Long.parseLong(counted.split(" ")[0]) % 10, Types.LONG)
            .reduce((last, next) -> next.split(" ")[0] + " " + (Long.parseLong(last.split(" ")[1]) + 1)).uid("count")
            .sinkTo(sink).uid("sink");
        flink.execute("counts");
    }
}
