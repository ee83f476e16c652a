"""The broker, group and client metrics configs of Apache Kafka 4.4.0, one per line. `tautolog.core.configs.definitions` parses them.

A line has the fields `name|effect|type|default|check`. The default `~` is null. More fields follow:

* for a broker config: `cluster` or `broker` if it can be changed while the broker runs, and `internal` if Kafka does not list it;
* for a group config: the broker configs from which its default comes, and `internal`.

Topic configs are declared in `tautolog.core.log.config` and `tautolog.core.configs.other_topic_configs`. A line with only a name is
the broker synonym of one: that declaration defines it, and the line gives it its place in the order.

The effect is `works`, `unused` or `refused` (`definitions.Effect`). A second word names the rule in `tautolog.core.configs.support` that
refuses values.

A check is a range `low..high` (either end may be open), `in a,b` (one of), `any-case a,b`, `each a,b` (a list of
these), `some` (a list that is not empty), or the name of a rule in `definitions`.

The names, types, defaults, ranges and update modes come from Kafka's broker (ConfigDef and DescribeConfigs), and so does the order.
"""

from __future__ import annotations

from typing import Final

BROKER: Final = """\
remote.log.storage.system.enable|works|boolean|false|
remote.log.storage.manager.impl.prefix|unused|string|rsm.config.|non-empty
remote.log.metadata.manager.impl.prefix|unused|string|rlmm.config.|non-empty
remote.log.storage.manager.class.name|unused|string|~|non-empty
remote.log.storage.manager.class.path|unused|string|~|
remote.log.metadata.manager.class.name|unused|string|\
org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager|non-empty
remote.log.metadata.manager.class.path|unused|string|~|
remote.log.metadata.manager.listener.name|unused|string|~|non-empty
remote.log.metadata.custom.metadata.max.bytes|unused|int|128|0..
remote.log.index.file.cache.total.size.bytes|unused|long|1073741824|1..|cluster
remote.log.index.file.cache.ttl.ms|unused|long|900000|-1..|static|internal
remote.log.manager.thread.pool.size|unused|int|2|1..
remote.log.manager.copier.thread.pool.size|unused|int|10|1..|cluster
remote.log.manager.expiration.thread.pool.size|unused|int|10|1..|cluster
remote.log.manager.follower.thread.pool.size|unused|int|2|1..|cluster
remote.log.manager.task.interval.ms|works|long|30000|1..
remote.log.manager.task.retry.backoff.ms|unused|long|500|1..|static|internal
remote.log.manager.task.retry.backoff.max.ms|unused|long|30000|1..|static|internal
remote.log.manager.task.retry.jitter|unused|double|0.2|0..0.5|static|internal
remote.log.reader.threads|works|int|10|1..|cluster
remote.log.reader.max.pending.tasks|unused|int|100|1..
log.local.retention.ms
log.local.retention.bytes
log.remote.copy.lag.ms
log.remote.copy.lag.bytes
remote.log.manager.copy.max.bytes.per.second|works|long|9223372036854775807|1..|cluster
remote.log.manager.copy.quota.window.num|works|int|11|1..
remote.log.manager.copy.quota.window.size.seconds|works|int|1|1..
remote.log.manager.fetch.max.bytes.per.second|works|long|9223372036854775807|1..|cluster
remote.log.manager.fetch.quota.window.num|works|int|11|1..
remote.log.manager.fetch.quota.window.size.seconds|works|int|1|1..
remote.fetch.max.wait.ms|works|int|500|1..|cluster
remote.list.offsets.request.timeout.ms|works|long|30000|1..|cluster
broker.id|works|int|-1|
message.max.bytes
max.decompressed.message.bytes
num.io.threads|unused|int|8|1..|cluster
num.replica.alter.log.dirs.threads|unused|int|~|
background.threads|unused|int|10|1..|cluster
request.timeout.ms|unused|int|30000|
socket.connection.setup.timeout.ms|unused|long|10000|
socket.connection.setup.timeout.max.ms|unused|long|30000|
config.providers|refused config-providers|list|||cluster
authorizer.class.name|works|string||authorizer
super.users|works|string||principals|static|internal
allow.everyone.if.no.acl.found|works|boolean|false||static|internal
early.start.listeners|unused|list|~|
broker.rack|works|string|~|
controlled.shutdown.enable|unused|boolean|true|
delete.topic.enable|works|boolean|true|
compression.type
compression.gzip.level
compression.lz4.level
compression.zstd.level
max.incremental.fetch.session.cache.slots|works|int|1000|0..
fetch.max.bytes|works|int|57671680|1024..
max.request.partition.size.limit|works|int|2000|1..
unstable.api.versions.enable|unused|boolean|false||static|internal
unstable.feature.versions.enable|unused|boolean|false||static|internal
process.roles|works|list|~|some broker,controller
node.id|works|int|~|0..
initial.broker.registration.timeout.ms|unused|int|60000|
broker.heartbeat.interval.ms|works|int|2000|
broker.session.timeout.ms|works|int|9000|
controller.listener.names|works|list|~|some
sasl.mechanism.controller.protocol|works|string|GSSAPI|
controller.performance.sample.period.ms|unused|long|60000|100..|static|internal
controller.performance.always.log.threshold.ms|unused|long|2000|0..|static|internal
server.max.startup.time.ms|unused|long|9223372036854775807|0..|static|internal
metadata.log.max.record.bytes.between.snapshots|works|long|20971520|1..
metadata.log.max.snapshot.interval.ms|unused|long|3600000|0..
metadata.log.dir|refused metadata-directory|string|~|
metadata.log.segment.bytes|unused|int|1073741824|8388608..
metadata.log.segment.ms|unused|long|604800000|
metadata.max.retention.bytes|unused|long|104857600|
metadata.max.retention.ms|unused|long|604800000|
metadata.max.idle.interval.ms|unused|int|500|0..
internal.metadata.log.segment.bytes|unused|int|~||static|internal
internal.metadata.max.batch.size.in.bytes|unused|int|8388608||static|internal
internal.metadata.delete.delay.millis|unused|long|60000||static|internal
listeners|works restart|list|PLAINTEXT://:9092|some|broker
advertised.listeners|works|list|~|some
listener.security.protocol.map|works restart|string|SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,\
SASL_PLAINTEXT:SASL_PLAINTEXT||broker
socket.send.buffer.bytes|unused|int|102400|
socket.receive.buffer.bytes|unused|int|102400|
socket.request.max.bytes|works|int|104857600|1..
socket.listen.backlog.size|unused|int|50|1..
max.connections.per.ip|works|int|2147483647|0..|cluster
max.connections.per.ip.overrides|works|string||counts-by-address|cluster
max.connections|works|int|2147483647|0..|cluster
max.connection.creation.rate|works|int|2147483647|0..|cluster
connections.max.idle.ms|works|long|600000|
connection.failed.authentication.delay.ms|works|int|100|0..
queued.max.requests|unused|int|500|1..
queued.max.request.bytes|unused|long|-1|
num.network.threads|unused|int|3|1..|cluster
controller.socket.timeout.ms|unused|int|30000|
default.replication.factor|works|int|1|
replica.lag.time.max.ms|works|long|30000|
replica.socket.timeout.ms|works|int|30000|
replica.socket.receive.buffer.bytes|unused|int|65536|
replica.fetch.max.bytes|works|int|1048576|0..
replica.fetch.wait.max.ms|works|int|500|
replica.fetch.backoff.ms|works|int|1000|0..
replica.fetch.min.bytes|unused|int|1|
replica.fetch.response.max.bytes|works|int|10485760|0..
num.replica.fetchers|unused|int|1|1..|cluster
replica.high.watermark.checkpoint.interval.ms|unused|long|5000|
fetch.purgatory.purge.interval.requests|unused|int|1000|
producer.purgatory.purge.interval.requests|unused|int|1000|
delete.records.purgatory.purge.interval.requests|unused|int|1|
auto.leader.rebalance.enable|works|boolean|true|
leader.imbalance.check.interval.seconds|works|long|300|1..
unclean.leader.election.interval.ms|unused|long|300000|1..|static|internal
unclean.leader.election.enable
security.inter.broker.protocol|refused replication-tls|string|PLAINTEXT|in PLAINTEXT,SSL,SASL_PLAINTEXT,SASL_SSL
inter.broker.listener.name|refused replication-tls|string|~|
replica.selector.class|works|string|~|in org.apache.kafka.common.replica.LeaderSelector,\
org.apache.kafka.common.replica.RackAwareReplicaSelector
follower.fetch.last.tiered.offset.enable|unused|boolean|false||cluster
group.coordinator.rebalance.protocols|refused rebalance-protocols|list|classic,consumer,streams|some consumer,classic,\
share,streams
group.coordinator.threads|unused|int|4|1..
group.coordinator.background.threads|unused|int|2|1..
group.coordinator.append.linger.ms|unused|int|-1|-1..
offsets.commit.timeout.ms|works|int|5000|1..
offsets.load.buffer.size|unused|int|5242880|1..
offsets.topic.replication.factor|works|short|3|1..
offsets.topic.num.partitions|works|int|50|1..
offsets.topic.segment.bytes|works|int|104857600|1..
offsets.topic.compression.codec|unused|int|0|
group.coordinator.cached.buffer.max.bytes|unused|int|1048588|524288..|cluster
offset.metadata.max.bytes|works|int|4096|
offsets.retention.minutes|works|int|10080|1..
offsets.retention.check.interval.ms|works|long|600000|1..
group.min.session.timeout.ms|works|int|6000|
group.max.session.timeout.ms|works|int|1800000|
group.initial.rebalance.delay.ms|works|int|3000|
group.max.size|works|int|2147483647|1..
group.consumer.session.timeout.ms|works|int|45000|1..
group.consumer.min.session.timeout.ms|works|int|45000|1..
group.consumer.max.session.timeout.ms|works|int|60000|1..
group.consumer.heartbeat.interval.ms|works|int|5000|1..
group.consumer.min.heartbeat.interval.ms|works|int|5000|1..
group.consumer.max.heartbeat.interval.ms|works|int|15000|1..
group.consumer.max.size|works|int|2147483647|1..
group.consumer.assignors|works assignors|list|uniform,range|some
group.consumer.migration.policy|works|string|bidirectional|any-case DISABLED,DOWNGRADE,UPGRADE,BIDIRECTIONAL
group.consumer.assignment.interval.ms|works|int|1000|0..|cluster
group.consumer.min.assignment.interval.ms|works|int|0|0..
group.consumer.max.assignment.interval.ms|works|int|15000|0..
group.consumer.assignor.offload.enable|unused|boolean|true||cluster|internal
group.consumer.regex.refresh.interval.ms|unused|int|600000|10000..|static|internal
group.share.session.timeout.ms|works|int|45000|1..
group.share.min.session.timeout.ms|works|int|45000|1..
group.share.max.session.timeout.ms|works|int|60000|1..
group.share.heartbeat.interval.ms|works|int|5000|1..
group.share.min.heartbeat.interval.ms|works|int|5000|1..
group.share.max.heartbeat.interval.ms|works|int|15000|1..
group.share.max.size|works|int|200|1..1000
group.share.assignors|refused share-assignors|list|simple|some
group.share.assignment.interval.ms|works|int|1000|0..|cluster
group.share.min.assignment.interval.ms|works|int|0|0..
group.share.max.assignment.interval.ms|works|int|15000|0..
group.share.assignor.offload.enable|unused|boolean|true||cluster|internal
group.share.initialize.retry.interval.ms|unused|int|30000|1..|static|internal
errors.deadletterqueue.auto.create.topics.enable|works|boolean|false||cluster
errors.deadletterqueue.topic.name.prefix|works|string|dlq.||cluster
group.streams.session.timeout.ms|works|int|45000|1..
group.streams.min.session.timeout.ms|works|int|45000|1..
group.streams.max.session.timeout.ms|works|int|60000|1..
group.streams.heartbeat.interval.ms|works|int|5000|1..
group.streams.min.heartbeat.interval.ms|works|int|5000|1..
group.streams.max.heartbeat.interval.ms|works|int|15000|1..
group.streams.max.size|works|int|2147483647|1..
group.streams.num.standby.replicas|works|int|0|0..
group.streams.max.standby.replicas|works|int|2|0..
group.streams.initial.rebalance.delay.ms|works|int|3000|0..
group.streams.assignment.interval.ms|works|int|1000|0..|cluster
group.streams.min.assignment.interval.ms|works|int|0|0..
group.streams.max.assignment.interval.ms|works|int|15000|0..
group.streams.assignors|unused|list|sticky|some sticky
group.streams.assignor.offload.enable|unused|boolean|true||cluster|internal
group.streams.task.offset.interval.ms|works|int|60000|1..|static|internal
group.streams.min.task.offset.interval.ms|works|int|15000|1..|static|internal
group.streams.num.warmup.replicas|unused|int|2|0..|static|internal
group.streams.max.warmup.replicas|unused|int|20|0..|static|internal
group.streams.rack.aware.assignment.tags|works|list||
group.streams.topology.description.plugin.class|works|class|~|\
in org.apache.kafka.server.streams.InMemoryTopologyDescriptionPlugin
group.streams.acceptable.recovery.lag|works|long|10000|0..|static|internal
log.cleaner.threads|unused|int|1|0..|cluster
log.cleaner.io.max.bytes.per.second|unused|double|1.7976931348623157E308||cluster
log.cleaner.dedupe.buffer.size|unused|long|134217728||cluster
log.cleaner.io.buffer.size|unused|int|524288|0..|cluster
log.cleaner.io.buffer.load.factor|unused|double|0.9||cluster
log.cleaner.backoff.ms|works|long|15000|0..|cluster
log.cleaner.min.cleanable.ratio
log.cleaner.enable|works|boolean|true|
log.cleaner.delete.retention.ms
log.cleaner.min.compaction.lag.ms
log.cleaner.max.compaction.lag.ms
num.partitions|works|int|1|1..
log.dir|works|list|/tmp/kafka-logs|some
log.dirs|works|list|~|some
cordoned.log.dirs|works|list|||broker
log.segment.bytes
log.roll.ms|works|long|~||cluster
log.roll.hours|works|int|168|1..
log.roll.jitter.ms|works|long|~||cluster
log.roll.jitter.hours|works|int|0|0..
log.retention.ms|works|long|~||cluster
log.retention.minutes|works|int|~|
log.retention.hours|works|int|168|
log.retention.bytes
log.retention.check.interval.ms|works|long|300000|1..
log.cleanup.policy
log.index.size.max.bytes
log.index.interval.bytes
log.flush.interval.messages
log.segment.delete.delay.ms
log.flush.scheduler.interval.ms|works|long|9223372036854775807|
log.flush.interval.ms|works|long|~||cluster
log.flush.offset.checkpoint.interval.ms|works|int|60000|0..
log.flush.start.offset.checkpoint.interval.ms|unused|int|60000|0..
log.preallocate
num.recovery.threads.per.data.dir|unused|int|2|1..|cluster
auto.create.topics.enable|works|boolean|true|
min.insync.replicas
log.message.timestamp.type
log.message.timestamp.before.max.ms
log.message.timestamp.after.max.ms
create.topic.policy.class.name|refused java|class|~|
alter.config.policy.class.name|refused java|class|~|
log.dir.failure.timeout.ms|unused|long|30000|1..
max.replication.factor|works|int|0|0..|static|internal
disk.reserve.bytes|works|long|16777216|0..|static|internal
queued.max.bytes|works|long|1207959552|16777216..|static|internal
disk.stall.timeout.ms|works|int|5000|50..|static|internal
log.initial.task.delay.ms|works|long|30000|0..|static|internal
group.share.delivery.count.limit|works|int|5|2..10
group.share.max.delivery.count.limit|works|int|10|5..25
group.share.min.delivery.count.limit|works|int|2|2..5
group.share.record.lock.duration.ms|works|int|30000|1000..3600000
group.share.min.record.lock.duration.ms|works|int|15000|1000..30000
group.share.max.record.lock.duration.ms|works|int|60000|30000..3600000
group.share.partition.max.record.locks|works|int|2000|100..10000
group.share.max.partition.max.record.locks|works|int|4000|2000..10000
group.share.min.partition.max.record.locks|works|int|100|100..2000
share.fetch.purgatory.purge.interval.requests|unused|int|1000|
group.share.max.share.sessions|works|int|2000|1..
group.share.persister.class.name|refused java|string|org.apache.kafka.server.share.persister.DefaultStatePersister||\
static|internal
group.share.dlq.manager.class.name|refused java|string|org.apache.kafka.server.share.dlq.DefaultShareGroupDLQManager||\
static|internal
share.coordinator.state.topic.num.partitions|works|int|50|1..
share.coordinator.state.topic.replication.factor|works|short|3|1..
share.coordinator.state.topic.min.isr|works|short|2|1..
share.coordinator.state.topic.segment.bytes|works|int|104857600|1..
share.coordinator.threads|unused|int|1|1..
share.coordinator.snapshot.update.records.per.snapshot|unused|int|500|0..500
share.coordinator.load.buffer.size|unused|int|5242880|1..
share.coordinator.state.topic.compression.codec|unused|int|0|
share.coordinator.append.linger.ms|unused|int|-1|-1..
share.coordinator.write.timeout.ms|works|int|5000|1..
share.coordinator.state.topic.prune.interval.ms|unused|int|300000|1..|static|internal
share.coordinator.cold.partition.snapshot.interval.ms|unused|int|300000|1..|static|internal
share.coordinator.cached.buffer.max.bytes|unused|int|1048588|524288..|cluster
transaction.state.log.min.isr|works|int|2|1..
transaction.state.log.load.buffer.size|unused|int|5242880|1..
transaction.state.log.replication.factor|works|short|3|1..
transaction.state.log.num.partitions|works|int|50|1..
transaction.state.log.segment.bytes|works|int|104857600|1..
transaction.partition.verification.enable|unused|boolean|true||cluster
producer.id.expiration.ms|works|int|86400000|1..|cluster
producer.id.expiration.check.interval.ms|unused|int|600000|1..|static|internal
transactional.id.expiration.ms|works|int|604800000|1..
transaction.max.timeout.ms|works|int|900000|1..
transaction.abort.timed.out.transaction.cleanup.interval.ms|unused|int|10000|1..
transaction.remove.expired.transaction.cleanup.interval.ms|works|int|3600000|1..
transaction.two.phase.commit.enable|refused two-phase-commit|boolean|false|
controller.quorum.voters|works|list||
controller.quorum.bootstrap.servers|works|list||
controller.quorum.election.timeout.ms|works|int|1000|0..
controller.quorum.fetch.timeout.ms|works|int|2000|0..
controller.quorum.election.backoff.max.ms|works|int|1000|0..
controller.quorum.append.linger.ms|unused|int|25|0..
controller.quorum.request.timeout.ms|works|int|2000|0..
controller.quorum.retry.backoff.ms|works|int|20|0..
controller.quorum.auto.join.enable|works|boolean|false|
controller.quorum.fetch.snapshot.max.bytes|unused|int|1048576|1..
controller.quorum.fetch.max.bytes|works|int|1048576|1..
metrics.num.samples|unused|int|2|1..
metrics.sample.window.ms|unused|long|30000|1..
metric.reporters|unused|list|org.apache.kafka.common.metrics.JmxReporter||cluster
metrics.recording.level|unused|string|INFO|
kafka.metrics.reporters|unused|list||
kafka.metrics.polling.interval.secs|unused|int|10|1..
telemetry.max.bytes|unused|int|1048576|1..
quota.window.num|works|int|11|1..
replication.quota.window.num|works|int|11|1..
alter.log.dirs.replication.quota.window.num|unused|int|11|1..
controller.quota.window.num|works|int|11|1..
quota.window.size.seconds|works|int|1|1..
replication.quota.window.size.seconds|works|int|1|1..
alter.log.dirs.replication.quota.window.size.seconds|unused|int|1|1..
controller.quota.window.size.seconds|works|int|1|1..
client.quota.callback.class|refused java|class|~|
connections.max.reauth.ms|works|long|0|
sasl.server.max.receive.size|works|int|524288|
security.providers|refused java|string|~|
principal.builder.class|refused java|class|\
org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder||broker
ssl.client.auth|works|string|none|in required,requested,none|broker
ssl.principal.mapping.rules|works|string|DEFAULT|
ssl.allow.dn.changes|unused|boolean|false|
ssl.allow.san.changes|unused|boolean|false|
ssl.protocol|unused|string|TLSv1.3||broker
ssl.provider|refused java|string|~||broker
ssl.enabled.protocols|works|list|TLSv1.2,TLSv1.3||broker
ssl.keystore.type|unused|string|JKS||broker
ssl.keystore.location|works|string|~||broker
ssl.keystore.password|unused|password|~||broker
ssl.key.password|works|password|~||broker
ssl.keystore.key|works|password|~||broker
ssl.keystore.certificate.chain|works|password|~||broker
ssl.truststore.type|unused|string|JKS||broker
ssl.truststore.location|works|string|~||broker
ssl.truststore.password|unused|password|~||broker
ssl.truststore.certificates|works|password|~||broker
ssl.keymanager.algorithm|unused|string|SunX509||broker
ssl.trustmanager.algorithm|unused|string|PKIX||broker
ssl.endpoint.identification.algorithm|works|string|https||broker
ssl.secure.random.implementation|unused|string|~||broker
ssl.cipher.suites|refused cipher-suites|list|||broker
ssl.engine.factory.class|refused java|class|~||broker
sasl.mechanism.inter.broker.protocol|unused|string|GSSAPI||broker
sasl.enabled.mechanisms|works|list|GSSAPI||broker
sasl.server.callback.handler.class|refused java-logins|class|~|
sasl.kerberos.principal.to.local.rules|unused|list|DEFAULT||broker
sasl.jaas.config|works|password|~||broker
sasl.client.callback.handler.class|refused java|class|~|
sasl.login.class|refused java|class|~|
sasl.login.callback.handler.class|refused java|class|~|
sasl.kerberos.service.name|unused|string|~||broker
sasl.kerberos.kinit.cmd|unused|string|/usr/bin/kinit||broker
sasl.kerberos.ticket.renew.window.factor|unused|double|0.8||broker
sasl.kerberos.ticket.renew.jitter|unused|double|0.05||broker
sasl.kerberos.min.time.before.relogin|unused|long|60000||broker
sasl.login.refresh.window.factor|unused|double|0.8||broker
sasl.login.refresh.window.jitter|unused|double|0.05||broker
sasl.login.refresh.min.period.seconds|unused|short|60||broker
sasl.login.refresh.buffer.seconds|unused|short|300||broker
sasl.login.connect.timeout.ms|unused|int|~|
sasl.login.read.timeout.ms|unused|int|~|
sasl.login.retry.backoff.max.ms|unused|long|10000|
sasl.login.retry.backoff.ms|unused|long|100|
sasl.oauthbearer.jwt.retriever.class|refused java|class|\
org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever|
sasl.oauthbearer.jwt.validator.class|refused java-logins|class|\
org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator|
sasl.oauthbearer.scope|unused|string|~|
sasl.oauthbearer.client.credentials.client.id|unused|string|~|
sasl.oauthbearer.client.credentials.client.secret|unused|password|~|
sasl.oauthbearer.assertion.algorithm|unused|string|RS256|any-case ES256,RS256
sasl.oauthbearer.assertion.claim.aud|unused|string|~|
sasl.oauthbearer.assertion.claim.exp.seconds|unused|int|300|0..86400
sasl.oauthbearer.assertion.claim.iss|unused|string|~|
sasl.oauthbearer.assertion.claim.jti.include|unused|boolean|false|
sasl.oauthbearer.assertion.claim.nbf.seconds|unused|int|60|0..3600
sasl.oauthbearer.assertion.claim.sub|unused|string|~|
sasl.oauthbearer.assertion.file|unused|string|~|
sasl.oauthbearer.assertion.private.key.file|unused|string|~|
sasl.oauthbearer.assertion.private.key.passphrase|unused|password|~|
sasl.oauthbearer.assertion.template.file|unused|string|~|
sasl.oauthbearer.scope.claim.name|works|string|scope|
sasl.oauthbearer.sub.claim.name|works|string|sub|
sasl.oauthbearer.token.endpoint.url|unused|string|~|
sasl.oauthbearer.jwks.endpoint.url|works|string|~|
sasl.oauthbearer.jwks.endpoint.refresh.ms|works|long|3600000|
sasl.oauthbearer.jwks.endpoint.retry.backoff.ms|unused|long|100|
sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms|works|long|10000|
sasl.oauthbearer.clock.skew.seconds|works|int|30|
sasl.oauthbearer.allow.unverified.audience|works|boolean|false|
sasl.oauthbearer.expected.audience|works|list||
sasl.oauthbearer.allow.unverified.issuer|works|boolean|false|
sasl.oauthbearer.expected.issuer|works|string|~|
leader.replication.throttled.rate|works|long|9223372036854775807|0..|cluster|internal
follower.replication.throttled.rate|works|long|9223372036854775807|0..|cluster|internal
replica.alter.log.dirs.io.max.bytes.per.second|unused|long|9223372036854775807|0..|cluster|internal
offsets.leader.wait.ms|works|int|0|0..|static|internal
min.insync.replicas.auto|works|boolean|~||cluster|internal
old.single.replicas.confirmed|works|boolean|false||cluster|internal
unclean.recovery.timeout.ms|works|int|300000|0..|cluster|internal
auto.replica.rebalance.enable|works|boolean|true||cluster|internal
auto.replica.rebalance.rate|works|long|10485760|1..|cluster|internal
auto.replica.rebalance.max.moves|works|int|4|1..1000|cluster|internal
ssl.key.location|works|string|~||broker|internal
clock.max.difference.ms|works|long|30000|1000..|static|internal
clock.settle.ms|works|long|300000|0..|static|internal
clock.confirmed.ms|works|long|0|-1..|cluster|internal
controller.former.addresses|works|list|||static|internal
log.dirs.refuse.empty|works|boolean|false||static|internal
log.damage.discard|works|list|||cluster|internal
log.removals.paused|works|boolean|false||cluster|internal
log.scrub.bytes.per.second|works|long|2097152|0..|cluster|internal
log.scrub.interval.ms|works|long|21600000|1..|cluster|internal
config.file.overridden|works|string|||static|internal
audit.changes|works|boolean|false||static|internal
allow.anonymous.listeners|works|list|||static|internal
remote.read.cache.bytes|works|long|67108864|1..|cluster|internal
remote.upload.backlog.bytes|works|long|67108864|0..|cluster|internal
remote.storage.url|works|string|~||static|internal
first.user.name|works|string|~||static|internal
first.user.password|works|password|~||static|internal
delegation.token.secret.key|refused delegation-tokens|password|~|
delegation.token.max.lifetime.ms|unused|long|604800000|1..
delegation.token.expiry.time.ms|unused|long|86400000|1..
delegation.token.expiry.check.interval.ms|unused|long|3600000|1..
add.partitions.to.txn.retry.backoff.max.ms|unused|int|100|0..
add.partitions.to.txn.retry.backoff.ms|unused|int|20|1..
"""

GROUP: Final = """\
consumer.session.timeout.ms|works|int|45000|1..|group.consumer.session.timeout.ms
consumer.heartbeat.interval.ms|works|int|5000|1..|group.consumer.heartbeat.interval.ms
consumer.assignment.interval.ms|works|int|1000|0..|group.consumer.assignment.interval.ms
consumer.assignor.offload.enable|unused|boolean|true||group.consumer.assignor.offload.enable|internal
share.session.timeout.ms|works|int|45000|1..|group.share.session.timeout.ms
share.heartbeat.interval.ms|works|int|5000|1..|group.share.heartbeat.interval.ms
share.record.lock.duration.ms|works|int|30000|1000..|group.share.record.lock.duration.ms
share.delivery.count.limit|works|int|5|2..|group.share.delivery.count.limit
share.partition.max.record.locks|works|int|2000|100..|group.share.partition.max.record.locks
share.auto.offset.reset|works|string|latest|offset-reset
share.isolation.level|works|string|read_uncommitted|in read_committed,read_uncommitted
share.renew.acknowledge.enable|works|boolean|true|
share.assignment.interval.ms|works|int|1000|0..|group.share.assignment.interval.ms
share.assignor.offload.enable|unused|boolean|true||group.share.assignor.offload.enable|internal
streams.session.timeout.ms|works|int|45000|1..|group.streams.session.timeout.ms
streams.heartbeat.interval.ms|works|int|5000|1..|group.streams.heartbeat.interval.ms
streams.num.standby.replicas|works|int|0|0..|group.streams.num.standby.replicas
streams.initial.rebalance.delay.ms|works|int|3000|0..|group.streams.initial.rebalance.delay.ms
streams.assignment.interval.ms|works|int|1000|0..|group.streams.assignment.interval.ms
streams.assignor.offload.enable|unused|boolean|true||group.streams.assignor.offload.enable|internal
streams.task.offset.interval.ms|works|int|60000|1..|group.streams.task.offset.interval.ms|internal
streams.num.warmup.replicas|unused|int|2|0..|group.streams.num.warmup.replicas|internal
streams.rack.aware.assignment.tags|works|list|||group.streams.rack.aware.assignment.tags
streams.acceptable.recovery.lag|works|long|10000|0..|group.streams.acceptable.recovery.lag|internal
streams.assignor.name|unused|string|~|in sticky|group.streams.assignors
errors.deadletterqueue.topic.name|works|string||
errors.deadletterqueue.copy.record.enable|works|boolean|false|
"""

CLIENT_METRICS: Final = """\
metrics|unused|list||
interval.ms|unused|int|300000|
match|unused|list||
"""
