// The live tail of a topic. It asks for new records while it is visible, and keeps only the newest ones.

import { ask, sentence } from "./api.js";
import { address, count, h, number, patch } from "./parts.js";
import { filtered, filters, row, titles } from "./records.js";

const PAUSE_MS = 1000;
const MOST_ROWS = 300;
const MAX_JUMPS = 10;
// The states of a tail, with their tones.
const CONNECTING = ["Connecting…", "dim"];
const LIVE = ["Live.", "dim"];
const PAUSED = ["Paused.", "dim"];
const PARTIAL = ["Incomplete.", "warn"];
const INTERRUPTED = ["Interrupted, trying again.", "bad"];

export function tail(query) {
  let [current, paused] = [null, false]; // the answers for an earlier filter are dropped
  const [list, progress, notice] = [h("div"), h("span", { role: "status" }), h("p.notice.bad", { role: "status" })];
  const jumps = h("p.notice.warn", { role: "status" });
  const pause = h("button", { onclick: () => { paused = !paused; describe(); } });
  const form = h("form.card.fields", { role: "search", onsubmit: (event) => { event.preventDefault(); start(); } }, filters(query), h("button.primary", "Filter"));

  function describe() {
    const { seen, skipped, state } = current;
    pause.textContent = paused ? "Resume" : "Pause";
    const gap = skipped > 0 && h("span.warn", ` ${count(skipped, "offset")} left out, to keep up. “Records” has all.`);
    const waiting = state === LIVE && !paused ? "Waiting for records…" : "";
    const [text, tone] = paused ? PAUSED : state;
    const line = h("span", h(`span.${tone}`, `${text} `), seen ? `${number(seen)} received.` : waiting, gap);
    patch(progress, [line]);
  }

  function start() {
    const given = Object.fromEntries([...new FormData(form)].filter(([, value]) => value));
    history.replaceState(null, "", address("tail", { name: query.name, ...given }));
    current = { body: filtered(query.name, given), seen: 0, skipped: 0, state: CONNECTING };
    paused = false;
    list.replaceChildren();
    jumps.replaceChildren();
    describe();
    setTimeout(poll, 0, current);
  }

  async function poll(mine) {
    const began = performance.now();
    if (mine !== current || !list.isConnected) return;
    if (!paused && !document.hidden) {
      const page = await ask("tail", mine.body).catch((error) => ({ error }));
      if (mine !== current) return;
      if (!paused) show(mine, page);
    }
    setTimeout(poll, Math.min(10 * PAUSE_MS, Math.max(PAUSE_MS, 2 * (performance.now() - began))), mine); // a large topic is read less often
  }

  function show(mine, page) {
    notice.textContent = page.error?.message ?? page.problems.map(sentence).join(" ");
    mine.state = page.error ? INTERRUPTED : page.problems.length ? PARTIAL : LIVE;
    if (page.error) return describe();
    mine.body.topic_id = page.topic_id;
    mine.body.unseen = page.unseen;
    jumps.append(...page.jumps.map((jump) => `${sentence(jump)} `));
    for (const old of [...jumps.childNodes].slice(0, -MAX_JUMPS)) old.remove();
    [mine.body.after, mine.seen, mine.skipped] = [page.after, mine.seen + page.records.length, mine.skipped + page.skipped];
    list.prepend(...page.records.map((record) => row(record)));
    for (const old of [...list.children].slice(MOST_ROWS)) if (!old.open) old.remove();
    describe();
  }

  start();
  return [form, h("section.card", h("div.bar", h("h2", "Newest records"), h("span.dim", progress), pause), notice, jumps, h("div.scroll", titles(), list))];
}
