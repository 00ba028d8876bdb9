import java.io.FileInputStream;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import java.util.Properties;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.security.ssl.SslPrincipalMapper;
import org.apache.kafka.common.serialization.StringSerializer;

/** Usage: `names RULES CERTIFICATE...` or `write SERVERS CA TOKEN-URL SECRET RECORDS`. */
public class Logins {
    private static final String OAUTH = "org.apache.kafka.common.security.oauthbearer.OAuthBearer";

    public static void main(String[] args) throws Exception {
        if (args[0].equals("write")) {
            write(args[1], args[2], args[3], args[4], Integer.parseInt(args[5]));
            return;
        }
        for (int at = 2; at < args.length; at++) {
            try (var file = new FileInputStream(args[at])) {
                var certificate = (X509Certificate) CertificateFactory.getInstance("X.509").generateCertificate(file);
                System.out.println(SslPrincipalMapper.fromRules(args[1]).getName(certificate.getSubjectX500Principal().getName()));
            }
        }
    }

    /** Writes one slow transaction, and prints how often a connection has logged in again. */
    private static void write(String servers, String ca, String url, String secret, int records) throws Exception {
        System.setProperty("org.apache.kafka.sasl.oauthbearer.allowed.urls", url);
        var settings = new Properties();
        settings.put("bootstrap.servers", servers);
        settings.put("security.protocol", "SASL_SSL");
        settings.put("ssl.truststore.type", "PEM");
        settings.put("ssl.truststore.location", ca);
        settings.put("sasl.mechanism", "OAUTHBEARER");
        settings.put("sasl.jaas.config", OAUTH + "LoginModule required;");
        settings.put("sasl.login.callback.handler.class", OAUTH + "LoginCallbackHandler");
        settings.put("sasl.oauthbearer.token.endpoint.url", url);
        settings.put("sasl.oauthbearer.client.credentials.client.id", "app");
        settings.put("sasl.oauthbearer.client.credentials.client.secret", secret);
        settings.put("transactional.id", "java");
        // With more, the client can stall while it renews its login. It does so with Apache Kafka, too.
        settings.put("max.in.flight.requests.per.connection", "1");
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();
            producer.beginTransaction();
            for (int number = 0; number < records; number++) {
                producer.send(new ProducerRecord<>("java", "" + number));
                Thread.sleep(10);
            }
            producer.commitTransaction();
            producer.metrics().forEach((name, metric) -> {
                if (name.name().equals("successful-reauthentication-total")) {
                    System.out.println(metric.metricValue());
                }
            });
        }
    }
}
