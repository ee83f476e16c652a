// Books a parcel for each order, and announces it in the topic `shipments`. The environment variable BUG turns on a bug:
//
//   no-await    The handler does not wait for the announcement, so the order is committed before Kafka has it.
//   mark-first  An order is marked as shipped before it is announced, so the next run skips it after a crash.
const fs = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { Kafka, Partitioners, logLevel } = require("kafkajs");

const { BUG, KAFKA_BOOTSTRAP_SERVERS } = process.env;
if (![undefined, "", "no-await", "mark-first"].includes(BUG)) throw new Error(`there is no bug ${BUG}`);

const kafka = new Kafka({ brokers: KAFKA_BOOTSTRAP_SERVERS.split(","), logLevel: logLevel.ERROR });
const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner });
const consumer = kafka.consumer({ groupId: "shipping", maxWaitTimeInMs: 100 });

async function bookParcel(order) {
  await sleep(5); // the carrier needs this time, and gives the same parcel for the same order
  return `parcel-${order.id}`;
}

async function ship({ message }) {
  const order = JSON.parse(message.value);
  const mark = `shipped/${order.id}`;
  if (fs.existsSync(mark)) return;
  if (BUG === "mark-first") fs.writeFileSync(mark, "");
  const value = JSON.stringify({ id: order.id, parcel: await bookParcel(order) });
  const announced = producer
    .send({ topic: "shipments", messages: [{ key: message.key, value }] })
    .then(() => fs.writeFileSync(mark, ""));
  if (BUG !== "no-await") await announced;
}

async function main() {
  fs.mkdirSync("shipped", { recursive: true });
  process.once("SIGTERM", async () => {
    await consumer.disconnect();
    await producer.disconnect();
    process.exit(0);
  });
  // After an error that it does not retry, KafkaJS stops the consumer, and the producer would keep the process alive.
  consumer.on(consumer.events.CRASH, () => process.exit(1));
  await producer.connect();
  await consumer.connect();
  await consumer.subscribe({ topics: ["orders"], fromBeginning: true });
  await consumer.run({ eachMessage: ship });
}

main();
