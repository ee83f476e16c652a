package kafkasuite;

import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.kafka.clients.admin.FeatureUpdate;
import org.apache.kafka.clients.admin.ScramMechanism;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.message.*;
import org.apache.kafka.common.metadata.*;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.requests.*;
import org.apache.kafka.common.security.scram.internals.ScramFormatter;
import org.apache.kafka.metadata.authorizer.StandardAcl;
import org.apache.kafka.server.common.ApiMessageAndVersion;

/**
 * Kafka formats a cluster with feature levels, ACLs and users. Tautolog gets them in requests. In
 * the place of a level that is too low for Tautolog, it gets its lowest one.
 */
class Bootstrap {
  /** For each cluster id, the records that wait for its first broker. */
  static final Map<String, List<ApiMessageAndVersion>> PENDING = new ConcurrentHashMap<>();

  static synchronized void apply(Node broker) throws Exception {
    List<ApiMessageAndVersion> records = PENDING.put(broker.shared.clusterId(), List.of());
    if (records == null || records.isEmpty()) return;
    Map<String, Short> levels = new ConcurrentHashMap<>();
    for (ApiMessageAndVersion record : records) {
      if (record.message() instanceof FeatureLevelRecord feature) {
        levels.put(feature.name(), feature.featureLevel());
      } else if (record.message() instanceof UserScramCredentialRecord user) {
        addUser(broker, user);
      } else if (record.message() instanceof AccessControlEntryRecord acl) {
        var creation = CreateAclsRequest.aclCreation(StandardAcl.fromRecord(acl).toBinding());
        change(
            broker,
            new CreateAclsRequest.Builder(
                new CreateAclsRequestData().setCreations(List.of(creation))));
      }
    }
    var features = broker.features();
    for (var feature : features.finalizedFeatures()) {
      if (feature.name().equals("kraft.version")) continue;
      short level = levels.getOrDefault(feature.name(), (short) 0);
      short minLevel =
          feature.name().equals("metadata.version") // it cannot be lowered
              ? feature.maxVersionLevel()
              : features.supportedFeatures().find(feature.name()).minVersion();
      if (level < minLevel) {
        Hooks.ADAPTATIONS.add("level");
        level = minLevel;
      }
      if (level >= feature.maxVersionLevel()) continue;
      var request = new UpdateFeaturesRequestData().setTimeoutMs(Waits.TIMEOUT_MS);
      request
          .featureUpdates()
          .add(
              new UpdateFeaturesRequestData.FeatureUpdateKey()
                  .setFeature(feature.name())
                  .setMaxVersionLevel(level)
                  .setUpgradeType(FeatureUpdate.UpgradeType.SAFE_DOWNGRADE.code()));
      change(broker, new UpdateFeaturesRequest.Builder(request));
    }
  }

  /** The record has no password, but all of Kafka's tests derive it from the name. */
  static void addUser(Node broker, UserScramCredentialRecord user) throws Exception {
    String mechanism = ScramMechanism.fromType(user.mechanism()).mechanismName();
    var formatter =
        new ScramFormatter(
            org.apache.kafka.common.security.scram.internals.ScramMechanism.forMechanismName(
                mechanism));
    var request = new AlterUserScramCredentialsRequestData();
    request
        .upsertions()
        .add(
            new AlterUserScramCredentialsRequestData.ScramCredentialUpsertion()
                .setName(user.name())
                .setMechanism(user.mechanism())
                .setIterations(user.iterations())
                .setSalt(user.salt())
                .setSaltedPassword(
                    formatter.saltedPassword(
                        user.name() + "-secret", user.salt(), user.iterations())));
    change(broker, new AlterUserScramCredentialsRequest.Builder(request));
  }

  static void change(Node broker, AbstractRequest.Builder<?> request) throws InterruptedException {
    AbstractResponse response = broker.send(request);
    if (response.errorCounts().keySet().stream().anyMatch(error -> error != Errors.NONE)) {
      throw new KafkaException(
          "Tautolog refuses the state with which the cluster begins: " + response);
    }
    Waits.forConsistentMetadata();
  }
}
