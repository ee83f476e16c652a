package kafkasuite;

import static java.util.concurrent.CompletableFuture.completedFuture;

import java.lang.reflect.Proxy;
import java.util.Collection;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Function;
import kafka.network.SocketServer;
import kafka.server.KafkaApis;
import org.apache.kafka.common.DirectoryId;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.internals.Plugin;
import org.apache.kafka.common.message.*;
import org.apache.kafka.common.message.MetadataResponseData.MetadataResponsePartition;
import org.apache.kafka.common.metadata.*;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.requests.*;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.controller.Controller;
import org.apache.kafka.controller.ResultOrError;
import org.apache.kafka.coordinator.group.GroupCoordinator;
import org.apache.kafka.image.*;
import org.apache.kafka.metadata.KRaftMetadataCache;
import org.apache.kafka.server.authorizer.*;
import org.apache.kafka.server.common.KRaftVersion;
import org.objenesis.ObjenesisHelper;
import scala.Option;

/** The inner objects that the fixtures need. What they know of the cluster comes from responses. */
public class Views {
  /** The node of each object that was made without its constructor. */
  static final Map<Object, Node> OWNERS = new ConcurrentHashMap<>();

  public static Node owner(Object view) {
    return OWNERS.get(view);
  }

  public static SocketServer socketServer(Node node) {
    return blank(SocketServer.class, node);
  }

  public static KafkaApis apis(Node node) {
    return blank(KafkaApis.class, node);
  }

  static <T> T blank(Class<T> type, Node node) {
    T view = ObjenesisHelper.newInstance(type);
    OWNERS.put(view, node);
    return view;
  }

  /** An object with these methods. Each other method counts as a look at the internals. */
  static <T> T imitate(Class<T> type, Map<String, Function<Object[], Object>> methods) {
    Object view =
        Proxy.newProxyInstance(
            type.getClassLoader(),
            new Class<?>[] {type},
            (proxy, method, arguments) -> {
              if (method.getDeclaringClass() == Object.class)
                return method.invoke(methods, arguments);
              if (!methods.containsKey(method.getName()))
                throw Hooks.internals(type.getSimpleName() + "." + method.getName());
              return methods.get(method.getName()).apply(arguments);
            });
    return type.cast(view);
  }

  public static boolean hasConsumerGroups(KafkaApis apis) {
    var feature = owner(apis).broker().features().finalizedFeatures().find("group.version");
    return feature != null && feature.maxVersionLevel() > 0;
  }

  /**
   * A real cache with the broker's present metadata. A broker that has stopped keeps its last one.
   */
  public static KRaftMetadataCache metadataCache(Node node) {
    if (!node.isRunning() && node.lastCache != null) return node.lastCache;
    Node broker = node.broker();
    MetadataDelta delta = new MetadataDelta.Builder().setImage(MetadataImage.EMPTY).build();
    for (var feature : broker.features().finalizedFeatures()) {
      delta.replay(
          new FeatureLevelRecord()
              .setName(feature.name())
              .setFeatureLevel(feature.maxVersionLevel()));
    }
    DescribeClusterResponse cluster =
        broker.send(
            new DescribeClusterRequest.Builder(
                new DescribeClusterRequestData().setIncludeFencedBrokers(true)));
    for (var member : cluster.data().brokers()) {
      var record =
          new RegisterBrokerRecord()
              .setBrokerId(member.brokerId())
              .setFenced(member.isFenced())
              .setRack(member.rack());
      for (Node other : Node.runningBrokers()) {
        if (other.id != member.brokerId()) continue;
        other.ports.forEach(
            (name, port) ->
                record
                    .endPoints()
                    .add(
                        new RegisterBrokerRecord.BrokerEndpoint()
                            .setName(name)
                            .setHost("localhost")
                            .setPort(port)));
      }
      delta.replay(record);
    }
    for (var topic : broker.metadata().topics()) {
      delta.replay(new TopicRecord().setName(topic.name()).setTopicId(topic.topicId()));
      for (var partition : topic.partitions()) {
        delta.replay(
            new PartitionRecord()
                .setTopicId(topic.topicId())
                .setPartitionId(partition.partitionIndex())
                .setLeader(partition.leaderId())
                .setLeaderEpoch(partition.leaderEpoch())
                .setReplicas(partition.replicaNodes())
                .setIsr(partition.isrNodes())
                .setDirectories(
                    Collections.nCopies(partition.replicaNodes().size(), DirectoryId.MIGRATING)));
      }
    }
    var cache = new KRaftMetadataCache(node.id, () -> KRaftVersion.KRAFT_VERSION_0);
    cache.setImage(delta.apply(new MetadataProvenance(1, 1, 1, true)));
    node.lastCache = cache;
    return cache;
  }

  static Optional<MetadataResponsePartition> partition(Node broker, TopicPartition wanted) {
    return Optional.ofNullable(broker.metadata().topics().find(wanted.topic())).stream()
        .flatMap(topic -> topic.partitions().stream())
        .filter(partition -> partition.partitionIndex() == wanted.partition())
        .findFirst();
  }

  public static int leaderEpoch(int brokerId, TopicPartition partition) {
    Node broker =
        Node.runningBrokers().stream()
            .filter(node -> node.id == brokerId)
            .findFirst()
            .orElseThrow();
    return partition(broker, partition).orElseThrow().leaderEpoch();
  }

  public static int follower(TopicPartition partition) {
    for (Node broker : Node.runningBrokers()) {
      var state = partition(broker, partition).orElseThrow();
      if (state.leaderId() != broker.id && state.replicaNodes().contains(broker.id))
        return broker.id;
    }
    throw new AssertionError(partition + " has no follower");
  }

  public static GroupCoordinator groupCoordinator(Node node) {
    int partitions = node.config.getInt("offsets.topic.num.partitions");
    return imitate(
        GroupCoordinator.class,
        Map.of(
            "groupMetadataTopicConfigs",
                arguments -> new HashMap<>(Map.of("cleanup.policy", "compact")),
            "partitionFor", arguments -> Utils.abs(arguments[0].hashCode()) % partitions));
  }

  public static Controller controller(Node node) {
    return imitate(
        Controller.class,
        Map.of(
            "waitForReadyBrokers",
                arguments -> completedFuture(null), // a start has waited for that
            "isActive", arguments -> isActive(node),
            "findAllTopicIds", arguments -> completedFuture(topicIds(node)),
            "findTopicIds",
                arguments -> {
                  Map<Object, ResultOrError<Uuid>> results = new HashMap<>();
                  topicIds(node).forEach((name, id) -> results.put(name, new ResultOrError<>(id)));
                  results.keySet().retainAll((Collection<?>) arguments[1]);
                  return completedFuture(results);
                }));
  }

  static boolean isActive(Node controller) {
    return controller.isRunning() && controller.broker().quorum().leaderId() == controller.id;
  }

  static Map<String, Uuid> topicIds(Node node) {
    Map<String, Uuid> ids = new HashMap<>();
    node.broker().metadata().topics().forEach(topic -> ids.put(topic.name(), topic.topicId()));
    return ids;
  }

  public static Option<Plugin<Authorizer>> authorizer(Node node) {
    if (node.config.getString("authorizer.class.name").isEmpty()) return Option.empty();
    Authorizer authorizer =
        imitate(
            Authorizer.class,
            Map.of(
                "acls", arguments -> acls(node.broker(), (AclBindingFilter) arguments[0]),
                "createAcls",
                    arguments ->
                        ((List<?>) arguments[1])
                            .stream()
                                .map(
                                    acl -> completedFuture(create(node.broker(), (AclBinding) acl)))
                                .toList(),
                "deleteAcls",
                    arguments ->
                        ((List<?>) arguments[1])
                            .stream()
                                .map(
                                    filter ->
                                        completedFuture(
                                            delete(node.broker(), (AclBindingFilter) filter)))
                                .toList()));
    return Option.apply(Plugin.wrapInstance(authorizer, null, "authorizer.class.name"));
  }

  static List<AclBinding> acls(Node broker, AclBindingFilter filter) {
    DescribeAclsResponse response = broker.send(new DescribeAclsRequest.Builder(filter));
    return DescribeAclsResponse.aclBindings(response.acls());
  }

  static AclCreateResult create(Node broker, AclBinding acl) {
    var request =
        new CreateAclsRequestData().setCreations(List.of(CreateAclsRequest.aclCreation(acl)));
    CreateAclsResponse response = broker.send(new CreateAclsRequest.Builder(request));
    Errors error = Errors.forCode(response.results().get(0).errorCode());
    return error == Errors.NONE ? AclCreateResult.SUCCESS : new AclCreateResult(error.exception());
  }

  static AclDeleteResult delete(Node broker, AclBindingFilter filter) {
    var request =
        new DeleteAclsRequestData().setFilters(List.of(DeleteAclsRequest.deleteAclsFilter(filter)));
    DeleteAclsResponse response = broker.send(new DeleteAclsRequest.Builder(request));
    var result = response.filterResults().get(0);
    if (result.errorCode() != 0)
      return new AclDeleteResult(Errors.forCode(result.errorCode()).exception());
    return new AclDeleteResult(
        result.matchingAcls().stream()
            .map(
                acl ->
                    new AclDeleteResult.AclBindingDeleteResult(DeleteAclsResponse.aclBinding(acl)))
            .toList());
  }
}
