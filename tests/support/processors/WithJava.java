// A consume-process-produce loop with the Java client. `tests/interop/clients/test_exactly_once.py` describes and runs it.

import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class WithJava {
    public static void main(String[] arguments) throws IOException {
        String bootstrap = arguments[0], source = arguments[1], target = arguments[2];
        Map<String, Object> producing = Map.of("bootstrap.servers", bootstrap, "transactional.id", "processor");
        var producer = new KafkaProducer<>(producing, new StringSerializer(), new StringSerializer());
        producer.initTransactions();
        Map<String, Object> consuming = Map.of(
            "bootstrap.servers", bootstrap,
            "group.id", "processor",
            "group.instance.id", "processor",
            "auto.offset.reset", "earliest",
            "enable.auto.commit", false,
            "isolation.level", "read_committed",
            "max.poll.records", 10);
        var consumer = new KafkaConsumer<>(consuming, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(source));
        while (true) {
            var records = consumer.poll(Duration.ofMillis(200));
            if (records.isEmpty()) continue;
            producer.beginTransaction();
            for (var record : records) producer.send(new ProducerRecord<>(target, record.value(), record.value()));
            producer.flush();
            report("produced");
            producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
            report("offsets sent");
            producer.commitTransaction();
            report("committed");
        }
    }

    private static void report(String step) throws IOException {
        System.out.println(step);
        if (System.in.read() < 0) System.exit(1);
    }
}
