// The configs of a topic or a broker, and the ACLs.

import { action, editConfig } from "./changes.js";
import { badge, bytes, h, number, requested, text } from "./parts.js";

const UNITS = [["day", 86_400_000], ["hour", 3_600_000], ["minute", 60_000], ["second", 1000]];

/** A duration or a size in a larger unit. */
function readable(name, value) {
  if (!/^\d{4,15}$/.test(value)) return null;
  if (name.endsWith(".bytes")) return bytes(Number(value));
  const [unit, size] = UNITS.find(([, one]) => value >= one) ?? UNITS.at(-1);
  return name.endsWith(".ms") ? `${number(value / size)} ${unit}${Number(value) === size ? "" : "s"}` : null;
}

function shown(value, { name, secret }) {
  if (secret) return badge("hidden", "warn");
  if (!value) return h("i.dim", value === null ? "null" : "empty");
  const other = readable(name, value);
  return [h("code", value), other && h("span.dim", ` · ${other}`)];
}

/** The configs that differ from the default come first. `subject` is {topic} or {broker}. */
export function configs(subject, write) {
  let all = [];
  const edit = (name) => action(write, "Change", () => editConfig(subject.topic, all.find((row) => row.name === name), notice.update));
  const columns = [
    text("Config", "name", (name) => h("code", name)),
    text("Value", "value", shown),
    text("Set by", "source", (source) => badge(source, source === "default" ? "dim" : "accent")),
    ...(subject.topic ? [text("", null, (_, { name, read_only }) => !read_only && Object.assign(edit(name), { ariaLabel: `Change ${name}` }))] : []),
  ];
  const rowsOf = (answer) => (all = answer.configs.sort((a, b) => (a.source === "default") - (b.source === "default")));
  const [notice, list] = requested("configs", subject, rowsOf, "Configs", columns);
  list.classList.add("long");
  return [notice, list];
}

export function acls() {
  const columns = [
    text("Principal", "principal"),
    text("Permission", "permission", (permission) => badge(permission, permission === "Allow" ? "good" : "bad")),
    text("Operation", "operation"), text("Resource", "resource"), text("Pattern", "pattern"), text("Name", "name", (name) => h("code", name)), text("Host", "host"),
  ];
  const rowsOf = (answer) => answer.acls ?? "This cluster has no authorizer, so each client may do everything. The broker config authorizer.class.name turns ACLs on.";
  return [h("h1", "ACLs"), requested("acls", {}, rowsOf, "ACLs", columns, { empty: "There are no ACLs." })];
}
