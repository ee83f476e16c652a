package kafkasuite;

import static org.junit.platform.engine.discovery.DiscoverySelectors.selectClass;

import java.lang.reflect.Method;
import java.util.Arrays;
import java.util.TreeSet;
import java.util.jar.JarFile;
import javassist.ClassPool;
import javassist.CtClass;
import javassist.Modifier;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.TestPlan;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;

/** Prints JUnit's id of each method in the given jars that has one of Kafka's three fixtures. */
public class Catalog {
  static final String ANNOTATIONS = "org.apache.kafka.common.test.api.ClusterTe";

  public static void main(String[] jars) throws Exception {
    var ids = new TreeSet<String>();
    var launcher = LauncherFactory.create();
    for (String path : jars) {
      try (JarFile jar = new JarFile(path)) {
        for (var entry :
            jar.stream().filter(file -> file.getName().endsWith("Test.class")).toList()) {
          CtClass type =
              ClassPool.getDefault().get(entry.getName().replace(".class", "").replace('/', '.'));
          if (Modifier.isAbstract(type.getModifiers())) continue;
          boolean isWhole =
              refersTo(type, "kafka.server.QuorumTestHarness")
                  || refersTo(type, Patch.KIT + "KafkaClusterTestKit");
          if (!isWhole && !refersTo(type, ANNOTATIONS)) continue;
          TestPlan plan =
              launcher.discover(
                  LauncherDiscoveryRequestBuilder.request()
                      .selectors(selectClass(type.getName()))
                      .build());
          for (var test : plan.getDescendants(plan.getRoots().iterator().next())) {
            if (test.getSource().orElse(null) instanceof MethodSource source
                && (isWhole || isClusterTest(source.getJavaMethod()))) {
              ids.add(test.getUniqueId());
            }
          }
        }
      }
    }
    ids.forEach(System.out::println);
  }

  /** Whether a class or one of its ancestors uses a class whose name begins with the prefix. */
  static boolean refersTo(CtClass type, String prefix) throws Exception {
    if (type.getRefClasses().stream().anyMatch(name -> name.startsWith(prefix))) return true;
    String parent = type.getClassFile2().getSuperclass();
    return parent.contains("kafka.") && refersTo(ClassPool.getDefault().get(parent), prefix);
  }

  static boolean isClusterTest(Method method) {
    return Arrays.stream(method.getAnnotations())
        .anyMatch(annotation -> annotation.annotationType().getName().startsWith(ANNOTATIONS));
  }
}
