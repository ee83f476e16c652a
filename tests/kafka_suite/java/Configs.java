package kafkasuite;

import java.io.File;
import java.net.InetAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.util.Base64;
import java.util.Collection;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.stream.Collectors;
import javax.security.auth.login.Configuration;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.Endpoint;
import org.apache.kafka.common.config.types.Password;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.security.auth.*;
import org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder;
import scala.jdk.javaapi.CollectionConverters;

/** Turns into text what only Java can read: key stores, the JAAS file, and a principal builder. */
class Configs {
  static Map<String, String> of(KafkaConfig config) throws Exception {
    Map<String, String> configs = new TreeMap<>();
    config
        .originals()
        .forEach(
            (name, value) -> {
              if (value != null) configs.put(name, text(value));
            });
    for (String name : List.copyOf(configs.keySet())) {
      if (name.matches(".*ssl.(key|trust)store.location"))
        convertStore(configs, name.replace(".location", ""));
    }
    for (Endpoint endpoint : CollectionConverters.asJava(config.listeners())) {
      if (endpoint.securityProtocol().name.startsWith("SASL"))
        addPlainUsers(configs, endpoint.listener().toLowerCase());
    }
    return configs;
  }

  static String text(Object value) {
    if (value instanceof Class<?> type) return type.getName();
    if (value instanceof Password password) return password.value();
    if (value instanceof Collection<?> items)
      return items.stream().map(Configs::text).collect(Collectors.joining(","));
    return value.toString();
  }

  static void convertStore(Map<String, String> configs, String store) throws Exception {
    if ("PEM".equals(configs.put(store + ".type", "PEM"))) return;
    String password = configs.getOrDefault(store + ".password", "");
    configs.remove(store + ".password");
    File original = new File(configs.get(store + ".location"));
    if (!original.exists()) return; // a test may name an invalid store that no listener uses
    KeyStore keys = KeyStore.getInstance(original, password.toCharArray());
    StringBuilder pem = new StringBuilder();
    for (String alias : Collections.list(keys.aliases())) {
      if (store.endsWith("keystore") && keys.isKeyEntry(alias)) {
        String keyPassword = configs.remove(store.replace("keystore", "key.password"));
        var key = keys.getKey(alias, (keyPassword == null ? password : keyPassword).toCharArray());
        pem.append(block("PRIVATE KEY", key.getEncoded()));
        for (var certificate : keys.getCertificateChain(alias))
          pem.append(block("CERTIFICATE", certificate.getEncoded()));
      } else {
        pem.append(block("CERTIFICATE", keys.getCertificate(alias).getEncoded()));
      }
    }
    Path file = Files.writeString(Files.createTempFile("store", ".pem"), pem);
    configs.put(store + ".location", file.toString());
  }

  static String block(String kind, byte[] content) {
    String lines = Base64.getMimeEncoder(64, new byte[] {'\n'}).encodeToString(content);
    return "-----BEGIN %s-----\n%s\n-----END %s-----\n".formatted(kind, lines, kind);
  }

  static void addPlainUsers(Map<String, String> configs, String listener) {
    if (System.getProperty("java.security.auth.login.config") == null) return;
    for (String section : List.of(listener + ".KafkaServer", "KafkaServer")) {
      var modules = Configuration.getConfiguration().getAppConfigurationEntry(section);
      if (modules == null) continue;
      for (var module : modules) {
        if (!module.getLoginModuleName().endsWith("PlainLoginModule")) continue;
        StringBuilder line = new StringBuilder(module.getLoginModuleName() + " required");
        module
            .getOptions()
            .forEach((name, value) -> line.append(" %s=\"%s\"".formatted(name, value)));
        configs.putIfAbsent("listener.name." + listener + ".plain.sasl.jaas.config", line + ";");
      }
    }
  }

  /**
   * The user that a test's own principal builder makes of each client of a plain listener, or "".
   */
  static String fixedUser(KafkaConfig config, Endpoint endpoint) throws Exception {
    String prefix = ListenerName.normalised(endpoint.listener()).configPrefix();
    var type = (Class<?>) config.valuesWithPrefixOverride(prefix).get("principal.builder.class");
    if (type == DefaultKafkaPrincipalBuilder.class
        || endpoint.securityProtocol() != SecurityProtocol.PLAINTEXT) return "";
    var builder = (KafkaPrincipalBuilder) type.getConstructor().newInstance();
    KafkaPrincipal principal =
        builder.build(
            new PlaintextAuthenticationContext(
                InetAddress.getLoopbackAddress(), endpoint.listener()));
    return principal.getPrincipalType().equals(KafkaPrincipal.USER_TYPE) ? principal.getName() : "";
  }
}
