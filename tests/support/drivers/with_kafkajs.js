// The driver of KafkaJS. `__init__.py` has the commands.
const { randomBytes } = require("node:crypto");
const { createInterface } = require("node:readline");
const { CompressionTypes, Kafka, logLevel } = require("../../../examples/node_kafkajs/node_modules/kafkajs");

const say = (...words) => process.stdout.write(`${words.join(" ").replaceAll("\n", " ")}\n`);

// By default, it gives up after five attempts, and after one second for a connection. A busy machine can need more.
const retry = { retries: 200, initialRetryTime: 100, maxRetryTime: 500 };
const connect = (clientId) =>
  new Kafka({ brokers: process.argv[2].split(","), clientId, retry, connectionTimeout: 30000, logLevel: logLevel.NOTHING });

const kinds = {
  async producer({ id, compression, timeout }) {
    const transactional = timeout ? { transactionalId: id, transactionTimeout: Number(timeout) } : {};
    const producer = connect(id).producer({ idempotent: true, allowAutoTopicCreation: false, retry, ...transactional });
    await producer.connect();
    let sender = producer;
    return {
      send: ({ topic, partition, key, size }) =>
        sender.send({
          topic,
          compression: compression ? CompressionTypes.GZIP : CompressionTypes.None,
          messages: [{ partition: Number(partition), key, value: randomBytes(size / 2).toString("hex") }],
        }),
      begin: async () => (sender = await producer.transaction()),
      commit: () => sender.commit(),
      abort: () => sender.abort(),
      close: () => producer.disconnect(),
    };
  },

  async consumer({ id, group, topic, isolation, bytes }) {
    const consumer = connect(id).consumer({
      groupId: group,
      heartbeatInterval: 300,
      maxBytesPerPartition: Number(bytes),
      readUncommitted: isolation === "read_uncommitted",
      maxWaitTimeInMs: 200,
      retry: { ...retry, retries: 5 }, // it looks for a new coordinator only when it has given up and starts again
    });
    consumer.on(consumer.events.CRASH, ({ payload }) => say("problem", id, payload.error));
    await consumer.connect();
    await consumer.subscribe({ topic, fromBeginning: true });
    await consumer.run({
      autoCommit: false,
      eachMessage: async ({ partition, message }) => say("record", id, partition, message.offset, message.key.toString("hex")),
    });
    const parse = ([partition, offset]) => ({ topic, partition: Number(partition), offset });
    return {
      store: ({ offsets }) => consumer.commitOffsets(offsets.split(",").map((pair) => parse(pair.split(":")))),
      close: () => consumer.disconnect(),
    };
  },
};

async function main() {
  const clients = {};
  for await (const line of createInterface({ input: process.stdin })) {
    const [command, ...words] = line.split(" ");
    const given = Object.fromEntries(words.map((word) => word.split("=")));
    try {
      if (command in kinds) clients[given.id] = await kinds[command](given);
      else await clients[given.id][command](given);
      say("ok");
    } catch (error) {
      say("error", error.type ?? "", error);
    }
  }
  process.exit(0);
}

main();
