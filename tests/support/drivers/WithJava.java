// The driver of the Java client. `__init__.py` has the commands.
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.FutureTask;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class WithJava {
    static final Map<String, KafkaProducer<String, String>> producers = new HashMap<>();
    static final Map<String, Member> members = new HashMap<>();

    /** Only one thread may use a consumer, so this one also runs its commands. */
    static class Member extends Thread {
        final KafkaConsumer<String, String> consumer;
        final ConcurrentLinkedQueue<Runnable> commands = new ConcurrentLinkedQueue<>();
        boolean open = true;

        Member(Map<String, String> with, Map<String, Object> settings) {
            super(with.get("id"));
            settings.putAll(Map.of("group.id", with.get("group"), "isolation.level", with.get("isolation"), "auto.offset.reset", "earliest"));
            settings.putAll(Map.of("enable.auto.commit", false, "max.partition.fetch.bytes", with.get("bytes"), "fetch.max.wait.ms", 200));
            if (with.containsKey("protocol")) settings.put("group.protocol", with.get("protocol"));
            else settings.put("heartbeat.interval.ms", 300);
            if (with.containsKey("refresh")) settings.put("metadata.max.age.ms", with.get("refresh"));
            if (with.containsKey("instance")) settings.put("group.instance.id", with.get("instance"));
            consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
            if (with.containsKey("pattern")) consumer.subscribe(new SubscriptionPattern(with.get("pattern")));
            else consumer.subscribe(List.of(with.get("topic")));
            start();
        }

        public void run() {
            while (open) {
                try {
                    deliver(getName(), consumer.poll(Duration.ofMillis(100)));
                } catch (KafkaException error) {
                    say("problem", getName(), error);
                    LockSupport.parkNanos(100_000_000);
                }
                if (!commands.isEmpty()) commands.remove().run();
            }
        }

        void call(Runnable command) throws Exception {
            var task = new FutureTask<>(command, null);
            commands.add(task);
            task.get();
        }
    }

    static void share(Map<String, String> with, Map<String, Object> settings) {
        settings.putAll(Map.of("group.id", with.get("group"), "fetch.max.wait.ms", 200));
        settings.putAll(Map.of("max.poll.records", with.get("records"), "share.acquire.mode", "record_limit"));
        var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(with.get("topic")));
        new Thread(() -> { while (true) deliver(with.get("id"), consumer.poll(Duration.ofMillis(100))); }).start();
    }

    static void deliver(String id, ConsumerRecords<String, String> records) {
        for (var record : records) {
            say("record", id, record.partition(), record.offset(), HexFormat.of().formatHex(record.key().getBytes()));
        }
    }

    static void say(Object... words) {
        System.out.println(String.join(" ", List.of(words).stream().map(String::valueOf).toList()).replace('\n', ' '));
    }

    static void run(String bootstrap, String command, Map<String, String> with) throws Exception {
        var id = with.get("id");
        var settings = new HashMap<String, Object>(Map.of("bootstrap.servers", bootstrap, "client.id", id));
        var producer = producers.get(id);
        var member = members.get(id);
        switch (command) {
            case "producer" -> {
                settings.put("compression.type", with.getOrDefault("compression", "none"));
                if (with.containsKey("timeout")) settings.putAll(Map.of("transactional.id", id, "transaction.timeout.ms", with.get("timeout")));
                producers.put(id, new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer()));
                if (with.containsKey("timeout")) producers.get(id).initTransactions();
            }
            case "send" -> {
                var noise = new byte[Integer.parseInt(with.get("size")) / 2];
                new Random().nextBytes(noise);
                var partition = Integer.valueOf(with.get("partition"));
                producer.send(new ProducerRecord<>(with.get("topic"), partition, with.get("key"), HexFormat.of().formatHex(noise))).get();
            }
            case "begin" -> producer.beginTransaction();
            case "commit" -> producer.commitTransaction();
            case "abort" -> producer.abortTransaction();
            case "consumer" -> members.put(id, new Member(with, settings));
            case "share-consumer" -> share(with, settings);
            case "store" -> {
                var offsets = new HashMap<TopicPartition, OffsetAndMetadata>();
                for (var pair : with.get("offsets").split(",")) {
                    var numbers = pair.split(":");
                    offsets.put(new TopicPartition(with.get("topic"), Integer.parseInt(numbers[0])), new OffsetAndMetadata(Long.parseLong(numbers[1])));
                }
                member.call(() -> member.consumer.commitSync(offsets));
            }
            case "close" -> {
                if (producer != null) producer.close();
                else member.call(() -> { member.open = false; member.consumer.close(); });
            }
            default -> throw new IllegalArgumentException(command);
        }
    }

    public static void main(String[] arguments) throws Exception {
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            var words = List.of(line.split(" "));
            var with = new HashMap<String, String>();
            for (var word : words.subList(1, words.size())) with.put(word.split("=")[0], word.split("=")[1]);
            try {
                run(arguments[0], words.get(0), with);
                say("ok");
            } catch (Exception error) {
                say("error", error, error.getCause() == null ? "" : error.getCause());
            }
        }
        System.exit(0);
    }
}
