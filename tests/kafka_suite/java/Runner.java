package kafkasuite;

import static org.junit.platform.engine.discovery.DiscoverySelectors.selectUniqueId;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import org.apache.kafka.common.utils.Utils;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.launcher.Launcher;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;

/**
 * Runs the test of each JSON line on its input. It prints a JSON line for each invocation, and then
 * an empty line. It ends with its input, also in the middle of a test.
 */
public class Runner implements TestExecutionListener {
  static final ObjectMapper JSON = new ObjectMapper();
  static final PrintStream RESULTS = System.out;
  static volatile String currentTest = "";
  long startMs;

  public static void main(String[] arguments) throws Exception {
    BlockingQueue<String> jobs = new LinkedBlockingQueue<>();
    BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
    System.setIn(InputStream.nullInputStream());
    System.setOut(System.err);
    new Thread(
            () -> {
              input.lines().forEach(jobs::add);
              Runtime.getRuntime().halt(0);
            })
        .start();
    Launcher launcher = LauncherFactory.create();
    while (true) {
      JsonNode job = JSON.readTree(jobs.take());
      Hooks.isSoft = job.get("soft").asBoolean();
      Hooks.isLeftOut = job.get("left_out").asBoolean();
      launcher.execute(
          LauncherDiscoveryRequestBuilder.request()
              .selectors(selectUniqueId(job.get("id").asText()))
              .configurationParameter("junit.jupiter.extensions.autodetection.enabled", "true")
              .configurationParameter("junit.jupiter.execution.timeout.default", "5m")
              .build(),
          new Runner());
      RESULTS.println();
    }
  }

  @Override
  public void executionStarted(TestIdentifier test) {
    currentTest = test.getUniqueId();
    System.err.println("=== " + currentTest);
    startMs = System.currentTimeMillis();
    Hooks.FAULTS.clear();
    Hooks.ADAPTATIONS.clear();
    Hooks.hasStartedNode = false;
  }

  @Override
  public void executionSkipped(TestIdentifier test, String reason) {
    executionStarted(test);
    print(test, "skipped", List.of(reason), List.of());
  }

  @Override
  public void executionFinished(TestIdentifier test, TestExecutionResult result) {
    if (!test.isTest() && result.getThrowable().isEmpty()) return;
    Thread.interrupted(); // a test that has timed out leaves the flag set
    List<String> crashes = Node.endAll();
    List<String> faults = new ArrayList<>(Hooks.FAULTS);
    result.getThrowable().map(Utils::stackTrace).ifPresent(faults::add);
    String status =
        switch (result.getStatus()) {
          case SUCCESSFUL -> Hooks.hasStartedNode ? "finished" : "no node";
          case ABORTED -> "skipped";
          case FAILED -> "failed";
        };
    print(test, status, faults, crashes);
  }

  void print(TestIdentifier test, String status, List<String> faults, List<String> crashes) {
    double seconds = (System.currentTimeMillis() - startMs) / 1000.0;
    RESULTS.println(
        JSON.valueToTree(
                Map.of(
                    "id",
                    test.getUniqueId(),
                    "status",
                    status,
                    "faults",
                    faults,
                    "crashes",
                    crashes,
                    "seconds",
                    seconds,
                    "adaptations",
                    Hooks.ADAPTATIONS))
            .toString());
  }
}
