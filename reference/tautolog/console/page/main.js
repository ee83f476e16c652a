// Shows the view that the address names, keeps it up to date, and handles the keys.

import { ask, keepToken, sentence } from "./api.js";
import { badge, clock, h, patch } from "./parts.js";
import { VIEWS } from "./views.js";

const REFRESH_MS = 1000;
// The console has its state at hand. If it or a tunnel hangs, the page must not go on showing "Healthy".
const STATE_TIMEOUT_MS = 15_000;
const [main, status, problems, about, theme] = ["main", "#status", "#problems", "#about", "#theme"].map((name) => document.querySelector(name));
const sections = [...document.querySelectorAll("header nav a")];
let current;

function navigate() {
  if (location.hash.startsWith("#token=")) {
    keepToken(location.hash.slice("#token=".length));
    history.replaceState(null, "", "#cluster");
  }
  document.querySelector("dialog")?.close();
  const [name, search] = location.hash.slice(1).split("?");
  const query = { name: "", ...Object.fromEntries(new URLSearchParams(search)) };
  const [section, build] = VIEWS.get(name) ?? VIEWS.get("cluster");
  for (const one of sections) one.ariaCurrent = one.hash === `#${section}` ? "page" : null;
  current = { query, build, wanted: ["topic", "group"].includes(name) ? { [name]: query.name } : {} };
  refresh(current);
}

async function refresh(view) {
  if (view === current && !(document.hidden && view.reading)) {
    const state = await ask("state", { ...view.wanted, known: view.reading?.time }, STATE_TIMEOUT_MS)
      .catch((error) => ({ failure: error.message, status: error.status }));
    if (view !== current) return;
    if (state.status === 401) return askForToken();
    show(view, state);
  }
  if (view === current) setTimeout(refresh, REFRESH_MS, view);
}

function show(view, state) {
  if (state.reading && !view.reading) {
    main.replaceChildren(...view.build(view.query, state).flat());
    document.title = `${main.querySelector("h1").textContent} · Tautolog`;
    main.focus({ preventScroll: true });
    scrollTo(0, 0);
  }
  if (state.reading) {
    view.reading = state.reading;
    for (const part of main.querySelectorAll("[data-live]")) part.update(state.reading);
    about.textContent = `Cluster ${state.reading.cluster_id} at ${state.bootstrap} · read at ${clock(state.reading.time)}`;
  }
  const { reading } = view;
  if (!reading) patch(main, [h("p.empty", "Waiting for the cluster…")]);
  main.classList.toggle("old", Boolean(state.failure));
  const fresh = state.failure ? null : reading;
  const ofSeverity = (wanted) => (fresh?.health ?? []).filter(({ severity }) => severity === wanted).map(({ text }) => text);
  const errors = ofSeverity("error");
  const found = state.failure ? [state.failure, ...(reading ? [`these numbers are from ${clock(reading.time)}`] : [])] : (reading?.gaps ?? []);
  const named = main.querySelector(".health") ? [] : errors.slice(0, 2); // the view of the cluster has them all
  const more = h("a", { href: "#cluster" }, errors.length > named.length ? `All ${errors.length} problems` : "What to do");
  patch(problems, [...[...found, ...named].map((text) => h("span", `${sentence(text)} `)), ...(named.length ? [more] : [])]);
  const health = !fresh ? badge("Not connected", "bad") : errors.length || found.length ? badge("Problems", "warn")
    : ofSeverity("unknown").length ? badge("Partly checked") : badge("Healthy", "good");
  patch(status, state.write === false ? [badge("Read-only"), health] : [health]);
}

function askForToken() {
  const input = h("input", { type: "password", required: true, autocomplete: "current-password" });
  const onsubmit = (event) => { event.preventDefault(); keepToken(input.value); navigate(); };
  for (const part of [status, about]) part.replaceChildren();
  problems.textContent = sessionStorage.token ? "The token is wrong." : "";
  main.replaceChildren(
    h("h1", "This console needs its token"),
    h("span.dim", "Open the address that the command has printed, or enter the value of TAUTOLOG_CONSOLE_TOKEN."),
    h("form.card.fields", { onsubmit }, h("label", "Token", input), h("button.primary", "Open")));
  input.focus();
}

function move(step) {
  const rows = [...main.querySelectorAll("td:first-child a, summary")];
  const at = rows.findIndex((row) => row.closest("tr, details").contains(document.activeElement));
  rows[Math.max(0, at + step)]?.focus();
}

addEventListener("keydown", (event) => {
  const { key, target } = event;
  if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog")) return;
  if (key === "Escape") main.focus({ preventScroll: true });
  else if (target.matches("input, select")) return;
  else if (key === "/") main.querySelector("input[type=search]:not([hidden])")?.focus();
  else if (key === "j" || key === "k") move(key === "j" ? 1 : -1);
  else if (sections[key - 1]) sections[key - 1].click();
  else return;
  event.preventDefault();
});

const { style } = document.documentElement;
style.colorScheme = localStorage.theme ?? "";
theme.onclick = () => {
  const other = matchMedia("(prefers-color-scheme: dark)").matches ? "light" : "dark";
  localStorage.theme = style.colorScheme = style.colorScheme === other ? "" : other;
};
addEventListener("hashchange", navigate);
navigate();
