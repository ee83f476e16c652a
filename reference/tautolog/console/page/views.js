// The views of the page. Each gets the query of its address and the state of the console, and returns its parts.

import { ask, sentence } from "./api.js";
import { action, createTopic, deleteTopic, giveUpKey, resetGroup, retryKey, sendRecord } from "./changes.js";
import {
  address, amount, badge, bytes, chart, facts, figure, h, link, live, measured, number, patch, requested, table, text,
  trend,
} from "./parts.js";
import { browser } from "./records.js";
import { acls, configs } from "./settings.js";
import { tail } from "./tail.js";

const TONES = {
  controller: "accent", up: "good", down: "bad", stable: "good", empty: "dim", dead: "dim", unknown: "dim",
  "in sync": "good", offline: "bad", leader: "accent", following: "good", silent: "bad", "new disk": "bad",
};
const state = (name) => h(`span.badge.state.${TONES[name.toLowerCase() || "unknown"] ?? "warn"}`, name || "unknown");
const lacksGroups = (r) => r.totals.groups == null;
const sum = (counts) => (Object.keys(counts).length ? Object.values(counts).reduce((a, b) => a + b) : null);
const internal = (row) => row.topic.startsWith("__");
const title = (section, parent, name) => h("h1", h("a", { href: `#${section}` }, parent), h("span.dim", " / "), name);
const heading = (name, button) => h("div.heading", name, button);
const perSecond = (value) => `${bytes(value)}/s`;

const TOPIC = text("Topic", "topic", (name) => link("topic", { name }));
const GROUP = text("Group", "group", (name) => link("group", { name }));
const STATE = text("State", "state", state);
const RECORDS = measured("Records", "records");
const SIZE = measured("Size", "bytes", bytes);
const RATE = measured("Records/s", "rate");
const LAG = measured("Lag", "lag");
const REMOTE = { ...amount("Remote size", "remote_bytes", bytes), optional: true };
const [RATES, LAGS] = ["accent", "warn"].map((tone) => text("Trend", "trend", (values) => trend(values, tone)));
const GROUPS = [
  GROUP, STATE, text("Type", "type"), text("Topics", "topics", (names) => names.join(", ")),
  measured("Members", "members"), RATE, LAG, LAGS,
];
const NO_TOPICS = "There are no topics, or the console may not see them.";
const NO_GROUPS = "There are no groups, or the console may not see them.";

/** What `tautolog cluster health` prints. A command in an advice is set as code. */
function problems() {
  const [tones, list] = [{ error: "bad", warning: "warn" }, h("div")];
  const advice = (words) => words.split(/(tautolog [a-z][^;`]*? --bootstrap .*?(?=[;`]|, |$))/).map((part, index) => (index % 2 ? h("code", part) : index ? part : part.replace(/^./, (sign) => sign.toUpperCase())));
  const entry = (one) => h("div.problem", h("div", badge(one.severity, tones[one.severity])), h("div", h("div", sentence(one.text), " ", h("span.dim.mono", `[${one.kind}]`)), h("div.dim", advice(one.advice))));
  const node = h("section.card.health", h("div.bar", h("h2", "Problems")), list);
  return live(node, (r) => { node.hidden = !r.health.length; patch(list, r.health.map(entry)); });
}

function cluster() {
  const warning = (tone, totals, field) => h(totals[field] ? `span.${tone}` : "span", figure(totals, field));
  const brokers = [
    text("Broker", "broker", (name, row) => (row.address ? link("broker", { name }, String(name)) : name)),
    STATE, text("Address", "address"), text("Rack", "rack"),
    measured("Leads", "leads"), amount("Replicas", "replicas"), measured("In sync", "in_sync"), SIZE, RATE,
  ];
  const clients = [
    text("Client", "client", (name) => name || "(no name)"), measured("Requests/s", "requests"),
    measured("Sends", "bytes_in", perSecond), measured("Receives", "bytes_out", perSecond),
    measured("Committed records/s", "rate"),
  ];
  return [
    h("h1", "Cluster"),
    problems(),
    facts((r) => ({
      "Brokers up": `${r.brokers.filter((row) => row.address).length} of ${r.brokers.filter((row) => row.address || row.state === "down").length}`,
      Topics: number(r.topics.length),
      Partitions: number(r.totals.partitions),
      "Under-replicated": warning("warn", r.totals, "under_replicated"),
      Offline: warning("bad", r.totals, "offline"),
      "Size on disk": figure(r.totals, "bytes", bytes),
      Lag: figure(r.totals, "lag"),
    })),
    h("div.pair", chart("Records written per second", "accent", (r) => r.rates), chart("Lag of all groups", "warn", (r) => r.lags)),
    table("Brokers", brokers, (r) => r.brokers, { filtered: false }),
    h("div.pair",
      table("Busiest topics", [TOPIC, RATE, RATES], (r) => r.topics.filter((row) => !internal(row)), { order: "rate", size: 5, filtered: false, empty: NO_TOPICS }),
      table("Groups by lag", [GROUP, LAG, LAGS], (r) => r.groups,
        { order: "lag", size: 5, filtered: false, empty: NO_GROUPS, lacksRows: lacksGroups })),
    table("Clients", clients, (r) => r.clients,
      { size: 10, lacksRows: lacksGroups, empty: "No group has members. With --metrics, all clients appear here." }),
  ];
}

function broker({ name }) {
  return [
    title("cluster", "Cluster", `Broker ${name}`),
    facts((r) => {
      const row = r.brokers.find((one) => String(one.broker) === name) ?? {};
      return {
        State: state(row.state ?? ""), Rack: row.rack ?? "–", Leads: figure(row, "leads"),
        Replicas: figure(row, "replicas"), "In sync": figure(row, "in_sync"), Size: figure(row, "bytes", bytes),
      };
    }),
    configs({ broker: Number(name) }),
  ];
}

function quorum() {
  const ago = (ms) => (ms == null ? "never" : `${number(ms / 1000)} s ago`);
  const [node, ...progress] = [text("Node", "node"), STATE, amount("Records behind", "lag"), amount("Last fetch", "silent_ms", ago), text("Directory", "directory", (id) => (id ? h("code", id) : "–"))];
  const vote = text("Vote", "counts", (counts) => (counts ? badge("counts", "good") : badge("does not count", "bad")));
  const parts = [
    facts(({ quorum: { leader, spare, voters = [], observers = [] } }) => ({
      "Active controller": number(leader),
      "Votes that count": `${voters.filter((row) => row.counts).length} of ${voters.length}`,
      "Spare voters": h(spare || voters.length === 1 ? "span" : "span.warn", number(spare)),
      Observers: number(observers.length),
    })),
    table("Voters", [node, vote, ...progress, text("Address", "addresses", (all) => all.join(", ") || "–")], (r) => r.quorum.voters ?? [], { filtered: false }),
    table("Observers", [node, ...progress], (r) => r.quorum.observers ?? [], { filtered: false, empty: "No node copies the metadata without a vote." }),
  ];
  const notice = live(h("p.card.empty"), ({ quorum: { error } }) => {
    [notice.hidden, notice.textContent] = [!error, error ? sentence(error) : ""];
    for (const part of parts) part.hidden = Boolean(error);
  });
  return [h("h1", "Quorum"), notice, parts];
}

function topics(_query, { write }) {
  const columns = [TOPIC, STATE, amount("Partitions", "partitions"), amount("Replicas", "replicas"), RECORDS, SIZE, REMOTE, RATE, RATES];
  const read = (r) => [...r.topics].sort((a, b) => internal(a) - internal(b));
  return [heading(h("h1", "Topics"), action(write, "Create topic", createTopic)), table("Topics", columns, read, { empty: NO_TOPICS })];
}

/** The transactions that have held up the readers of these topics for a while. Without any, the table is hidden. */
function openTransactions(topics) {
  let rows = [];
  let busy = false;
  const columns = [
    text("Transactional id", "id", (id, row) => id ?? h("i.dim", { title: row.why }, "unknown")),
    amount("Producer id", "producer_id", (id) => id ?? "?"), TOPIC, text("Partition", "partition"),
    amount("Hides from offset", "offset"),
    amount("Open for", "open_ms", (ms) => (ms == null ? "?" : `${number(Math.round(ms / 1000))} s`)),
    amount("Timeout", "timeout_ms", (ms) => (ms == null ? "?" : `${number(ms / 1000)} s`)),
  ];
  const list = table("Open transactions", columns, () => rows, { size: 5, filtered: false });
  const advice = ["Consumers of committed records wait until these end. See ", h("code", "tautolog transaction --help"), "."];
  list.append(h("div.bar.last", h("span", advice)));
  list.hidden = true;
  const draw = list.update;
  return live(list, async () => {
    if (busy || !topics().length) return;
    busy = true;
    // The other parts of the page report a cluster that does not respond.
    rows = await ask("transactions", { topics: topics() }).then(({ transactions }) => transactions, () => []);
    busy = false;
    list.hidden = !rows.length;
    draw();
  });
}

function topicHead(name, current, { write, registry }) {
  const tab = (view, label) => h("a", { href: address(view, { name }), "aria-current": view === current && "page" }, label);
  let [row, readers] = [{}, []];
  const buttons = h("div.actions",
    action(write, "Send record", () => sendRecord(name, registry)),
    action(write, "Delete topic", () => deleteTopic(name, row, readers)));
  return [
    heading(title("topics", "Topics", name), live(buttons, (r) => {
      row = r.topics.find(({ topic }) => topic === name) ?? {};
      readers = r.groups.filter(({ topics }) => topics.includes(name)).map(({ group }) => group);
    })),
    h("nav", { "aria-label": "Topic" }, tab("topic", "Overview"), tab("records", "Records"), tab("tail", "Live tail"), tab("configs", "Configs")),
    openTransactions(() => [name]),
  ];
}

function missing(what, exists) {
  const node = h("p.card.notice.bad", `This ${what} does not exist, or the console cannot see it now.`);
  return live(node, (r) => { node.hidden = Boolean(exists(r)); });
}

function topic({ name }, about) {
  const lastKnown = (row, content) => h(row.state === "unknown" ? "span.old" : "span", content);
  const columns = [
    text("Partition", "partition", (partition) => link("records", { name, partition }, String(partition))),
    STATE,
    text("Leader", "leader", (id, row) => lastKnown(row, id < 0 ? "none" : id)),
    text("Replicas", "replicas", (ids, row) => ids.map((id) => badge(id, row.in_sync.includes(id) ? "dim" : "bad"))),
    text("In sync", "in_sync", (ids, row) => lastKnown(row, ids.map((id) => badge(id)))),
    measured("Start", "start"), measured("End", "end"), SIZE, REMOTE, RATE,
  ];
  return [
    topicHead(name, "topic", about),
    missing("topic", (r) => r.partitions),
    facts((r) => {
      const row = r.topics.find((one) => one.topic === name) ?? {};
      const remote = row.remote_bytes == null ? {} : { "Remote size": bytes(row.remote_bytes) };
      return {
        Partitions: number(row.partitions), Replicas: number(row.replicas),
        Records: figure(row, "records"), Size: figure(row, "bytes", bytes), ...remote,
      };
    }),
    h("div.pair",
      chart("Records written per second", "accent", (r) => r.rates),
      table("Groups", [GROUP, STATE, measured("Lag in all topics", "lag")],
        (r) => r.groups.filter((row) => row.topics.includes(name)),
        { size: 5, filtered: false, empty: "No group reads this topic.", lacksRows: lacksGroups })),
    table("Partitions", columns, (r) => r.partitions ?? []),
  ];
}

function groups() {
  return [h("h1", "Groups"), table("Groups", GROUPS, (r) => r.groups, { empty: NO_GROUPS, lacksRows: lacksGroups })];
}

/** Only a click asks the workers, because the question is a record in a topic. So a link cannot cause one. */
function waitingKeys(group, write) {
  let rows = [];
  const button = (row, label, open) => Object.assign(action(write, label, () => open(group, row, load)),
    { ariaLabel: `${label}: ${row.key} in ${row.topic}, ${row.queued} queued` });
  const columns = [
    text("Key", "key", (key) => key ?? h("i.dim", "none, or a batch")), TOPIC, text("Partition", "partition"),
    amount("Offset", "offset"), amount("Queued", "queued"), amount("Next attempt", "attempt"),
    amount("In", "seconds", (seconds) => `${number(seconds)} s`), text("Reason", "reason"),
    text("Actions", "", (_, row) => row.key != null && h("div.actions", button(row, "Retry now", retryKey), button(row, "Give up", giveUpKey))),
  ];
  const list = table("Waiting keys", columns, () => rows, { size: 25, empty: "No key waits." });
  const notice = h("p.card.notice", { role: "status" });
  list.hidden = notice.hidden = true;
  async function load() {
    [notice.hidden, notice.textContent] = [false, "Asking the workers…"];
    const { keys, problem } = await ask("keys", { group }).catch((error) => ({ problem: error.message }));
    rows = keys ?? [];
    [list.hidden, notice.hidden, notice.textContent] = [!keys, !problem, problem ? sentence(problem) : ""];
    list.update();
  }
  return [h("div.actions", action(write, "List waiting keys", load)), notice, list];
}

function group({ name }, { write }) {
  let [own, others] = [[], []];
  let isShare = false;
  const reset = action(write, "Reset offsets", () => resetGroup(name, own, others, isShare));
  const next = (at, row) => link("records", { name: row.topic, partition: row.partition, from: "offset", at }, number(at));
  const committed = (_, row) => (row.has_no_commit ? h("i.dim", "none") : figure(row, "committed", next));
  const lacksRows = (r) => (r.group ? r.group.is_unread : lacksGroups(r));
  const offsets = (position, lag) => table("Offsets",
    [TOPIC, text("Partition", "partition"), text("Member", "member"), amount(position, "committed", committed),
      measured("End", "end"), RATE, measured(lag, "lag")],
    (r) => r.group?.partitions ?? [],
    { size: 25, empty: "The group has committed no offsets, and has no partitions.", lacksRows });
  const ofConsumers = offsets("Committed", "Lag");
  const ofShareGroup = offsets("Start offset", "Lag (unfinished)");
  ofShareGroup.append(h("div.bar.last", "All records before the start offset are finished, and later ones may be too."));
  const members = [text("Member", "member"), text("Client", "client"), text("Host", "host"), text("Partitions", "partitions", (places) => places.join(", "))];
  return [
    heading(title("groups", "Groups", name), live(reset, (r) => {
      own = r.groups.find((row) => row.group === name)?.topics ?? [];
      others = r.topics.filter((row) => !internal(row) && !own.includes(row.topic)).map((row) => row.topic);
      reset.hidden = !r.group;
      isShare = r.group?.type === "share";
      ofConsumers.hidden = isShare;
      ofShareGroup.hidden = !isShare;
    })),
    missing("group", (r) => r.group),
    openTransactions(() => own),
    facts((r) => {
      const row = r.groups.find((one) => one.group === name) ?? {};
      return {
        State: state(row.state ?? ""), Type: row.type ?? "–", Members: figure(row, "members"),
        "Records/s": figure(row, "rate"), Lag: figure(row, "lag"),
      };
    }),
    chart("Lag", "warn", (r) => r.lags),
    waitingKeys(name, write),
    ofConsumers,
    ofShareGroup,
    table("Members", members, (r) => r.group?.members ?? [],
      { size: 25, empty: "The group has no members.", lacksRows }),
  ];
}

function deadLetters(query, { write }) {
  if (query.name) return [title("dead-letters", "Dead letters", query.name), browser("dead-letters", query, write)];
  const open = amount("Open", "open", (value, row) => (value == null ? h("span.dim", { title: row.why }, "?") : link("dead-letters", { name: row.topic, state: "open" }, number(value))));
  const columns = [text("Topic", "topic", (name) => link("dead-letters", { name })), open, RECORDS, SIZE, RATE, RATES];
  return [
    h("h1", "Dead letters"),
    requested("dead-letters", {}, ({ topics: rows }) => rows, "Dead-letter topics", columns),
    h("span.dim", "These topics have “dead”, “dlq” or “dlt” in their names. For any other topic, open its records."),
  ];
}

function workers() {
  const columns = [
    text("Worker", "worker"), GROUP, text("Activity", "doing"), amount("Partitions", "partitions"), amount("Busy", "busy", (share) => `${Math.round(100 * share)}%`),
    amount("Messages/s", "rate"), amount("Lag", "lag"),
    amount("Waiting", "waiting"), amount("Finished", "finished"), amount("Retries", "retries"),
    amount("Dead letters", "dead_letters"),
  ];
  const rowsOf = ({ workers: found }) => found?.map((row) => ({
    ...row, partitions: Object.keys(row.lag).length, lag: sum(row.lag), waiting: sum(row.waiting),
  }))
    ?? "Workers report to their store. Name it with “console --store URL” or “serve --console-store URL”.";
  return [h("h1", "Workers"), requested("workers", {}, rowsOf, "Workers", columns, { empty: "No worker sends reports to this store." })];
}

/** The name of each view, its section in the header, and its function. */
export const VIEWS = new Map([
  ["cluster", ["cluster", cluster]],
  ["broker", ["cluster", broker]],
  ["topics", ["topics", topics]],
  ["topic", ["topics", topic]],
  ["records", ["topics", (query, about) => [topicHead(query.name, "records", about), browser("records", query, about.write)]]],
  ["tail", ["topics", (query, about) => [topicHead(query.name, "tail", about), tail(query)]]],
  ["configs", ["topics", ({ name }, about) => [topicHead(name, "configs", about), configs({ topic: name }, about.write)]]],
  ["groups", ["groups", groups]],
  ["group", ["groups", group]],
  ["dead-letters", ["dead-letters", deadLetters]],
  ["workers", ["workers", workers]],
  ["quorum", ["quorum", quorum]],
  ["acls", ["acls", acls]],
]);
