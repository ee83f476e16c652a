// The browser for the records of a topic. A dead letter has a `state`, and can be redriven or discarded.

import { ask, change, sentence } from "./api.js";
import { address, badge, bytes, count, h, link, number } from "./parts.js";

const TOKENS = /"(?:[^"\\]|\\.)*"(?:\s*:)?|\{\s*\}|\[\s*\]|[{}[\],]|[^\s{}[\],]+/g;
const FORMATS = { AVRO: "Avro", PROTOBUF: "Protobuf", JSON: "JSON Schema" };
const STATE_TONES = { open: "warn", redriven: "good", discarded: "dim" };
const DEEPEST = 24;
const MAX_NOTES = 5;
const PAGES_AT_ONCE = 10; // a search without a result asks the user before it reads more

/** Indent and colour JSON. This works on the text, because JSON.parse rounds large numbers and drops repeated names. */
function pretty(text) {
  try {
    JSON.parse(text);
  } catch {
    return text;
  }
  let depth = 0;
  const newLine = (change) => `\n${"  ".repeat(Math.min(DEEPEST, (depth += change)))}`;
  return text.match(TOKENS).map((token) => {
    if (token === "{" || token === "[") return token + newLine(1);
    if (token === "}" || token === "]") return newLine(-1) + token;
    if (token === ",") return token + newLine(0);
    if (token.endsWith(":")) return [h("span.accent", token.slice(0, -1).trimEnd()), ": "];
    return h(token[0] === '"' ? "span.good" : "span.warn", token);
  });
}

const isText = (data) => typeof data === "string" && !/[\0-\x08\x0e-\x1a]/.test(data);
const raw = (data) => (typeof data === "string" ? [...new TextEncoder().encode(data)] : Array.from(atob(data.base64), (sign) => sign.charCodeAt(0)));
const hex = (codes) => codes.map((code) => code.toString(16).padStart(2, "0")).join(" ");

function dump(codes) {
  const lines = [];
  for (let at = 0; at < codes.length; at += 16) {
    const row = codes.slice(at, at + 16);
    lines.push(`${at.toString(16).padStart(4, "0")}  ${hex(row).padEnd(47)}  ${String.fromCharCode(...row).replace(/[^ -~]/g, ".")}`);
  }
  return lines.join("\n");
}

function inline(data, length = Infinity) {
  if (!data) return h("i.dim", data === null ? "null" : "empty");
  return isText(data) ? data.slice(0, length) : [h("i.dim", "hex "), hex(raw(data).slice(0, length))];
}

function moment(ms) {
  const date = new Date(ms);
  return ms < 0 || isNaN(date) ? "no time" : `${date.toLocaleString("sv")}.${String(ms % 1000).padStart(3, "0")}`;
}

const linkTo = ({ topic, partition, offset }) => link("records", { name: topic, partition, from: "offset", at: offset }, `${topic}:${partition}:${offset}`);

/** Name a record in a request. The console refuses it if another record has taken this offset. */
const place = ({ partition, offset, identity }) => [partition, offset, identity];

/** The JSON of a key or a value that the console has decoded, or else its bytes. */
const content = (record, part) => record.decoded[part]?.text || record[part];

function schemaRow([part, { schema, format, error }]) {
  return [`Schema of the ${part}`, error ? h("span.warn", sentence(error)) : `${FORMATS[format]}, id ${schema}`];
}

/** Copy the whole value. A page has only the start of a large one, so the console then reads it again. */
async function copyValue(record) {
  const decoded = Boolean(record.decoded.value?.text);
  const isCut = decoded ? record.decoded.value.cut : record.cut;
  const whole = isCut
    ? ask("value", { topic: record.topic, places: [place(record)], decoded }).then(({ value }) => value)
    : Promise.resolve(content(record, "value"));
  // Safari allows a copy only during the click, so the clipboard gets a promise.
  const blob = whole.then((value) => new Blob([value.base64 ?? value], { type: "text/plain" }));
  const [read, written] = await Promise.allSettled([
    whole, navigator.clipboard.write([new ClipboardItem({ "text/plain": blob })]), blob,
  ]);
  if (read.reason) return h("span.bad", `Nothing was copied. ${read.reason.message}`);
  if (written.reason) return h("span.bad", "The browser does not allow the copy.");
  return h("span.good", read.value.base64 ? "Copied as Base64." : "Copied.");
}

function details(record, letterButtons) {
  const [{ source }, value] = [record, content(record, "value")];
  const cut = record.cut || Object.values(record.decoded).some((one) => one.cut);
  const headers = (Array.isArray(record.headers) ? record.headers : Object.entries(record.headers)).filter(([name]) => !(source && name.startsWith("__dlq.errors.")));
  const rows = [
    ["Record", linkTo(record)],
    ["Key", h("code", inline(content(record, "key")))],
    ["Size", [bytes(record.size), " ", cut && badge("only a part is shown", "warn")]],
    ...Object.entries(record.decoded).map(schemaRow),
    ...(source ? [["Source", linkTo(source)]] : []),
    ...(source && !record.foreign ? [["Group", link("group", { name: record.group })], ["Attempts", number(record.attempts)]] : []),
    ...(source ? [["Reason", record.reason]] : []),
    ...(record.foreign ? [["Redrive", "only with the tool that has written this letter"]] : []),
    ...(record.state_error ? [["State", h("span.warn", sentence(record.state_error))]] : []),
    ...(record.omitted ? [["Stub", `without ${record.omitted}: a redrive reads the message from its source`]] : []),
    ...headers.map(([name, data]) => [h("code", name), h("code", inline(data))]),
  ];
  const copied = h("span", { role: "status" });
  const copy = async () => { copied.replaceChildren("Copying…"); copied.replaceChildren(await copyValue(record)); };
  const actions = [record.state && letterButtons?.(record), !!value && navigator.clipboard && h("button", { onclick: copy }, value.base64 ? "Copy as Base64" : "Copy value")];
  return h("div.record",
    h("pre", !value ? inline(value) : isText(value) ? pretty(value) : dump(raw(value))),
    h("div", h("dl", rows.map(([name, shown]) => [h("dt", name), h("dd", shown)])), h("div.actions", actions, copied)));
}

function showState(record, state) {
  record.state = state;
  record.stateBadge.replaceChildren(badge(state, STATE_TONES[state]), " ");
  record.showButtons?.();
}

export function row(record, letterButtons) {
  if (record.state) {
    record.stateBadge = h("span");
    showState(record, record.state);
  }
  const { error, registry_failed } = record.decoded.value ?? {};
  const mark = error && [registry_failed ? badge("registry failed", "warn") : badge("cannot be decoded", "bad"), " "];
  const preview = h("span.mono", record.stateBadge, record.state && h("span.bad", `${record.reason.slice(0, 80) || "dead letter"} `), mark, inline(content(record, "value"), 200));
  const cells = [h("span.mono.dim", moment(record.timestamp)), h("span.number", record.partition), h("span.number", record.offset), h("span.mono", inline(content(record, "key"), 100))];
  const node = h("details", h("summary.columns", cells, preview));
  node.addEventListener("toggle", () => node.append(details(record, letterButtons)), { once: true });
  return node;
}

/** Ask before a change of dead letters. */
function confirmed(verb, letters, ...explanation) {
  const { state } = letters[0];
  const what = count(letters.length, state === "open" ? "dead letter" : `${state} dead letter`);
  const dialog = h("dialog", { "aria-label": verb },
    h("h2", `${verb} ${what}?`), explanation,
    h("div.actions", h("button", { onclick: () => dialog.close() }, "Cancel"), h("button.primary", { onclick: () => dialog.close("yes") }, verb)));
  document.body.append(dialog);
  dialog.showModal();
  return new Promise((resolve) => { dialog.onclose = () => { dialog.remove(); resolve(dialog.returnValue === "yes"); }; });
}

const redriveVerb = ({ state }) => (state === "redriven" ? "Redrive again" : "Redrive");

/** What a user must know before a change of a letter that is not open. */
function stateWarning({ state }) {
  const text = {
    redriven: "This letter is already redriven. A worker skips it while it knows its id, but other consumers get the message twice.",
    discarded: "This letter was discarded, so someone has decided that it must not run.",
    unknown: "The state of this letter is unknown: it may already be redriven or discarded.",
  }[state];
  return text && h("p.notice.warn", text);
}

const field = (query, title, name, more) => h("label", title, h("input", { name, value: query[name], autocomplete: "off", ...more }));

export const filters = (query) => [
  field(query, "Key contains", "key", { type: "search" }), field(query, "Key is", "exact_key", { type: "search" }),
  field(query, "Value contains", "text", { type: "search" }),
  field(query, "Header", "header", { type: "search", placeholder: "NAME[=VALUE]" }),
  field(query, "Reason contains", "reason", { type: "search", placeholder: "of a dead letter" }),
  h("label", "State", h("select", { name: "state" }, ["", ...Object.keys(STATE_TONES)].map((value) => h("option", { value, selected: value === query.state }, value || "any")))),
  field(query, "Partition", "partition", { type: "number", min: 0, placeholder: "all" }),
];

/** The request for the values of the `filters`. */
export const filtered = (topic, { key, exact_key, text, header, reason, state, partition }) => (
  { topic, key, exact_key, text, header, reason, state, partition: partition && Number(partition) });

export const titles = () => h("div.columns.titles", h("span", "Local time"), h("span.number", "Partition"), h("span.number", "Offset"), h("span", "Key"), h("span", "Value"));

function searchForm(query, submit) {
  const starts = { latest: "Newest first", earliest: "Oldest first", time: "From a time", offset: "From an offset" };
  const from = h("select", { name: "from" }, Object.entries(starts).map(([value, title]) => h("option", { value, selected: value === query.from }, title)));
  const extra = { offset: field(query, "Offset", "at", { type: "number", min: 0, required: true }), time: field(query, "Local time", "time", { type: "datetime-local", step: 1, required: true }) };
  from.onchange = () => Object.entries(extra).forEach(([name, label]) => { label.hidden = label.control.disabled = name !== from.value; });
  from.onchange();
  return h("form.card.fields", { role: "search", onsubmit: (event) => { event.preventDefault(); submit(); } },
    filters(query), h("label", "Start", from), Object.values(extra), h("button.primary", "Search"));
}

export function browser(view, query, write) {
  let search; // the answers for an earlier search are dropped
  let isChanging = false; // a double click asks only once
  const [list, progress, notice] = [h("div"), h("span", { role: "status" }), h("p.notice", { role: "status" })];
  const say = (tone, text) => Object.assign(notice, { className: `notice ${tone}`, textContent: text });
  const waiting = () => search.records.filter((record) => record.state === "open");
  const readOnly = () => h("span.dim", "Redrive needs ", h("code", "--console-write"));
  const all = write
    ? h("span.actions",
      h("button.primary", { onclick: () => act(redrive, waiting()) }, "Redrive the open ones shown"),
      h("button", { onclick: () => act(discard, waiting()) }, "Discard the open ones shown"))
    : readOnly();
  const [more, form] = [h("button", { onclick: () => load(search) }, "Load more"), searchForm(query, start)];

  function letterButtons(record) {
    if (!write) return readOnly();
    const send = h("button.primary", { onclick: () => act(redrive, [record]) });
    const drop = h("button", { onclick: () => act(discard, [record]) }, "Discard");
    record.showButtons = () => {
      send.textContent = redriveVerb(record);
      send.hidden = Boolean(record.foreign);
      drop.hidden = record.state === "redriven" || record.state === "discarded";
    };
    record.showButtons();
    return h("span.actions", send, drop);
  }

  function start() {
    const given = Object.fromEntries([...new FormData(form)].filter(([, value]) => value));
    history.replaceState(null, "", address(view, { name: query.name, ...given }));
    const from = { offset: given.at, time: `@${Math.max(0, new Date(given.time))}` }[given.from] ?? given.from;
    search = { body: { ...filtered(query.name, given), start: from }, records: [], searched: 0, gaps: new Set() };
    list.replaceChildren();
    all.hidden = more.hidden = true;
    load(search);
  }

  async function load(mine) {
    if (mine.busy) return;
    mine.busy = more.ariaDisabled = true;
    for (let turn = 0; turn < PAGES_AT_ONCE; turn++) {
      progress.textContent = mine.searched ? `Searching… ${count(mine.searched, "offset")} done` : "Searching…";
      const page = await ask("records", mine.body).catch((error) => ({ error }));
      if (mine !== search || !list.isConnected) return;
      for (const problem of page.problems ?? []) mine.gaps.add(sentence(problem)); // a later page fills no gap
      say("bad", [...mine.gaps, page.error?.message ?? ""].join(" ").trim());
      if (page.error) break;
      mine.records.push(...page.records);
      mine.body.topic_id = page.topic_id;
      [mine.body.left, mine.searched] = [page.left, mine.searched + page.searched];
      list.append(...page.records.map((record) => row(record, letterButtons)));
      if (page.records.length || !page.left.length) break;
    }
    const left = mine.body.left?.reduce((total, [, low, high]) => total + high - low, 0);
    const found = `${count(mine.records.length, "record")} found. `;
    if (left == null) progress.replaceChildren("The search has failed.");
    else if (left) progress.replaceChildren(found, `${count(left, "offset")} not searched yet.`);
    else if (!mine.gaps.size) progress.replaceChildren(found, "The search is complete.");
    else progress.replaceChildren(found, h("span.warn", "The search is incomplete. ", [...mine.gaps].join(" ")));
    [mine.busy, more.ariaDisabled, more.hidden, all.hidden] = [false, false, !left, !waiting().length];
  }

  /** The letters have one state. The request names it, so a page that is out of date changes nothing. */
  async function act(action, letters) {
    if (isChanging) return;
    isChanging = true;
    const body = { topic: query.name, places: letters.map(place), state: letters[0].state };
    try {
      await action(letters, body);
    } catch (error) {
      say("bad", error.message).scrollIntoView({ block: "nearest" });
    }
    isChanging = false;
    all.hidden = !waiting().length;
  }

  async function redrive(letters, body) {
    say("dim", "Looking for later records with their keys…");
    const { notes } = await ask("redrive", { ...body, dry_run: true });
    say("dim", "");
    // The question names the target topics, because any producer can write the headers that choose them.
    const targets = [...new Set(letters.map((letter) => letter.source.topic))].join(", ");
    const effect = h("p", "This writes to ", h("b", targets), ". The dead letters stay in this topic.");
    const more = notes.length > MAX_NOTES ? [`${number(notes.length - MAX_NOTES)} more are superseded`] : [];
    const warnings = [...notes.slice(0, MAX_NOTES), ...more].map((note) => h("p.notice.warn", `${note}.`));
    if (!(await confirmed("Redrive", letters, stateWarning(letters[0]), effect, warnings))) return;
    say("dim", "Sending…");
    const { sent } = await change("redrive", body);
    for (const letter of letters) showState(letter, "redriven");
    say("good", Object.entries(sent).map(([topic, total]) => `Redrove ${count(total, "message")} to ${topic}.`).join(" "));
  }

  async function discard(letters, body) {
    if (!(await confirmed("Discard", letters, stateWarning(letters[0]), h("p", "Nothing is deleted, but a redrive of all letters then leaves them out.")))) return;
    await change("discard", body);
    for (const letter of letters) showState(letter, "discarded");
    say("good", `Discarded ${count(letters.length, "dead letter")}.`);
  }

  start();
  return [form, h("section.card", h("div.bar", h("h2", "Records"), all), notice, h("div.scroll", titles(), list), h("div.bar.last", progress, more))];
}
