// The registry client of KafkaJS. Arguments: URL FOLDER, with the schemas of `tests/fixtures/serializers`.
// It reads a line `WRITER FORMAT HEX` for each value from its input. It prints each value as JSON, and then its own values in that form.
const { rejects } = require("node:assert");
const { readFileSync } = require("node:fs");
const Ajv = require("ajv/dist/2020");
const { SchemaRegistry } = require("@kafkajs/confluent-schema-registry");

const [host, folder] = process.argv.slice(2);
const file = (name) => readFileSync(`${folder}/${name}`, "utf8");
const FORMATS = {
  avro: ["AVRO", "order.avsc", "money.avsc", "shop.Money"],
  json: ["JSON", "order.json", "money.json", "money.json"],
  proto: ["PROTOBUF", "shop/order.proto", "shop/money.proto", "shop/money.proto"],
};

async function main() {
  for (const line of readFileSync(0, "utf8").split("\n").filter(Boolean)) {
    const options = { JSON: { ajvInstance: new Ajv() } }; // the default lacks draft 2020-12, which Go's serializer writes
    const value = await new SchemaRegistry({ host }, options).decode(Buffer.from(line.split(" ")[2], "hex"));
    console.log(JSON.stringify(value));
  }
  for (const [format, [type, order, money, name]] of Object.entries(FORMATS)) {
    const registry = new SchemaRegistry({ host });
    const subject = `kafkajs-${format}-value`;
    await registry.register({ type, schema: file(money) }, { subject: name });
    const references = [{ name, subject: name, version: 1 }];
    // The client sets the level BACKWARD after the first version. The second one renames a field, which only
    // Protobuf allows. JSON Schema cannot be checked.
    await registry.register({ type, schema: file(order).replace("item", "earlier"), references }, { subject });
    const second = () => registry.register({ type, schema: file(order), references }, { subject });
    if (type !== "PROTOBUF") {
      await rejects(second, { status: type === "AVRO" ? 409 : 422 });
      await fetch(`${host}/subjects/${subject}`, { method: "DELETE" });
    }
    const { id } = await second();
    const value = await new SchemaRegistry({ host }).encode(id, { item: "tea", price: { cents: 7 } });
    console.log(`kafkajs ${format} ${value.toString("hex")}`);
  }
}

main();
