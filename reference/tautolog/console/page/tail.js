// The live tail of a topic. It asks for new records while it is visible, and keeps only the newest ones.

import { ask, sentence } from "./api.js";
import { address, count, h, number } from "./parts.js";
import { filters, row, titles } from "./records.js";

const PAUSE_MS = 1000;
const MOST_ROWS = 300;

export function tail(query) {
  let [current, paused] = [null, false]; // the answers for an earlier filter are dropped
  const [list, progress, notice] = [h("div"), h("span", { role: "status" }), h("p.notice.bad", { role: "status" })];
  const pause = h("button", { onclick: () => { paused = !paused; describe(); } });
  const form = h("form.card.fields", { role: "search", onsubmit: (event) => { event.preventDefault(); start(); } }, filters(query), h("button.primary", "Filter"));

  function describe() {
    const { seen, skipped } = current;
    pause.textContent = paused ? "Resume" : "Pause";
    const gap = skipped > 0 && h("span.warn", ` ${count(skipped, "offset")} left out, to keep up. “Records” has all.`);
    progress.replaceChildren(h("span", paused ? "Paused. " : "Live. ", seen ? `${number(seen)} received.` : "Waiting for records…", gap));
  }

  function start() {
    const given = Object.fromEntries([...new FormData(form)].filter(([, value]) => value));
    history.replaceState(null, "", address("tail", { name: query.name, ...given }));
    current = { body: { topic: query.name, key: given.key, text: given.text, partition: given.partition && Number(given.partition) }, seen: 0, skipped: 0 };
    paused = false;
    list.replaceChildren();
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
    if (page.error) return;
    [mine.body.after, mine.seen, mine.skipped] = [page.after, mine.seen + page.records.length, mine.skipped + page.skipped];
    list.prepend(...page.records.map((record) => row(record)));
    for (const old of [...list.children].slice(MOST_ROWS)) if (!old.open) old.remove();
    if (page.records.length || page.skipped) describe();
  }

  start();
  return [form, h("section.card", h("div.bar", h("h2", "Newest records"), h("span.dim", progress), pause), notice, h("div.scroll", titles(), list))];
}
