import java.util.List;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;

/** Counts the words of the topic "lines" into the topic "counts", until standard input ends. The arguments are configs: NAME=VALUE. */
public class WordCount {
    public static void main(String[] arguments) throws Exception {
        var configs = new Properties();
        configs.put("default.key.serde", Serdes.StringSerde.class);
        configs.put("default.value.serde", Serdes.StringSerde.class);
        for (var argument : arguments) {
            var parts = argument.split("=", 2);
            configs.put(parts[0], parts[1]);
        }
        var builder = new StreamsBuilder();
        builder.<String, String>stream("lines")
                .flatMapValues(line -> List.of(line.split(" ")))
                .groupBy((key, word) -> word)
                .count()
                .toStream()
                .mapValues(count -> count.toString())
                .to("counts");
        try (var streams = new KafkaStreams(builder.build(), configs)) {
            streams.start();
            System.in.read();
        }
    }
}
