// The dialogs that change the cluster. An address can neither open nor fill them, so a link cannot prepare a change.

import { ask, change } from "./api.js";
import { address, count, figure, h, number } from "./parts.js";

const field = (title, name, more) => h("label", title, h("input", { name, autocomplete: "off", spellcheck: "false", ...more }));
const area = (title, name, rows, placeholder) => h("label.wide", title, h("textarea.mono", { name, rows, placeholder, spellcheck: "false" }));
const choice = (title, name, options) => h("label", title, h("select", { name, required: true },
  options.map(([value, text]) => h("option", { value }, text))));
const hint = (...text) => h("p.dim.wide", text);
const warned = (warning, result) => (warning ? h("div", h("p.notice.bad", `Warning: ${warning}.`), result) : result);
const optional = (text) => (text ? Number(text) : null);
const PARTITION = { type: "number", min: 0 };

/** Show only the fields that belong to the choice of a select. */
function dependent(label, fields) {
  label.control.onchange = () => Object.entries(fields).forEach(([value, one]) => { one.hidden = one.control.disabled = value !== label.control.value; });
  label.control.onchange();
  return [label, Object.values(fields)];
}

/** Read lines NAME=VALUE. */
function pairs(text) {
  return text.split("\n").filter((line) => line.trim()).map((line) => {
    const at = line.indexOf("=");
    if (at < 1) throw new Error(`“${line}” is not NAME=VALUE.`);
    return [line.slice(0, at).trim(), line.slice(at + 1).trim()];
  });
}

/** Open a form. `submit(values, button)` may return a text to show, and the form then stays open. So it does after an error. */
function open(title, fields, buttons, submit) {
  let busy = false;
  const result = h("div.wide", { role: "status" });
  const close = h("button", { type: "button", onclick: () => dialog.close() }, "Close");
  const form = h("form.fields", fields, result, h("div.actions.wide", close, buttons));
  const dialog = h("dialog.form", { "aria-label": title }, h("h2", title), form);
  const wait = (value) => { busy = value; for (const one of [close, ...buttons]) one.disabled = value; };
  form.onsubmit = async (event) => {
    event.preventDefault();
    if (busy) return;
    const [values, focused] = [Object.fromEntries(new FormData(form)), document.activeElement];
    wait(true);
    result.replaceChildren(h("p.notice.dim", "Waiting for the cluster…"));
    const shown = await submit(values, event.submitter).catch((error) => h("p.notice.bad", error.message));
    wait(false);
    if (!shown) return dialog.close();
    result.replaceChildren(shown);
    focused.focus();
  };
  form.onkeydown = (event) => { if (event.repeat && event.key === "Enter" && !event.target.matches("textarea")) event.preventDefault(); }; // a held key sends once
  form.onclick = (event) => { if (event.detail > 1 && event.target.matches("button")) event.preventDefault(); }; // so does a double click
  // The result must not get lost. The braces matter, because a handler that returns false cancels its event, too.
  dialog.oncancel = (event) => { if (busy) event.preventDefault(); };
  dialog.onclose = () => dialog.remove();
  document.body.append(dialog);
  dialog.showModal();
  document.activeElement.select?.();
  return { form, result };
}

/** A button for a change. */
export const action = (write, title, onclick) => h("button", { onclick, disabled: !write, title: !write && "This needs --console-write" }, title);

export function sendRecord(topic, registry) {
  const kinds = [["text", "Text"], ["base64", "Bytes in Base64"], ["null", "Null (a tombstone)"]];
  const fields = [
    field("Key", "key", { placeholder: "null" }), field("Partition", "partition", { ...PARTITION, placeholder: "by key" }),
    dependent(choice("Type of the value", "kind", kinds), { text: area("Value", "value", 6), base64: area("Value", "value", 6) }),
    area("Headers", "headers", 2, "NAME=VALUE in each line"),
    registry && hint("The value is sent as it is. Consumers that expect a schema of the registry cannot read a plain text."),
  ];
  open(`Send a record to ${topic}`, fields, [h("button.primary", "Send")], async (given) => {
    const value = { text: given.value, base64: { base64: given.value?.replace(/\s/g, "") }, null: null }[given.kind];
    const record = { key: given.key || null, value, headers: pairs(given.headers), partition: optional(given.partition) };
    const { partition, offset } = await change("send", { topic, record });
    return h("p.notice.good", `Sent to partition ${partition} at offset ${offset}.`);
  });
}

export function createTopic() {
  const amount = { type: "number", min: 1, placeholder: "default" };
  const fields = [
    field("Name", "topic", { required: true, maxlength: 249 }), field("Partitions", "partitions", amount), field("Replicas", "replicas", amount),
    area("Configs", "configs", 3, "retention.ms=7d\ncleanup.policy=compact"),
  ];
  open("Create a topic", fields, [h("button.primary", "Create")], async (given) => {
    const [topic, configs] = [given.topic.trim(), Object.fromEntries(pairs(given.configs))];
    await change("create-topic", { topic, configs, partitions: optional(given.partitions), replication_factor: optional(given.replicas) });
    location.hash = address("topic", { name: topic });
  });
}

/** `row` and `groups` come from the last reading. The console itself checks the typed name. */
export function deleteTopic(topic, row, groups) {
  const fields = [
    h("p.notice.bad.wide", "This deletes the topic, its records, and the offsets of its groups. It cannot be undone."),
    hint("Records: ", figure(row, "records"), `. Known groups: ${groups.join(", ") || "none"}.`),
    field("To confirm, type the name of the topic", "confirmation", { required: true }),
  ];
  open(`Delete the topic ${topic}`, fields, [h("button.danger", "Delete")], async (given) => {
    await change("delete-topic", { topic, confirmation: given.confirmation.trim() });
    location.hash = "#topics";
  });
}

export function editConfig(topic, { name, value, source }, done) {
  const [save, remove] = [h("button.primary", "Save"), h("button", "Use the default")];
  const fields = [
    field(name, "value", { value }),
    /\.(ms|bytes)$/.test(name) && hint("The value may have a unit, such as ", name.endsWith("ms") ? "7d." : "1GB."),
    /^(local\.)?retention\.|^cleanup\.policy$/.test(name) && h("p.notice.warn.wide", "This config can delete records. They cannot be restored."),
  ];
  open(`Change a config of ${topic}`, fields, source === "topic" ? [save, remove] : [save], async (given, button) => {
    await change("alter-topic", { topic, configs: { [name]: button === remove ? null : given.value.trim() } });
    done();
  });
}

/** The first click shows the new offsets, and the second one sets them. Only an `own` topic is preselected. */
export function resetGroup(group, own, others, isShare) {
  const topics = [...own, ...others].map((name) => [name, name]);
  if (!own.length) topics.unshift(["", "Choose a topic"]);
  let previewed = null; // the offsets that the preview shows
  const targets = [["earliest", "The oldest record"], ["latest", "The end"], ["time", "A time"], ["offset", "An offset"]];
  if (!isShare) targets.push(["current", "The committed offset"]);
  const later = [["auto", "Again if it moves backwards"], ["keep", "Stay finished (--keep)"], ["again", "Run again (--again)"]];
  const sent = [["refuse", "Refuse a replay"], ["same", "Receivers skip them (--same-ids)"]];
  const extra = { time: field("Local time", "time", { type: "datetime-local", step: 1, required: true }), offset: field("Offset", "offset", { ...PARTITION, required: true }) };
  const fields = [
    choice("Topic", "topic", topics), field("Partition", "partition", { ...PARTITION, placeholder: "all" }),
    dependent(choice("Move to", "to", targets), extra),
    !isShare && choice("Later messages that workers have finished", "later", later),
    !isShare && choice("Unchanged records that workers send again", "sent", sent),
    hint("The group must have no members.", isShare && " It gets all records from the new offset on, also finished ones."),
  ];
  const button = h("button.primary", "Preview");
  const arm = (value) => { previewed = value; button.textContent = value ? "Reset" : "Preview"; };
  const { form, result } = open(`Reset the group ${group}`, fields, [button], async (given) => {
    const to = { offset: given.offset, time: `@${Math.max(0, new Date(given.time))}ms` }[given.to] ?? given.to;
    const asked = JSON.stringify(given);
    const confirmed = previewed;
    arm(null);
    const choices = { later: given.later === "auto" ? "" : given.later, same_ids: given.sent === "same" };
    const body = { group, topic: given.topic, partition: optional(given.partition), to, ...choices };
    if (confirmed) {
      const { offsets, warning } = await change("reset-group", { ...body, previewed: confirmed });
      return warned(warning, h("p.notice.good", `The group was reset in ${count(offsets.length, "partition")}.`));
    }
    const { offsets, warning } = await ask("reset-group", { ...body, dry_run: true });
    if (asked !== JSON.stringify(Object.fromEntries(new FormData(form)))) return h("div"); // the preview is for other values
    arm(offsets);
    return warned(warning, preview(offsets, isShare, given.later === "again"));
  });
  form.oninput = () => { arm(null); result.replaceChildren(); };
}

/** `row` is one of the waiting keys of the group. */
export function retryKey(group, { key, topic }, done) {
  const fields = [hint("The attempt counts like any other. If it is the last one and fails, the message becomes a dead letter.")];
  open(`Retry the key ${key} now`, fields, [h("button.primary", "Retry")], async () => {
    await change("retry-key", { group, key, topic }).finally(done);
    return h("p.notice.good", "The attempt has succeeded, and the key goes on.");
  });
}

export function giveUpKey(group, { key, topic, queued }, done) {
  const fields = [
    h("p.notice.warn.wide", `All queued messages of this key in ${topic} become dead letters. They were ${number(queued)} in this partition.`),
    hint("Later messages are processed as usual. You can redrive the dead letters."),
  ];
  open(`Give up the key ${key}`, fields, [h("button.danger", "Give up")], async () => {
    const { letters } = await change("give-up-key", { group, key, topic }, 86_400_000).finally(done);
    return h("p.notice.good", `The key was given up: ${count(letters, "dead letter")}.`);
  });
}

/** `again` says that workers repeat what they have finished after the new offset. Only they know how much that is. */
function preview(offsets, isShare, again) {
  const amount = (value) => `${isShare ? "up to " : ""}${number(value)}`;
  function effect({ before, after, end, repeated, skipped }) {
    if (before == null) return "new";
    const parts = [];
    if (skipped) parts.push(h("span.warn", `skips ${amount(skipped)}`));
    if (repeated) parts.push(`reads ${amount(repeated)} again`);
    else if (again && after < end) parts.push("repeats finished messages");
    return parts.length ? parts.flatMap((part) => [", ", part]).slice(1) : "no change";
  }
  const head = h("tr", ["Partition", "Now", "After"].map((title) => h("th.number", title)), h("th", "Effect"));
  const rows = offsets.map((row) => h("tr", [row.partition, number(row.before), number(row.after)].map((cell) => h("td.number", cell)), h("td", effect(row))));
  return h("div.preview", h("table", { "aria-label": "New offsets" }, h("thead", head), h("tbody", rows)));
}
