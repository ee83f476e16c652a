// The parts of a view: elements, numbers, tables and charts. Data becomes text nodes, and never HTML.
// A part that changes has a method `update(reading)`. It keeps the focus, the filter and the selected text.

import { ask } from "./api.js";

const SVG = new Set(["svg", "path", "line", "text", "circle"]);
const PAGE = 50;
const UNKNOWN_ROWS = "This is unknown, because a part of the cluster is not responding.";

/** Create an element: h("a.dim", {href, onclick}, ...children). The attributes are optional. */
export function h(kind, ...children) {
  const [tag, ...classes] = kind.split(".");
  const node = SVG.has(tag) ? document.createElementNS("http://www.w3.org/2000/svg", tag) : document.createElement(tag);
  if (classes.length) node.classList.add(...classes);
  for (const [name, value] of Object.entries(children[0]?.constructor === Object ? children.shift() : {})) {
    if (name.startsWith("on")) node.addEventListener(name.slice(2), value);
    else if (value != null && value !== false) node.setAttribute(name, value);
  }
  for (const child of children.flat(3)) if (child != null && child !== false) node.append(child);
  return node;
}

/** Replace only those children that differ. */
export function patch(parent, children) {
  children.forEach((child, index) => {
    const old = parent.childNodes[index];
    if (!old) parent.append(child);
    else if (old.isEqualNode(child)) return;
    else if (old.tagName === "TR") patch(old, [...child.childNodes]);
    else old.replaceWith(child);
  });
  while (parent.childNodes.length > children.length) parent.lastChild.remove();
}

export function live(node, update) {
  node.dataset.live = "";
  return Object.assign(node, { update });
}

const exact = new Intl.NumberFormat("en", { maximumFractionDigits: 1 });
const compact = new Intl.NumberFormat("en", { notation: "compact", maximumFractionDigits: 1 });
const collator = new Intl.Collator("en", { numeric: true });
export const number = (value) => (value == null ? "–" : exact.format(value < 10 ? value : Math.round(value)));
export const count = (value, noun) => `${number(value)} ${noun}${value === 1 ? "" : "s"}`;
export const clock = (ms) => new Date(ms).toLocaleTimeString("en-GB");
export const badge = (text, tone = "dim") => h(`span.badge.${tone}`, text);
export const address = (view, query) => `#${view}?${new URLSearchParams(query)}`;
export const link = (view, query, text = query.name || "(no name)") => h("a", { href: address(view, query) }, text);

/** A size in powers of 1024, as the configs and the commands have it. */
export function bytes(value) {
  if (value == null) return "–";
  const power = Math.min(5, Math.floor(Math.log2(Math.max(1, value)) / 10));
  return `${number(value / 1024 ** power)} ${["B", "KB", "MB", "GB", "TB", "PB"][power]}`;
}

/** A number that the console has read from the cluster. Null is unknown, and `at_least` then has its known part. */
export function figure(row, field, show = number) {
  if (row[field] != null) return show(row[field], row);
  const known = row.at_least?.[field];
  if (known) return h("span.warn", { title: "A part of this total is unknown" }, `≥ ${show(known, row)}`);
  return h("span.dim", { title: "Unknown" }, "?");
}

export function facts(read) {
  const node = h("dl.card.facts");
  return live(node, (reading) => patch(node, Object.entries(read(reading)).map(([name, value]) => h("div", h("dt", name), h("dd", value)))));
}

/** Columns of a table. `show(value, row)` makes the content of a cell. */
export const text = (title, field, show = (value) => value ?? "–") => ({ title, field, show, kind: "" });
export const amount = (title, field, show = number) => ({ title, field, show, kind: ".number" });
export const measured = (title, field, show) => amount(title, field, (_, row) => figure(row, field, show));

function compare(a, b) {
  return [a, b].every((value) => value == null || typeof value === "number") ? (a ?? -1) - (b ?? -1) : collator.compare(a ?? "", b ?? "");
}

/** A table that sorts, filters and has pages. So it draws few rows, however many there are.
 * An `optional` column needs a value. `lacksRows(reading)` says that the console may not know all rows. */
export function table(title, columns, read, options = {}) {
  let { order = null } = options;
  const { size = PAGE, empty = "There are none.", filtered = true, lacksRows = () => false } = options;
  let partial = false;
  let [all, page, sign] = [[], 0, -1];
  const [body, total, nothing, range] = [h("tbody"), h("span.dim"), h("p.empty"), h("span")];
  const turn = (to) => { page = to; draw(); };
  const filter = h("input", { type: "search", placeholder: "Filter", "aria-label": `Filter ${title}`, hidden: !filtered, oninput: () => turn(0) });
  const [back, next] = [h("button", { onclick: () => turn(page - 1) }, "Previous"), h("button", { onclick: () => turn(page + 1) }, "Next")];
  const pager = h("div.bar.last", range, back, next);
  const sort = ({ field, kind }) => { [order, sign] = [field, order === field ? -sign : kind ? -1 : 1]; turn(0); };
  const heads = columns.map((one) => h(`th${one.kind}`, { scope: "col" }, !one.field || one.field === "trend" ? one.title : h("button", { onclick: () => sort(one) }, one.title)));
  const searched = columns.filter((one) => !one.kind && one.field !== "trend");

  function draw() {
    const wanted = filter.value.trim().toLowerCase();
    const rows = all.filter((row) => !wanted || searched.some(({ field }) => String(row[field] ?? "").toLowerCase().includes(wanted)));
    const rank = (row) => row[order] ?? row.at_least?.[order];
    if (order) rows.sort((a, b) => sign * compare(rank(a), rank(b)));
    page = Math.max(0, Math.min(page, Math.ceil(rows.length / size) - 1));
    const [first, end] = [page * size, Math.min(rows.length, (page + 1) * size)];
    const focused = body.contains(document.activeElement) && document.activeElement.href;
    const shown = columns.filter((one) => !one.optional || all.some((row) => row[one.field] != null));
    heads.forEach((head, index) => { head.hidden = !shown.includes(columns[index]); });
    patch(body, rows.slice(first, end).map((row) => h("tr", shown.map((one) => cell(one, row)))));
    if (focused && document.activeElement.href !== focused) [...body.querySelectorAll("a")].find((a) => a.href === focused)?.focus({ preventScroll: true });
    heads.forEach((head, index) => { head.ariaSort = !order || columns[index].field !== order ? null : sign > 0 ? "ascending" : "descending"; });
    total.replaceChildren(figure({ rows: partial ? null : all.length, at_least: { rows: all.length } }, "rows"));
    range.textContent = `${number(first + 1)}–${number(end)} of ${number(rows.length)}`;
    nothing.textContent = all.length ? "Nothing matches the filter." : partial ? UNKNOWN_ROWS : empty;
    [nothing.hidden, pager.hidden] = [rows.length > 0, rows.length <= size];
    [back.ariaDisabled, next.ariaDisabled] = [first === 0, end === rows.length];
  }

  const drawn = h("div.scroll", h("table", { "aria-label": title }, h("thead", h("tr", heads)), body));
  const node = h("section.card", h("div.bar", h("h2", `${title} `, total), filter), drawn, nothing, pager);
  return live(node, (reading) => { all = read(reading); partial = lacksRows(reading); draw(); });
}

/** A table whose rows come from their own request, after each reading. `rowsOf(answer)` gives the rows, or a text in their place. */
export function requested(method, body, rowsOf, title, columns, options) {
  let [rows, wanted] = [[], 0];
  const [notice, list] = [h("p.card.empty", "Loading…"), table(title, columns, () => rows, options)];
  list.hidden = true;
  live(notice, async () => {
    if (wanted++) return; // one request at a time: a slow cluster must not collect them
    const found = await ask(method, body).then(rowsOf, (error) => error.message);
    const again = wanted > 1 && notice.isConnected;
    wanted = 0;
    if (again) notice.update();
    [notice.hidden, list.hidden] = [Array.isArray(found), !Array.isArray(found)];
    if (notice.hidden) rows = found;
    else notice.textContent = found;
    list.update();
  });
  return [notice, list];
}

function cell({ kind, field, show }, row) {
  const node = h(`td${kind}`, {}, show(row[field], row));
  if (node.textContent.length > 36) node.title = node.textContent.slice(0, 2000);
  return node;
}

/** A line through points with x and y from 0 to 1. A point without y is a gap. */
function curve(kind, points) {
  const runs = [[]];
  for (const [x, y] of points) y == null ? runs.push([]) : runs.at(-1).push([x.toFixed(4), (1 - y).toFixed(4)]);
  const paths = runs.filter((run) => run.length).map((run) => [
    h("path.area", { d: `M${run[0][0]},1L${run.join("L")}V1Z` }),
    h("path.line", { d: `M${run.join("L")}h0` }),
  ]);
  return h(kind, { viewBox: "0 0 1 1", preserveAspectRatio: "none", "aria-hidden": "true" }, paths);
}

export function trend(values, tone) {
  const top = Math.max(1, ...values);
  return curve(`svg.trend.${tone}`, values.map((value, index) => [index / Math.max(1, values.length - 1), value && value / top]));
}

/** A chart of [time, value] pairs. The pointer and the arrow keys choose a point. */
export function chart(title, tone, read) {
  let [points, chosen, begin, span] = [[], null, 0, 1];
  const [value, plot] = [h("span.number"), h(`div.plot.${tone}`, { tabindex: 0, role: "img" })];
  const percent = (share) => `${100 * share}%`;

  function draw() {
    if (!points.length) return plot.replaceChildren(h("p.empty", (plot.ariaLabel = "There is no data yet.")));
    span = Math.max(10_000, points.at(-1)[0] - points[0][0]);
    begin = points.at(-1)[0] - span;
    const most = Math.max(2, ...points.map((point) => point[1]));
    const top = [1, 2, 3, 4, 6, 8, 10].map((step) => step * 10 ** Math.floor(Math.log10(most))).find((step) => step >= most);
    const [time, height] = points[chosen] ?? points.at(-1);
    const axes = ["start", "middle", "end"].map((anchor, step) => [
      h("line", { x2: "100%", y1: percent(step / 2), y2: percent(step / 2) }),
      h("text", { x: -10, y: percent(step / 2), dy: 4, "text-anchor": "end" }, compact.format(top * (1 - step / 2))),
      h("text", { x: percent(step / 2), y: "100%", dy: 20, "text-anchor": anchor }, clock(begin + (span * step) / 2)),
    ]);
    const dot = height != null && h("circle", { r: 4.5, cx: percent((time - begin) / span), cy: percent(1 - height / top) });
    plot.replaceChildren(h("svg", axes, curve("svg", points.map(([x, y]) => [(x - begin) / span, y && y / top])), dot));
    const moment = h("span.dim", chosen == null ? "" : `${clock(time)} · `);
    value.replaceChildren(moment, h("b", figure({ height }, "height")));
    plot.ariaLabel = `${title}: ${height == null ? "unknown" : number(height)} at ${clock(time)}`;
  }

  const choose = (index) => { if (index !== chosen) { chosen = index; draw(); } };
  plot.onpointerleave = plot.onblur = () => choose(null);
  plot.onpointermove = ({ clientX }) => {
    const time = begin + (span * (clientX - plot.getBoundingClientRect().left)) / plot.clientWidth;
    const distances = points.map((point) => Math.abs(point[0] - time));
    choose(distances.indexOf(Math.min(...distances)));
  };
  plot.onkeydown = ({ key }) => {
    const [step, last] = [{ ArrowLeft: -1, ArrowRight: 1 }[key], points.length - 1];
    if (step) choose(Math.max(0, Math.min(last, (chosen ?? last) + step)));
  };
  return live(h("section.card", h("div.bar", h("h2", title), value), plot), (reading) => { points = read(reading); draw(); });
}
