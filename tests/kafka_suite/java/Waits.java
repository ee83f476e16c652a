package kafkasuite;

import static org.apache.kafka.test.TestUtils.waitForCondition;

import java.io.File;
import java.io.FilenameFilter;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.regex.Pattern;
import org.apache.kafka.common.TopicPartition;
import scala.Option;

/** The waits of Kafka's helpers, with requests in the place of a look into the brokers. */
public class Waits {
  static final int TIMEOUT_MS = 60_000;

  public static void forConsistentMetadata() throws InterruptedException {
    for (Node broker : Node.runningBrokers()) {
      long committed = broker.quorum().highWatermark();
      // The epoch of the features is the last offset that the broker has applied.
      waitForCondition(
          () -> broker.features().finalizedFeaturesEpoch() >= committed - 1,
          TIMEOUT_MS,
          "A broker has old metadata");
    }
  }

  public static void forDeletion(String topic) throws InterruptedException {
    for (Node broker : Node.runningBrokers()) {
      File data = new File(broker.config.logDirs().get(0));
      FilenameFilter ofTopic = (parent, name) -> name.matches(Pattern.quote(topic) + "-\\d+@.*");
      waitForCondition(
          () -> broker.metadata().topics().find(topic) == null && data.list(ofTopic).length == 0,
          TIMEOUT_MS,
          "The topic is not deleted");
    }
    forConsistentMetadata();
  }

  /** Waits for a broker that names itself as the leader. */
  public static int forLeader(
      TopicPartition partition, Option<?> old, Option<?> expected, long timeoutMs)
      throws InterruptedException {
    AtomicInteger leader = new AtomicInteger();
    waitForCondition(
        () -> {
          Optional<Integer> id =
              Node.runningBrokers().stream()
                  .filter(
                      broker ->
                          Views.partition(broker, partition)
                              .filter(state -> state.leaderId() == broker.id)
                              .isPresent())
                  .map(broker -> broker.id)
                  .filter(
                      candidate ->
                          expected.isEmpty()
                              ? !old.contains(candidate)
                              : expected.contains(candidate))
                  .findFirst();
          id.ifPresent(leader::set);
          return id.isPresent();
        },
        timeoutMs,
        "The partition lacks the expected leader");
    return leader.get();
  }
}
