package kafkasuite;

import com.fasterxml.jackson.databind.JsonNode;
import java.io.BufferedReader;
import java.io.DataInputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import kafka.server.ControllerServer;
import kafka.server.KafkaConfig;
import kafka.server.SharedServer;
import org.apache.kafka.common.Endpoint;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.internals.Topic;
import org.apache.kafka.common.message.*;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.requests.*;
import org.apache.kafka.metadata.BrokerState;
import org.apache.kafka.metadata.KRaftMetadataCache;
import scala.jdk.javaapi.CollectionConverters;

/** A process of Tautolog in the place of Kafka's servers. {@code nodes.py} starts and stops it. */
public class Node {
  static final Map<SharedServer, Node> ALL = new ConcurrentHashMap<>();
  static final List<String> CRASHES = new CopyOnWriteArrayList<>();
  static final AtomicInteger PORTS = new AtomicInteger();
  public final KafkaConfig config;
  public final int id;
  final SharedServer shared;
  final boolean isBroker;
  final Map<String, Integer> ports = new ConcurrentHashMap<>();
  volatile KRaftMetadataCache lastCache;
  private volatile int harnessPort;
  private Socket control;
  private BufferedReader replies;

  private Node(SharedServer shared) {
    this.shared = shared;
    config = shared.brokerConfig();
    id = config.nodeId();
    isBroker = config.getList("process.roles").contains("broker");
  }

  public static Node of(SharedServer shared) {
    return ALL.computeIfAbsent(shared, Node::new);
  }

  static List<Node> runningBrokers() {
    return ALL.values().stream().filter(node -> node.isBroker && node.isRunning()).toList();
  }

  public static void killAll() {
    ALL.values().forEach(node -> node.stop(true));
  }

  /** Ends the nodes of a test, and returns the logs of those that have crashed. */
  static List<String> endAll() {
    killAll();
    ALL.clear();
    Views.OWNERS.clear();
    Bootstrap.PENDING.clear();
    List<String> crashes = List.copyOf(CRASHES);
    CRASHES.clear();
    return crashes;
  }

  public void startController(ControllerServer server) throws Exception {
    Bootstrap.PENDING.putIfAbsent(shared.clusterId(), server.bootstrapMetadata().records());
    start();
    server
        .socketServerFirstBoundPortFuture()
        .complete(ports.get(config.controllerListenerNames().get(0)));
  }

  public void startBroker() throws Exception {
    start();
    Bootstrap.apply(this);
  }

  private synchronized void start() throws Exception {
    if (isRunning()) return; // both servers of a node with combined roles start it
    Hooks.hasStartedNode = true;
    List<Object> listeners = new ArrayList<>();
    for (Endpoint endpoint : CollectionConverters.asJava(config.listeners())) {
      // The kernel could choose the same port twice, or give it to a client before the node starts.
      int port = endpoint.port() == 0 ? 10_000 + PORTS.getAndIncrement() % 10_000 : endpoint.port();
      // The fixture may have bound another port in advance, and told it to other nodes.
      var address = new InetSocketAddress("localhost", port);
      try (var bound =
          shared.socketFactory().openServerSocket(endpoint.listener(), address, -1, -1)) {
        ports.put(endpoint.listener(), bound.socket().getLocalPort());
      }
      listeners.add(
          Map.of(
              "name", endpoint.listener(),
              "protocol", endpoint.securityProtocol().name,
              "port", ports.get(endpoint.listener()),
              "user", Configs.fixedUser(config, endpoint)));
    }
    Map<Integer, Integer> voters = new HashMap<>();
    shared
        .controllerQuorumVotersFuture()
        .getNow(Map.of())
        .forEach((voter, where) -> voters.put(voter, where.getPort()));
    control = new Socket("localhost", Integer.getInteger("nodes.port"));
    replies =
        new BufferedReader(new InputStreamReader(control.getInputStream(), StandardCharsets.UTF_8));
    JsonNode reply =
        tell(
            Map.of(
                "test",
                Runner.currentTest,
                "cluster_id",
                shared.clusterId(),
                "configs",
                Configs.of(config),
                "listeners",
                listeners,
                "voters",
                voters));
    if (reply.has("error")) {
      stop(true);
      throw new KafkaException(reply.get("error").asText());
    }
    harnessPort = reply.get("port").asInt();
  }

  public synchronized void stop(boolean kill) {
    if (control == null) return;
    harnessPort = 0;
    try (Socket closing = control) {
      tell(Map.of("kill", kill)).get("crashes").forEach(log -> CRASHES.add(log.asText()));
    } catch (IOException error) {
      throw new UncheckedIOException(error);
    } finally {
      control = null;
    }
  }

  private JsonNode tell(Map<String, Object> message) throws IOException {
    control
        .getOutputStream()
        .write((Runner.JSON.writeValueAsString(message) + "\n").getBytes(StandardCharsets.UTF_8));
    return Runner.JSON.readTree(replies.readLine());
  }

  public boolean isRunning() {
    return harnessPort != 0;
  }

  public BrokerState state() {
    return isRunning() ? BrokerState.RUNNING : BrokerState.NOT_RUNNING;
  }

  public int port(ListenerName listener) {
    Integer port = ports.get(listener.value());
    if (port == null) throw new KafkaException("The node has no listener " + listener.value());
    return port;
  }

  /** This node if it is a running broker, or else another broker of its cluster. */
  Node broker() {
    if (isBroker && isRunning()) return this;
    return runningBrokers().stream()
        .filter(node -> node.shared.clusterId().equals(shared.clusterId()))
        .findFirst()
        .orElseThrow(() -> Hooks.internals("the state of a cluster without a broker"));
  }

  @SuppressWarnings("unchecked") // the request decides the type of its response
  <T extends AbstractResponse> T send(AbstractRequest.Builder<?> builder) {
    AbstractRequest request = builder.build(builder.apiKey().latestVersion(false));
    RequestHeader header = new RequestHeader(request.apiKey(), request.version(), "harness", 0);
    ByteBuffer body = request.serializeWithHeader(header);
    ByteBuffer frame = ByteBuffer.allocate(4 + body.remaining()).putInt(body.remaining()).put(body);
    try (Socket socket = new Socket("localhost", harnessPort)) {
      socket.setSoTimeout(Waits.TIMEOUT_MS);
      socket.getOutputStream().write(frame.array());
      DataInputStream input = new DataInputStream(socket.getInputStream());
      return (T)
          AbstractResponse.parseResponse(
              ByteBuffer.wrap(input.readNBytes(input.readInt())), header);
    } catch (IOException error) {
      throw new UncheckedIOException(error);
    }
  }

  MetadataResponseData metadata() {
    return this.<MetadataResponse>send(MetadataRequest.Builder.allTopics()).data();
  }

  DescribeQuorumResponseData.PartitionData quorum() {
    var request = DescribeQuorumRequest.singletonRequest(Topic.CLUSTER_METADATA_TOPIC_PARTITION);
    DescribeQuorumResponse response = send(new DescribeQuorumRequest.Builder(request));
    return response.data().topics().get(0).partitions().get(0);
  }

  ApiVersionsResponseData features() {
    return this.<ApiVersionsResponse>send(new ApiVersionsRequest.Builder()).data();
  }
}
