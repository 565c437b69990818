import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The Java client. load.rs describes its arguments and its output. */
public class Client {
    static final String PLAIN = "java-plain";
    static final String PAIRS = "java-pairs";

    static Properties settings(Map<String, String> more) {
        var settings = new Properties();
        settings.putAll(Map.of(
            "bootstrap.servers", System.getenv("SERVERS"),
            "security.protocol", "SASL_SSL",
            "ssl.truststore.type", "PEM",
            "ssl.truststore.certificates", System.getenv("CA"),
            "sasl.mechanism", "SCRAM-SHA-512",
            "sasl.jaas.config", "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"app\" "
                + "password=\"" + System.getenv("PASSWORD") + "\";"));
        settings.putAll(more);
        return settings;
    }

    static KafkaProducer<String, String> producer(Map<String, String> more) {
        return new KafkaProducer<>(settings(more), new StringSerializer(), new StringSerializer());
    }

    static void write(long number) throws InterruptedException {
        while (true) {
            var plain = producer(Map.of("acks", "all", "request.timeout.ms", "10000"));
            var pairs = producer(Map.of("transactional.id", "java", "request.timeout.ms", "10000"));
            try {
                pairs.initTransactions();
                while (true) {
                    var value = Long.toString(++number);
                    plain.send(new ProducerRecord<>(PLAIN, value, value + " " + "x".repeat(10000))).get();
                    System.out.println("acknowledged " + value);
                    pairs.beginTransaction();
                    pairs.send(new ProducerRecord<>(PAIRS, "a" + value, value));
                    pairs.send(new ProducerRecord<>(PAIRS, "b" + value, value));
                    if (number % 4 == 0) {
                        pairs.flush();
                        System.out.println("aborted " + value);
                        pairs.abortTransaction();
                    } else {
                        pairs.commitTransaction();
                        System.out.println("committed " + value);
                    }
                    Thread.sleep(200);
                }
            } catch (Exception error) {
                System.err.println("Java: " + error);
                plain.close(Duration.ZERO);
                pairs.close(Duration.ZERO);
                Thread.sleep(1000);
            }
        }
    }

    static void read(String group) {
        var settings = settings(Map.of("group.id", group, "group.protocol", "consumer", "auto.offset.reset", "earliest",
            "isolation.level", "read_committed", "enable.auto.commit", "false"));
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            var partitions = List.of(PLAIN, PAIRS).stream().flatMap(topic -> consumer.partitionsFor(topic).stream());
            var ends = consumer.endOffsets(partitions.map(one -> new TopicPartition(one.topic(), one.partition())).toList());
            consumer.subscribe(List.of(PLAIN, PAIRS));
            while (consumer.assignment().size() < ends.size()
                || ends.keySet().stream().anyMatch(partition -> consumer.position(partition) < ends.get(partition))) {
                for (var message : consumer.poll(Duration.ofMillis(200))) {
                    System.out.println((message.topic().equals(PLAIN) ? "plain " : "pair ") + message.value().split(" ")[0]);
                }
            }
            consumer.commitSync();
        }
    }

    public static void main(String[] arguments) throws InterruptedException {
        try {
            if (arguments[0].equals("write")) {
                write(Long.parseLong(arguments[1]));
            } else {
                read(arguments[1]);
            }
        } catch (RuntimeException error) {
            // Java's source launcher replaces an exception from another thread with an error of its own.
            throw new IllegalStateException(error);
        }
    }
}
