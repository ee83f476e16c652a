// Arguments: BOOTSTRAP TOPIC. Prints the offset of each committed record, until the record with the key "last".
const { Kafka, logLevel } = require("../../../examples/node_kafkajs/node_modules/kafkajs");

async function main(bootstrap, topic) {
  const kafka = new Kafka({ brokers: [bootstrap], logLevel: logLevel.NOTHING });
  const consumer = kafka.consumer({ groupId: `kafkajs-${topic}`, readUncommitted: false });
  await consumer.subscribe({ topic, fromBeginning: true });
  await consumer.run({
    eachMessage: async ({ message }) => {
      process.stdout.write(`${message.offset}\n`, () => String(message.key) === "last" && process.exit(0));
    },
  });
}

main(...process.argv.slice(2));
