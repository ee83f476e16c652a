package kafkasuite;

import java.lang.reflect.Field;
import java.security.GeneralSecurityException;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.HashMap;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CopyOnWriteArraySet;
import java.util.stream.Stream;
import javassist.ClassPool;
import javassist.bytecode.ConstPool;
import org.apache.kafka.common.utils.Utils;
import org.junit.jupiter.api.extension.ConditionEvaluationResult;
import org.junit.jupiter.api.extension.ExecutionCondition;
import org.junit.jupiter.api.extension.ExtensionContext;

/** What the harness changes in the course of a test, with Tautolog and with the control. */
public class Hooks implements ExecutionCondition {
  /** The faults of the current test that need not have ended it. With any, it has not passed. */
  static final List<String> FAULTS = new CopyOnWriteArrayList<>();

  /** How the current test differs from Kafka's: "helper" or "level", as in {@code verdicts.py}. */
  public static final Set<String> ADAPTATIONS = new CopyOnWriteArraySet<>();

  static final int MAX_SOFT_ASSERTIONS = 20;
  static final int KEYS_OF_A_TEST = 4;
  static final Map<String, Deque<KeyPair>> KEYS = new HashMap<>();
  static volatile boolean isSoft;
  static volatile boolean isLeftOut;
  public static volatile boolean hasStartedNode;

  /**
   * Skips each invocation of a test that is left out, and not its method, so that all are counted.
   */
  @Override
  public ConditionEvaluationResult evaluateExecutionCondition(ExtensionContext context) {
    boolean isInvocation = context.getTestInstance().isPresent();
    return isLeftOut && isInvocation
        ? ConditionEvaluationResult.disabled("left out")
        : ConditionEvaluationResult.enabled("");
  }

  /** The error for a look into a server. It is also recorded, because the test might catch it. */
  public static Error internals(String name) {
    Error error = new Error("reads internals: " + name);
    String fault = Utils.stackTrace(error);
    if (!FAULTS.contains(fault)) FAULTS.add(fault);
    return error;
  }

  /** A soft assertion: the test goes on, so that a different text does not hide the rest of it. */
  public static boolean goesOn(Object expected, Object actual) {
    List<StackWalker.StackFrame> callers = StackWalker.getInstance().walk(Stream::toList);
    String catching = "(?i).*(retry|until|waitFor).*|assertThrows.*|assertAll";
    boolean isCaught =
        callers.stream().anyMatch(caller -> caller.getMethodName().matches(catching));
    boolean isOfTest = Thread.currentThread().getName().equals("main");
    if (!isSoft || !isOfTest || isCaught || FAULTS.size() >= MAX_SOFT_ASSERTIONS) return false;
    String comparison = "expected: <" + expected + "> but was: <" + actual + ">";
    FAULTS.add(Utils.stackTrace(new AssertionError(comparison)));
    return true;
  }

  /**
   * Of a config that is offered with combined and with separate roles, keeps the combined one. A
   * class that stops brokers always gets separate roles, because it expects a controller to outlive
   * the broker in its process.
   */
  public static Stream<?> oneOfEachConfig(ExtensionContext context, Stream<?> offered)
      throws Exception {
    boolean stopsBrokers =
        stopsBrokers(context.getRequiredTestMethod().getDeclaringClass().getName());
    Map<Object, Object> chosen = new IdentityHashMap<>();
    List<Object> configs = new ArrayList<>();
    for (Object invocation : offered.toList()) {
      Object config = field(invocation, "clusterConfig").get(invocation);
      Field isCombined = field(invocation, "isCombined");
      if (stopsBrokers) isCombined.set(invocation, false);
      if (chosen.putIfAbsent(config, invocation) == null) configs.add(config);
      if (isCombined.getBoolean(invocation)) chosen.put(config, invocation);
    }
    return configs.stream().map(chosen::get);
  }

  static boolean stopsBrokers(String className) throws Exception {
    ConstPool constants = ClassPool.getDefault().get(className).getClassFile().getConstPool();
    for (int index = 1; index < constants.getSize(); index++) {
      if (constants.getTag(index) != ConstPool.CONST_InterfaceMethodref) continue;
      String owner = constants.getInterfaceMethodrefClassName(index);
      String called = owner + "." + constants.getInterfaceMethodrefName(index);
      if (called.matches(".*(\\.(shutdown|restart)Broker.*|KafkaBroker.shutdown)")) return true;
    }
    for (String used : constants.getClassNames()) {
      String name = used.replace('/', '.');
      if (name.endsWith("TestHelper") && !name.equals(className) && stopsBrokers(name)) return true;
    }
    return false;
  }

  static Field field(Object owner, String name) throws ReflectiveOperationException {
    Field field = owner.getClass().getDeclaredField(name);
    field.setAccessible(true);
    return field;
  }

  /** Each cluster asks for a new key, which would cost more CPU time than most tests. */
  public static synchronized KeyPair keyPair(String algorithm) throws GeneralSecurityException {
    Deque<KeyPair> keys = KEYS.computeIfAbsent(algorithm, name -> new ArrayDeque<>());
    if (keys.size() < KEYS_OF_A_TEST) {
      KeyPairGenerator generator = KeyPairGenerator.getInstance(algorithm);
      generator.initialize(algorithm.equals("EC") ? 256 : 2048);
      keys.add(generator.generateKeyPair());
    } else {
      keys.add(keys.remove());
    }
    return keys.getLast();
  }
}
