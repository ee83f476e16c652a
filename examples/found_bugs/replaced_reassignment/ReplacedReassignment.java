import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewPartitionReassignment;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.TopicPartition;

/** Replaces two running reassignments, and prints how they end. README.md has the steps and the output. */
public class ReplacedReassignment {
    static final List<String> TOPICS = List.of("widened", "rolled-back", "control");

    public static void main(String[] arguments) throws Exception {
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", arguments[0]))) {
            for (String topic : TOPICS) {
                admin.createTopics(List.of(new NewTopic(topic, Map.of(0, List.of(1))))).all().get();
            }
            System.out.println("Stop broker 2."); // so the first moves cannot end before they are replaced
            awaitBroker2(admin, false);
            move(admin, "widened", List.of(2));
            move(admin, "widened", List.of(1, 2));
            move(admin, "rolled-back", List.of(2));
            move(admin, "rolled-back", List.of(1));
            move(admin, "control", List.of(1, 2));
            System.out.println("Start broker 2.");
            awaitBroker2(admin, true);
            Thread.sleep(30_000);

            var running = admin.listPartitionReassignments().reassignments().get();
            var described = admin.describeTopics(TOPICS).allTopicNames().get();
            for (String topic : TOPICS) {
                var replicas = described.get(topic).partitions().get(0).replicas().stream().map(Node::id).toList();
                var move = running.get(new TopicPartition(topic, 0));
                System.out.println(topic + ": replicas " + replicas + ", " + (move == null ? "finished" : move));
            }
            admin.deleteTopics(TOPICS).all().get();
        }
    }

    static void move(Admin admin, String topic, List<Integer> replicas) throws Exception {
        var target = Optional.of(new NewPartitionReassignment(replicas));
        admin.alterPartitionReassignments(Map.of(new TopicPartition(topic, 0), target)).all().get();
    }

    static void awaitBroker2(Admin admin, boolean listed) throws Exception {
        while (admin.describeCluster().nodes().get().stream().anyMatch(node -> node.id() == 2) != listed) {
            Thread.sleep(500);
        }
    }
}
