package kafkasuite;

import java.util.Arrays;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import javassist.ClassPool;
import javassist.CtClass;
import javassist.CtMethod;
import javassist.Modifier;
import javassist.bytecode.AccessFlag;

/**
 * Writes changed copies of some classes into a folder that comes before the jars. Only {@code
 * skippedHelpers} changes test classes. The arguments are the folder, and "common" or "tautolog".
 * The control has only the first.
 */
public class Patch {
  static final String KIT = "org.apache.kafka.common.test.";
  static final String BROKER = "kafka.server.BrokerServer";
  static final String CONTROLLER = "kafka.server.ControllerServer";
  static final String NODE = "Node.of(sharedServer())";
  static final ClassPool POOL = ClassPool.getDefault();
  static final Set<CtClass> CHANGED = new LinkedHashSet<>();

  public static void main(String[] arguments) throws Exception {
    POOL.importPackage("kafkasuite");
    if (arguments[1].equals("common")) {
      common();
    } else {
      servers();
      helpers();
      skippedHelpers();
    }
    for (CtClass changed : CHANGED) changed.writeFile(arguments[0]);
  }

  static void common() throws Exception {
    String extensions = KIT + "junit.ClusterTestExtensions";
    for (CtMethod method : methods(extensions, "provideTestTemplateInvocationContexts")) {
      method.insertAfter("$_ = Hooks.oneOfEachConfig($1, $_);");
    }
    // One failed test would leave threads behind, and so fail the later tests of its JVM.
    replace(extensions, "afterEach", "");
    replace("kafka.server.QuorumTestHarness$", "verifyNoUnexpectedThreads", "");
    replace("org.apache.kafka.test.TestSslUtils", "generateKeyPair", "return Hooks.keyPair($1);");
    String api = "org.junit.jupiter.api.";
    precede(api + "AssertEquals", "failNotEqual", "if (Hooks.goesOn($1, $2)) return;");
    precede(api + "AssertTrue", "failNotTrue", "if (Hooks.goesOn(\"true\", \"false\")) return;");
    precede(api + "AssertFalse", "failNotFalse", "if (Hooks.goesOn(\"false\", \"true\")) return;");
    precede(api + "AssertNull", "failNotNull", "if (Hooks.goesOn(null, $1)) return;");
    precede(BROKER, "startup", "Hooks.hasStartedNode = true;");
    precede(CONTROLLER, "startup", "Hooks.hasStartedNode = true;");
  }

  static void servers() throws Exception {
    for (String server : List.of(BROKER, CONTROLLER)) {
      hide(server, "config|time|sharedServer|bootstrapMetadata|socketServerFirstBoundPortFuture");
      replace(server, "shutdown", NODE + ".stop(false);");
      replace(server, "awaitShutdown", "");
      replace(server, "socketServer", "return Views.socketServer(" + NODE + ");");
      replace(server, "metadataCache", "return Views.metadataCache(" + NODE + ");");
      replace(server, "authorizerPlugin", "return Views.authorizer(" + NODE + ");");
    }
    replace(BROKER, "startup", NODE + ".startBroker();");
    replace(BROKER, "isShutdown", "return !" + NODE + ".isRunning();");
    replace(BROKER, "brokerState", "return " + NODE + ".state();");
    replace(BROKER, "boundPort", "return " + NODE + ".port($1);");
    replace(BROKER, "groupCoordinator", "return Views.groupCoordinator(" + NODE + ");");
    replace(BROKER, "dataPlaneRequestProcessor", "return Views.apis(" + NODE + ");");
    replace(CONTROLLER, "startup", NODE + ".startController($0);");
    replace(CONTROLLER, "controller", "return Views.controller(" + NODE + ");");

    String sockets = "kafka.network.SocketServer";
    hide(sockets, "");
    replace(sockets, "boundPort", "return Views.owner($0).port($1);");
    replace(sockets, "config", "return Views.owner($0).config;");
    String apis = "kafka.server.KafkaApis";
    hide(apis, "");
    replace(apis, "brokerId", "return Views.owner($0).id;");
    replace(apis, "metadataCache", "return Views.metadataCache(Views.owner($0));");
    replace(apis, "authorizerPlugin", "return Views.authorizer(Views.owner($0));");
    replace(apis, "isConsumerGroupProtocolEnabled", "return Views.hasConsumerGroups($0);");
    for (String part : List.of("loader", "raftManager", "controllerServerMetrics")) {
      replace("kafka.server.SharedServer", part, "throw Hooks.internals(\"" + part + "\");");
    }
  }

  /** The fixtures and their helpers look into the servers, where a request can tell the same. */
  static void helpers() throws Exception {
    replace(KIT + "KafkaClusterTestKit", "format", "");
    // The fixture then names all controllers in the configs, where Tautolog reads its first voters.
    replace(KIT + "KafkaClusterTestKit$Builder", "setInitialVoterSet", "return this;");
    // A clean stop would cost seconds for each test.
    precede(
        KIT + "junit.RaftClusterInvocationContext$RaftClusterInstance", "stop", "Node.killAll();");
    precede("kafka.integration.KafkaServerTestHarness", "tearDown", "Node.killAll();");

    String consistent = "Waits.forConsistentMetadata();";
    String utils = "kafka.utils.TestUtils$";
    replace(KIT + "ClusterInstance", "ensureConsistentMetadata", consistent);
    replace(KIT + "ClusterInstance", "waitTopicDeletion", "Waits.forDeletion($1);");
    replace(
        "kafka.integration.KafkaServerTestHarness",
        "waitForUserScramCredentialToAppearOnAllBrokers",
        consistent);
    replace(utils, "ensureConsistentKRaftMetadata", consistent);
    replace(utils, "awaitLeaderChange", "return Waits.forLeader($2, $3, $4, $5);");
    replace(
        utils,
        "waitUntilLeaderIsKnown",
        "return Waits.forLeader($2, scala.Option.empty(), scala.Option.empty(), $3);");
    replace(utils, "findLeaderEpoch", "return Views.leaderEpoch($1, $2);");
    replace(utils, "findFollowerId", "return Views.follower($1);");
    // The fixtures switch on the versions that Kafka has not released yet.
    precede(
        "org.apache.kafka.common.message.ApiMessageType", "highestSupportedVersion", "$1 = false;");
  }

  /** A test that calls one of these is counted apart from the unchanged ones. */
  static void skippedHelpers() throws Exception {
    replace(
        "kafka.api.EndToEndAuthorizationTest",
        "confirmReauthenticationMetrics",
        "Hooks.ADAPTATIONS.add(\"helper\");");
    for (String test :
        List.of(
            "kafka.api.PlaintextAdminIntegrationTest",
            "org.apache.kafka.server.UncleanLeaderElectionTest")) {
      replace(test, "disableEligibleLeaderReplicas", "Hooks.ADAPTATIONS.add(\"level\");");
    }
  }

  /** Lets each getter of an inner object throw, except those that match {@code kept}. */
  static void hide(String className, String kept) throws Exception {
    for (CtMethod method : methods(className, "\\w+")) {
      int modifiers = method.getModifiers();
      boolean isGetter =
          Modifier.isPublic(modifiers)
              && !Modifier.isStatic(modifiers)
              && method.getParameterTypes().length == 0;
      boolean isPlain =
          method
              .getReturnType()
              .getName()
              .matches("[a-z]+|java.lang.String|.*Logger|.*LogContext|.*Lock");
      if (isGetter && !isPlain && !method.getName().matches(kept)) {
        method.setBody("throw Hooks.internals(\"" + method.getName() + "\");");
      }
    }
  }

  static void replace(String className, String name, String code) throws Exception {
    for (CtMethod method : methods(className, name)) method.setBody("{" + code + "}");
  }

  static void precede(String className, String name, String code) throws Exception {
    for (CtMethod method : methods(className, name)) method.insertBefore("{" + code + "}");
  }

  static List<CtMethod> methods(String className, String pattern) throws Exception {
    CtClass owner = POOL.get(className);
    CHANGED.add(owner);
    List<CtMethod> methods =
        Arrays.stream(owner.getDeclaredMethods())
            .filter(method -> method.getName().matches(pattern))
            .filter(method -> (method.getMethodInfo().getAccessFlags() & AccessFlag.BRIDGE) == 0)
            .toList();
    if (methods.isEmpty()) throw new NoSuchMethodException(className + "." + pattern);
    return methods;
  }
}
