import java.util.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringSerializer;

/** A replaced producer aborts while its successor has a transaction. The argument is the bootstrap address. */
public class FencedProducer {
    static final String NAME = "fenced-producer-" + UUID.randomUUID();

    public static void main(String[] arguments) throws Exception {
        Map<String, Object> config = new HashMap<>(Map.of("bootstrap.servers", arguments[0]));
        try (var admin = Admin.create(config)) {
            admin.createTopics(List.of(new NewTopic(NAME, 1, (short) 1))).all().get();
        }
        config.put("transactional.id", NAME);
        try (var zombie = producer(config); var successor = producer(config)) {
            successor.beginTransaction();
            successor.send(new ProducerRecord<>(NAME, "value")).get();

            // The client itself refuses this record. So the abort sends no EndTxn, but asks for a new epoch.
            zombie.beginTransaction();
            zombie.send(new ProducerRecord<>(NAME, "x".repeat(2_000_000)));
            report("the zombie's abort", zombie::abortTransaction);
            report("the successor's commit", successor::commitTransaction);
        }
    }

    static Producer<String, String> producer(Map<String, Object> config) {
        var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
        producer.initTransactions();
        return producer;
    }

    static void report(String what, Runnable call) {
        try {
            call.run();
            System.out.println(what + " succeeds");
        } catch (KafkaException error) {
            System.out.println(what + " throws " + error.getClass().getSimpleName());
        }
    }
}
