// Five services with KafkaJS. The argument chooses the service, and BUG=1 switches its bug on.
const fs = require("node:fs");
const http = require("node:http");
const { setTimeout: sleep } = require("node:timers/promises");
const { Kafka, logLevel, Partitioners } = require("kafkajs");

const bug = process.env.BUG === "1";
const kafka = new Kafka({ brokers: process.env.KAFKA_BOOTSTRAP_SERVERS.split(","), logLevel: logLevel.ERROR });

async function newProducer() {
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner });
  await producer.connect();
  return producer;
}

async function newConsumer() {
  const consumer = kafka.consumer({ groupId: "shop", maxWaitTimeInMs: 500 });
  consumer.on(consumer.events.CRASH, () => process.exit(1));
  await consumer.connect();
  await consumer.subscribe({ topic: "orders", fromBeginning: true });
  return consumer;
}

const services = {
  // One record for each item of an order. The bug is forEach, which does not wait for an async function.
  async "fan-out"() {
    const [producer, consumer] = [await newProducer(), await newConsumer()];
    await consumer.run({
      async eachMessage({ message }) {
        const order = JSON.parse(message.value);
        const pick = (item) => producer.send({ topic: "picks", messages: [{ key: item, value: JSON.stringify({ order: order.id, item }) }] });
        if (bug) order.items.forEach(async (item) => await pick(item));
        else await Promise.all(order.items.map(pick));
      },
    });
  },

  // It logs each error to a file. The bug does not throw it again.
  async "logged-error"() {
    const [producer, consumer] = [await newProducer(), await newConsumer()];
    await consumer.run({
      async eachMessage({ message }) {
        try {
          await producer.send({ topic: "invoices", messages: [{ key: message.key, value: message.value }] });
        } catch (error) {
          fs.appendFileSync("service.log", `${new Date().toISOString()} cannot send an invoice: ${error.message}\n`);
          if (!bug) throw error;
        }
      },
    });
  },

  // It leaves its batch at SIGTERM. With the bug, KafkaJS then commits the whole batch.
  async shutdown() {
    const consumer = await newConsumer();
    process.once("SIGTERM", () => consumer.disconnect().then(() => process.exit(0)));
    await consumer.run({
      eachBatchAutoResolve: bug,
      async eachBatch({ batch, resolveOffset, isRunning }) {
        for (const message of batch.messages) {
          if (!isRunning()) break;
          await sleep(10);
          fs.appendFileSync("done.txt", `${JSON.parse(message.value).id}\n`);
          resolveOffset(message.offset);
        }
      },
    });
  },

  // It keeps counts together with their offsets. After a failed commit, the bug counts the batch again.
  async "commit-retry"() {
    const state = fs.existsSync("state.json") ? JSON.parse(fs.readFileSync("state.json")) : { next: {}, counts: {} };
    const consumer = await newConsumer();
    await consumer.run({
      autoCommit: false,
      async eachBatch({ batch: { topic, partition, messages } }) {
        let fresh = messages.filter((message) => Number(message.offset) >= (state.next[partition] ?? 0));
        for (let attempt = 1; ; attempt++) {
          try {
            for (const message of fresh) {
              state.counts[message.key] = (state.counts[message.key] ?? 0) + 1;
              state.next[partition] = Number(message.offset) + 1;
            }
            fs.writeFileSync("state.new", JSON.stringify(state) + "\n");
            fs.renameSync("state.new", "state.json");
            if (!bug) fresh = [];
            return await consumer.commitOffsets([{ topic, partition, offset: String(state.next[partition]) }]);
          } catch (error) {
            if (attempt === 3) throw error;
          }
        }
      },
    });
  },

  // A web service without a database. The bug responds before Kafka has the record.
  async accepted() {
    const producer = await newProducer();
    const server = http.createServer(async (request, response) => {
      const id = Number(new URL(request.url, "http://127.0.0.1").searchParams.get("id"));
      const sent = producer.send({ topic: "placed", messages: [{ value: JSON.stringify({ id }) }] });
      const status = sent.then(() => 202, (error) => (console.error(error.message), 503));
      response.writeHead(bug ? 202 : await status).end();
    });
    server.listen(process.env.HTTP_PORT, "127.0.0.1");
  },
};

services[process.argv[2]]();
