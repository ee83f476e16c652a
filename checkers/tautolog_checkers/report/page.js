"use strict";
// Draws the scene. Horizontal: the time, or the position in the history. Two canvases share one range; nothing is fetched, nothing is stored.
(() => {
  const scene = JSON.parse(document.getElementById("scene").textContent);
  const $ = (id) => document.getElementById(id);
  const digits = new Map([..."ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"].map((c, d) => [c.charCodeAt(0), d]));
  const column = (text) => {  // five bits a digit, the least first; the sixth says that more follow; odd numbers are negative
    const values = [];
    for (let i = 0, value = 0, unit = 1; i < text.length; i++) {
      const digit = digits.get(text.charCodeAt(i));
      value += (digit & 31) * unit;
      if (digit & 32) unit *= 32;
      else { values.push(value % 2 ? -(value + 1) / 2 : value / 2); value = 0; unit = 1; }
    }
    return Float64Array.from(values);
  };
  for (const name of ["length", "process", "type", "function", "key"]) if (name in scene) scene[name] = column(scene[name]);
  const sums = (deltas) => { let at = 0; return Float64Array.from(deltas, (d) => (at += d)); };
  scene.order = sums(column(scene.order));
  const position = sums(column(scene.call)), n = position.length;
  const index = scene.index ? sums(column(scene.index)) : position;
  const seconds = scene.time && sums(column(scene.time)).map((t) => t * scene.unit / 1e9);
  // The axis. `at` is the place of an event on it. An event has the width `tick`: in time it is an instant.
  let timed, at, tick, size, least, call, end;
  const useAxis = (time) => {
    timed = time; tick = time ? 0 : 1;
    at = time ? (p) => seconds[Math.max(0, Math.min(p, scene.size - 1))] : (p) => p;
    size = at(Math.max(scene.size, 1)); least = time ? 10 * scene.unit / 1e9 : 8;
    call = position.map((p) => at(p));
    end = position.map((p, i) => scene.length[i] < 0 ? Infinity : at(p + scene.length[i]));
  };
  useAxis(Boolean(seconds));
  const SENT = 0, POLLED = 1, PROCESSED = 2;
  const parts = (scene.partitions || []).map((p) => {
    const run = column(p.run);
    return { ...p, operation: sums(column(p.operation)), offset: sums(column(p.offset)), kind: run.map((x) => x % 3), count: run.map((x) => Math.floor(x / 3)) };
  });
  const keys = scene.keys || [];
  const TYPE = ["ok", "failed", "unknown"];
  $("name").textContent = document.title;

  // ---- which operations belong to which row, in the order of their beginning
  const rows = scene.processes.map(() => []);
  for (let i = 0; i < n; i++) rows[scene.process[i]].push(i);
  // A row is parallel if it is a program with several open operations. Its bars overlap, so the answers are drawn apart.
  const parallel = rows.map((list) => list.some((i, j) => j > 0 && position[i] < position[list[j - 1]] + scene.length[list[j - 1]]));
  const runsOf = new Map();  // operation -> [[key, run], …]
  parts.forEach((p, k) => p.operation.forEach((o, r) => { if (!runsOf.has(o)) runsOf.set(o, []); runsOf.get(o).push([k, r]); }));
  const valueAt = parts.map((p) => {
    const found = new Map(); let place = 0;
    if (p.values.length) for (const [first, many] of p.offsets) for (let j = 0; j < many; j++) found.set(first + j, p.values[place++]);
    return found;
  });

  // ---- state
  const view = { from: 0, to: size, key: -1, process: -1, anomaly: "", marked: new Map(), named: [], near: null };
  let illegal = new Set(scene.illegal), supporting = new Set(scene.supporting);
  const option = (select, value, text) => { const o = document.createElement("option"); o.value = value; o.textContent = text; select.append(o); };
  option($("key"), -1, keys.length ? "every key" : "—");
  keys.forEach((key, k) => option($("key"), k, key));
  option($("process"), -1, "every lane");
  scene.processes.forEach((name, p) => option($("process"), p, name));
  option($("anomaly"), "", "every class");
  scene.classes.forEach((c) => option($("anomaly"), c.name, `${c.name} (${c.count})`));
  for (const [id, needed] of [["key", keys.length], ["axis", seconds], ["anomaly", scene.classes.length]]) $(id).parentElement.hidden = !needed;
  const records = ["gridtitle", "grid", "gridlegend"].map($);
  for (const element of records) element.hidden = !parts.length;
  if (scene.headline.offsets.length) $("rowstitle").before(...records);  // many lanes would push the record off the first screen

  const css = (name) => getComputedStyle(document.documentElement).getPropertyValue(name).trim();
  let paint = {};
  const colours = () => { for (const c of ["ink", "soft", "line", "paper", "card", "ok", "fail", "info", "bad", "good", "mark", "poll", "work", "onfail"]) paint[c] = css("--" + c); };
  const READS = ["poll", "read", "get", "dequeue", "pop", "consume", "share-fetch"], WORK = ["process", "dead-letter", "effect"];
  const OTHER = ["assign", "assigned", "subscribe", "unsubscribe", "seek", "commit", "committed", "share-acknowledge", "close", "crash"];
  const colourOf = scene.functions.map((f) => READS.includes(f) ? "poll" : WORK.includes(f) ? "work" : OTHER.includes(f) ? "ink" : "ok");
  const colour = (i) => scene.type[i] === 1 ? "fail" : scene.type[i] === 2 ? "info" : colourOf[scene.function[i]];
  const fill = (i) => paint[colour(i)];
  const used = new Set(Array.from(position, (_, i) => colour(i)));
  const listed = (c) => scene.functions.filter((_, f) => colourOf[f] === c).slice(0, 3).join(", ");
  const legend = [...["ok", "work", "poll", "ink"].map((c) => [c, c === "ink" ? "commit, assignment" : listed(c)]), ["fail", "failed"], ["info", "unknown"]].filter(([c]) => used.has(c));
  if (parallel.includes(true)) legend.push(["ok", "waiting", "pale"]);
  if (scene.marks.length) legend.push(["mark", scene.lanes.join() === "faults" ? "fault" : "fault or broker event"]);
  if (scene.down.length) legend.push(["mark", "down", "pale"]);
  if (scene.classes.length) legend.push(["bad", "shows the anomaly", "solid"]);
  if (illegal.size) legend.push(["bad", "not allowed next", "dashed"]);
  if (supporting.size) legend.push(["ink", "supporting", "solid"]);
  if (scene.order.length) legend.push(["good", "order of effect"]);
  const explain = (parent, entries) => {
    for (const [c, text, style] of entries) {
      const span = document.createElement("span"), box = document.createElement("i");
      if (style === "solid" || style === "dashed") box.style.cssText = `border: ${c === "ink" ? 1 : 2}px ${style} var(--${c}); width: 18px; height: 11px`;
      else box.style.cssText = `background: var(--${c}); opacity: ${style === "pale" ? 0.25 : 1}`;
      span.append(box, text); parent.append(span);
    }
  };
  explain($("legend"), legend);
  const sentAs = (type) => parts.some((p) => p.operation.some((i, r) => p.kind[r] === SENT && scene.type[i] === type));
  explain($("gridlegend"), [["ok", "sent: a bar from the call to the answer"], ["work", "processed: a dot"], ["poll", "polled: an upright line"]]
    .filter((_, e) => parts.some((p) => p.kind.includes([SENT, PROCESSED, POLLED][e])))
    .concat([["fail", "the send failed"], ["info", "sent, result unknown"]].filter((_, e) => sentAs(e + 1))));

  // ---- canvases
  const gutter = 92, laneHeight = 26;
  let tall = 24;
  const prepare = (canvas, height) => {
    const ratio = window.devicePixelRatio || 1, width = canvas.clientWidth;
    canvas.style.height = height + "px";
    if (canvas.width !== Math.round(width * ratio) || canvas.height !== Math.round(height * ratio)) {
      canvas.width = Math.round(width * ratio); canvas.height = Math.round(height * ratio);
    }
    const pen = canvas.getContext("2d");
    pen.setTransform(ratio, 0, 0, ratio, 0, 0); pen.clearRect(0, 0, width, height);
    pen.font = "12px system-ui, sans-serif"; pen.textBaseline = "middle";
    return [pen, width, height];
  };
  const fit = (pen, text, width) => {  // cut where it is too long; `fillText` would squeeze it
    if (pen.measureText(text).width <= width) return text;
    let low = 0, high = text.length;
    while (low < high) { const mid = (low + high + 1) >> 1; if (pen.measureText(text.slice(0, mid) + "…").width <= width) low = mid; else high = mid - 1; }
    return text.slice(0, low) + "…";
  };
  const scale = (width) => (width - gutter) / (view.to - view.from);
  const xOf = (place, width) => gutter + (place - view.from) * scale(width);
  const touches = (i, key) => key < 0 || (parts.length ? (runsOf.get(i) || []).some(([k]) => k === key) : !scene.key || scene.key[i] === key);
  const firstFrom = (p, place) => {  // the first of a row that may still be visible
    const list = rows[p];
    let low = 0, high = parallel[p] ? 0 : list.length;
    while (low < high) { const mid = (low + high) >> 1; if (call[list[mid]] < place) low = mid + 1; else high = mid; }
    return Math.max(0, low - 1);
  };
  const visibleRows = () => view.process < 0 ? scene.processes.map((_, p) => p) : [view.process];
  const following = scene.marks.map(() => null);  // where the next mark of the same lane stands
  const latest = new Map();
  scene.marks.forEach(([lane, p], m) => { if (latest.has(lane)) following[latest.get(lane)] = p; latest.set(lane, m); });
  const placeOfRow = new Map();  // process -> [top, height]; rows that show something are tall, the others share what is left
  // Where there are many processes, those that show nothing share rows with others that come before or after them.
  const tracks = (shown, told) => {
    if (shown.length <= 40) return shown.map((p) => [p]);
    const shared = [], free = [];
    const span = (p) => [call[rows[p][0]], Math.min(end[rows[p][rows[p].length - 1]], size)];
    for (const p of shown.filter((p) => !told.has(p)).sort((a, b) => span(a)[0] - span(b)[0])) {
      const [first, last] = span(p);
      let t = free.findIndex((stop) => stop < first);
      if (t < 0) { t = free.length; shared.push([]); }
      shared[t].push(p); free[t] = last;
    }
    return shown.filter((p) => told.has(p)).map((p) => [p]).concat(shared);
  };
  const layOut = () => {
    const shown = visibleRows(), told = new Set([...view.marked.keys(), ...illegal].map((i) => scene.process[i]));
    const list = tracks(shown, told), own = list.filter(([p]) => told.has(p)).length;
    tall = list.length * 32 <= room && !view.named.length ? 32 : 26;
    const roomy = list.length * tall <= room;
    const small = roomy ? tall : Math.max(3, Math.min(20, (room - own * tall) / Math.max(1, list.length - own)));
    let y = scene.lanes.length * laneHeight + 4;
    placeOfRow.clear(); labels.length = 0;
    for (const track of list) {
      const h = told.has(track[0]) ? tall : small;
      for (const p of track) placeOfRow.set(p, [y, h]);
      labels.push([track.length > 1 ? `${track.length} lanes` : scene.processes[track[0]], y, h]);
      y += h;
    }
    return y;
  };
  const labels = [];  // [text, top, height] of each row
  const room = parts.length ? 230 : 440;

  const drawRows = () => {
    const bottom = layOut();
    const [pen, width, height] = prepare($("rows"), bottom + 18);
    pen.fillStyle = paint.mark;
    scene.lanes.forEach((name, l) => pen.fillText(fit(pen, name, gutter - 12), 8, l * laneHeight + laneHeight / 2));
    let free = 0;
    for (const [text, y, h] of labels) {
      pen.fillStyle = paint.line; if (h >= 6) pen.fillRect(gutter, y + h - 0.5, width - gutter, 0.5);
      if (y + h / 2 >= free || h === tall) { pen.fillStyle = h === tall ? paint.ink : paint.soft; pen.fillText(fit(pen, text, gutter - 12), 8, y + h / 2); free = y + h / 2 + 13; }
    }
    pen.save(); pen.beginPath(); pen.rect(gutter, 0, width - gutter, height); pen.clip();
    shade(pen, width, bottom);
    for (let m = 0; m < scene.marks.length; m++) {
      const [lane, p, text] = scene.marks[m], x = xOf(at(p) + tick / 2, width);
      if (x < gutter - 2 || x > width) continue;
      pen.fillStyle = paint.mark; pen.globalAlpha = 0.3; pen.fillRect(x, 0, 1, bottom); pen.globalAlpha = 1;
      pen.fillRect(x - 2, lane * laneHeight + 5, 4, laneHeight - 10);
      const free = Math.min(width, following[m] === null ? width : xOf(at(following[m]) + tick / 2, width)) - x - 8, wide = pen.measureText(text).width, word = text.split(" ")[0];
      const kept = wide <= free ? text : wide / 2 > free ? (pen.measureText(word).width <= free ? word : "")
        : text.slice(0, Math.floor(text.length * free / wide) - 1) + "…";
      if (kept.length > 2) pen.fillText(kept, x + 6, lane * laneHeight + laneHeight / 2);
    }
    const written = [...placeOfRow.keys()].map((p) => drawRow(pen, p, width));
    drawOrder(pen, width);
    for (const row of written) write(pen, width, row);
    pen.restore();
    axis(pen, width, bottom);
  };
  const shade = (pen, width, height) => {
    pen.fillStyle = paint.mark; pen.globalAlpha = 0.09;
    for (const [from, to] of scene.down) pen.fillRect(xOf(at(from) + tick / 2, width), 0, (at(to) - at(from)) * scale(width), height);
    pen.globalAlpha = 1;
  };
  const drawRow = (pen, p, width) => {  // draws the bars, and returns the words and the markers that belong on them
    const [top, full] = placeOfRow.get(p), gap = full >= 24 ? 5 : full >= 9 ? 2 : 0.5;
    const list = rows[p], y = top + gap, h = full - 2 * gap, framed = [], words = [], markers = [];
    let edge = -1, waited = -1;  // how far the row is painted: each pixel is painted once, however many operations it has
    const label = (i, x0, x1, left) => {
      if (x1 - x0 <= 46 || h <= 9) return;
      const faded = !view.marked.has(i) && !touches(i, view.key);
      const ink = faded ? paint.soft : scene.type[i] === 2 ? paint.ink : scene.type[i] === 1 ? paint.onfail : paint.paper;
      words.push({ i, x: x0 + left, end: Math.min(x1, width) - 2, y: y + h / (scene.order.length ? 2.6 : 2), ink, alpha: faded ? 0.6 : 1 });
    };
    for (let j = firstFrom(p, view.from); j < list.length && call[list[j]] <= view.to; j++) {
      const i = list[j], next = parallel[p] || j + 1 === list.length ? size : call[list[j + 1]] - 0.3 * tick;
      const stop = Math.min(end[i], next) + 0.7 * tick;
      if (stop < view.from) continue;
      const x0 = Math.max(gutter - 2, xOf(call[i], width)), x1 = Math.max(x0 + 1.5, Math.min(width + 4, xOf(stop, width)));
      if (view.marked.has(i) || supporting.has(i) || illegal.has(i)) { framed.push([i, x0, x1]); continue; }
      const strong = touches(i, view.key);
      pen.fillStyle = fill(i);
      if (parallel[p]) {
        pen.globalAlpha = 0.2;
        if (x1 > waited) { const from = Math.max(x0, waited); pen.fillRect(from, y, x1 - from, h); waited = x1; }
        if (Math.abs(x1 - edge) < 0.5) continue;
        edge = x1; pen.globalAlpha = strong ? 0.9 : 0.25; pen.fillRect(x1 - 1.5, y, 1.5, h);
      } else if (x1 > edge) {
        edge = x1 + 0.5; pen.globalAlpha = !strong ? 0.2 : scene.type[i] === 2 ? 0.55 : 0.9; pen.fillRect(x0, y, x1 - x0, h);
        label(i, x0, x1, 4);
      }
    }
    for (const [i, x0, x1] of framed) {
      pen.globalAlpha = scene.type[i] === 2 ? 0.55 : 0.9; pen.fillStyle = fill(i); pen.fillRect(x0, y, x1 - x0, h);
      const bad = view.marked.has(i) || illegal.has(i);
      pen.globalAlpha = 1; pen.strokeStyle = bad ? paint.bad : paint.ink; pen.lineWidth = bad ? 2 : 1;
      pen.setLineDash(illegal.has(i) ? [4, 3] : []);
      pen.strokeRect(x0 - 1, y - 1, Math.max(4, x1 - x0 + 2), h + 2); pen.setLineDash([]);
      if (numbered(i)) markers.push({ i, x: x0 - 1, y: y + h / 2 });
      label(i, x0, x1, 4);
    }
    pen.globalAlpha = 1;
    return { words, markers };
  };
  const write = (pen, width, { words, markers }) => {  // close markers move apart, and a text ends before the next marker or text
    let edge = width + 8;
    for (const marker of [...markers].reverse()) edge = marker.x = Math.min(marker.x, edge - MARKER);
    edge = gutter - 8;
    for (const marker of markers) edge = marker.x = Math.max(marker.x, edge + MARKER);
    for (const word of words) word.x = Math.max(word.x, (markers.find(({ i }) => i === word.i)?.x ?? -Infinity) + 12);
    words.sort((a, b) => a.x - b.x).forEach(({ i, x, end, y, ink, alpha }, w) => {
      const others = markers.filter((marker) => marker.i !== i && marker.x + MARKER > x).map((marker) => marker.x - 10);
      const room = Math.min(end, (words[w + 1]?.x ?? Infinity) - 4, ...others) - x;
      pen.globalAlpha = alpha; pen.fillStyle = ink;
      if (room > 24) pen.fillText(fit(pen, brief(i), room), x, y);
    });
    pen.globalAlpha = 1;
    for (const { i, x, y } of markers) badge(pen, i, x, y);
  };
  const MARKER = 17;  // the room of a marker
  const numbered = (i) => view.marked.has(i) && view.marked.size <= 12;
  const badge = (pen, i, x, y) => {  // the number that an operation has in the words above
    pen.globalAlpha = 1; pen.fillStyle = paint.bad; pen.beginPath(); pen.arc(x, y, 8, 0, 7); pen.fill();
    pen.fillStyle = paint.paper; pen.textAlign = "center"; pen.fillText(String(view.marked.get(i)), x, y); pen.textAlign = "start";
  };
  const drawOrder = (pen, width) => {  // the linearization: each operation takes effect after the one before it
    if (!scene.order.length) return;
    const points = [];
    const margin = view.to - view.from;
    let effect = 0;
    for (const i of scene.order) {
      effect = Math.max(effect, call[i] + 0.3 * tick);
      if (effect > view.to + margin) break;
      const place = placeOfRow.get(scene.process[i]);
      if (place !== undefined && effect >= view.from - margin) points.push([xOf(effect + 0.1 * tick, width), place[0] + place[1] * 0.72]);
      effect += 0.01 * tick;
    }
    pen.lineJoin = "round";
    for (const [colour, line] of [[paint.paper, 4], [paint.good, 2]]) {
      pen.strokeStyle = colour; pen.lineWidth = line; pen.beginPath();
      points.forEach(([x, y], number) => number ? pen.lineTo(x, y) : pen.moveTo(x, y));
      pen.stroke();
    }
    if (points.length > 400) return;
    for (const [x, y] of points) {
      pen.fillStyle = paint.paper; pen.beginPath(); pen.arc(x, y, 4.5, 0, 7); pen.fill();
      pen.fillStyle = paint.good; pen.beginPath(); pen.arc(x, y, 3, 0, 7); pen.fill();
    }
  };
  const round = (raw) => { const unit = 10 ** Math.floor(Math.log10(raw)); return unit * [1, 2, 5, 10].find((k) => k * unit >= raw); };
  const spelled = (place, step) => timed ? place.toFixed(Math.max(0, Math.ceil(-Math.log10(step) - 1e-9))) + " s" : String(Math.round(place));
  const axis = (pen, width, y) => {
    const step = Math.max(tick, round((view.to - view.from) / 10));
    pen.fillStyle = paint.soft;
    for (let k = Math.max(0, Math.ceil(view.from / step)); k * step <= view.to; k++) {
      const x = xOf(k * step, width), text = spelled(k * step, step);
      pen.fillRect(x, y, 1, 4);
      if (x + 3 + pen.measureText(text).width < width) pen.fillText(text, x + 3, y + 10);
    }
    pen.fillText(timed ? "time" : "event", 8, y + 10);
  };

  // ---- offset × time
  const gridBox = { low: 0, high: 1, height: 270 };
  const drawGrid = () => {
    if (!parts.length) return;
    const k = view.key < 0 ? 0 : view.key, p = parts[k];
    const named = view.near && view.near[0] === k ? view.named : [];
    $("gridtitle").textContent = `The records of partition ${keys[k]}${named.length ? ` around offset ${named[0]}` : ""}${scene.every > 1 ? `; of one operation in ${scene.every}` : ""}`;
    gridBox.height = named.length ? 210 : 270;
    const [pen, width, full] = prepare($("grid"), gridBox.height + 18), height = full - 18;
    let low = Infinity, high = -Infinity;
    const inside = [];
    for (let r = 0; r < p.operation.length; r++) {
      const i = p.operation[r], stop = Math.min(end[i], size);
      if (stop < view.from || call[i] > view.to || (view.process >= 0 && scene.process[i] !== view.process)) continue;
      inside.push(r); low = Math.min(low, p.offset[r]); high = Math.max(high, p.offset[r] + p.count[r]);
    }
    if (!inside.length) $("gridtitle").textContent += view.process < 0 ? ": none in this range" : ": none of this lane in this range";
    if (low > high) { low = 0; high = 1; }
    const rim = Math.max(1, (high - low) * 0.04); low -= rim; high += rim;
    if (view.near && view.near[0] === k) [, low, high] = view.near;
    const head = scene.down.length ? 18 : 0;  // a line of its own says who is down
    high += (high - low) * head / (height - head);
    gridBox.low = low; gridBox.high = high;
    const y = (offset) => height - (offset - low) / (high - low) * height;
    const cell = height / (high - low), step = Math.max(1, round((high - low) / (named.length ? 14 : 6)));
    for (let o = Math.max(0, Math.ceil(low / step)) * step; y(o) >= head; o += step) {
      pen.fillStyle = paint.line; pen.fillRect(gutter, y(o), width - gutter, 0.5);
      if (y(o) < head + 6 || y(o) > height - 4 || named.some((one) => Math.abs(one - o) * cell < 13)) continue;
      pen.fillStyle = paint.soft; pen.fillText(fit(pen, "offset " + o, gutter - 8), 8, y(o));
    }
    const lines = [];
    for (const o of named.filter((one) => one > low && one < high)) {
      pen.fillStyle = paint.bad; pen.globalAlpha = 0.12; pen.fillRect(0, y(o) - Math.max(7, cell / 2), width, Math.max(14, cell)); pen.globalAlpha = 1;
      if (lines.some((line) => Math.abs(line - y(o)) < 13)) continue;
      lines.push(y(o)); pen.fillText(fit(pen, "offset " + o, gutter - 8), 8, y(o));
    }
    pen.save(); pen.beginPath(); pen.rect(gutter, 0, width - gutter, height); pen.clip();
    shade(pen, width, height);
    let free = gutter;
    for (const [from, to, who] of [...scene.down].sort((a, b) => a[0] - b[0])) {
      const x = Math.max(free, xOf(at(from) + tick / 2, width)) + 6, text = who + " is down", stop = x + pen.measureText(text).width;
      if (stop < Math.min(width, xOf(at(to), width))) { pen.fillText(text, x, 10); free = stop; }
    }
    for (const [, mark] of scene.marks) {
      if (at(mark) < view.from || at(mark) > view.to) continue;
      pen.fillStyle = paint.mark; pen.globalAlpha = 0.25; pen.fillRect(xOf(at(mark) + tick / 2, width), 0, 1, height);
    }
    pen.beginPath(); pen.rect(gutter, head, width - gutter, height - head); pen.clip();
    const half = Math.max(1.2, Math.min(6, cell * 0.33)), told = [], badges = new Map();
    let labelled = 400;
    for (const r of inside.filter((r) => !view.marked.has(p.operation[r])).concat(inside.filter((r) => view.marked.has(p.operation[r])))) {
      const i = p.operation[r], marked = view.marked.has(i), first = p.offset[r], last = first + p.count[r] - 1;
      if (last < low - 1 || first > high + 1) continue;
      const x1 = Math.max(xOf(call[i], width) + 3, xOf(Math.min(end[i], size) + 0.7 * tick, width));
      const x0 = p.kind[r] === SENT ? xOf(call[i], width) : x1 - 3;
      const top = Math.max(-9, y(last) - half), foot = Math.min(height + 9, y(first) + half);
      pen.globalAlpha = 0.8; pen.fillStyle = marked && !named.length ? paint.bad : p.kind[r] === POLLED && !scene.type[i] ? paint.poll : fill(i);
      if (p.kind[r] === PROCESSED) { pen.beginPath(); pen.arc(x1, y(first), Math.min(3.5, half + 0.3), 0, 7); pen.fill(); }
      else if (p.kind[r] === POLLED || cell < 5) pen.fillRect(x0, top, x1 - x0, Math.max(2.4, foot - top));
      for (let o = Math.max(first, Math.ceil(low)); cell >= 5 && o <= Math.min(last, high); o++) {
        const meant = marked && (!named.length || named.includes(o)), value = valueOf(i, k, o);
        if (p.kind[r] === SENT) pen.fillRect(x0, y(o) - half, x1 - x0, 2 * half);
        if (meant) told.push([i, x0, x1, o, value, p.kind[r]]);
        else if (!named.length && cell > 11 && value !== undefined && x1 - x0 > 30 && labelled-- > 0) told.push([-1, x0, x1, o, value]);
      }
      const distance = named.length ? Math.max(first - named[0], named[0] - last, 0) : 0;
      if (marked && !(badges.get(i)?.distance <= distance)) badges.set(i, { distance, x0, x1, offset: distance || !named.length ? first : named[0] });
    }
    pen.globalAlpha = 1; pen.fillStyle = paint.bad;
    const taken = [], notes = [], values = [];
    for (const [i, x0, x1, o, value, kind] of told) {
      if (i >= 0) { pen.fillRect(x0, y(o) - half, x1 - x0, 2 * half); taken.push([x0, y(o) - half, x1, y(o) + half]); }
      if (value === undefined) continue;
      if (named.length) notes.push({ i, x0, x1, y: y(o), text: `${verb(i, kind)} record ${value}` });
      else if (cell >= 11) values.push({ i, x0, x1, y: y(o), text: value });
    }
    for (const [i, { x0, x1, offset }] of badges) if (numbered(i) && !notes.some((note) => note.i === i)) notes.push({ i, x0, x1, y: y(offset), text: "" });
    const frame = [gutter, head, width, height];
    for (const note of notes.sort((a, b) => a.x0 - b.x0 || a.i - b.i)) drawNote(pen, note, frame, taken);
    pen.strokeStyle = paint.card; pen.lineWidth = 4; pen.lineJoin = "round";
    for (const { i, x0, x1, y, text } of values.sort((a, b) => b.i - a.i)) {
      const kept = fit(pen, text, 170), box = take([x1 + 6, x0 - 6 - pen.measureText(kept).width].map((x) => [x, y - 5.4, x + pen.measureText(kept).width, y + 5.4]), frame, taken);
      pen.fillStyle = i < 0 ? paint.ink : paint.bad;
      if (box) { pen.strokeText(kept, box[0], y); pen.fillText(kept, box[0], y); }
    }
    pen.restore();
    axis(pen, width, height);
  };
  const take = (boxes, frame, taken) => {  // the first box [left, top, right, bottom] that is in the frame and still free
    const box = boxes.find((a) => a[0] >= frame[0] && a[1] >= frame[1] && a[2] <= frame[2] && a[3] <= frame[3]
      && taken.every((b) => a[2] + 4 <= b[0] || b[2] + 4 <= a[0] || a[3] <= b[1] || b[3] <= a[1]));
    if (box) taken.push(box);
    return box;
  };
  // A marker and its text are one piece, so that no text seems to belong to another marker. A line ties the piece to its bar.
  const drawNote = (pen, note, frame, taken) => {
    const within = (value, least, most) => Math.max(least, Math.min(most, value));
    const text = fit(pen, note.text, 170), indent = numbered(note.i) ? 21 : 7, wide = text ? indent + pen.measureText(text).width + 7 : 18;
    const y = within(note.y, frame[1] + 9, frame[3] - 9), x0 = within(note.x0, frame[0], frame[2]), x1 = within(note.x1, frame[0], frame[2]);
    const places = [[x0 - 8 - wide, y], [x1 + 8, y]];
    for (let away = 21; away < frame[3]; away += 21)
      for (const x of [x0 - 7, x0 + 9 - wide]) for (const line of [y - away, y + away]) places.push([within(x, frame[0], frame[2] - wide), line]);
    const box = take(places.map(([x, line]) => [x, line - 9, x + wide, line + 9]), frame, taken);
    if (!box) return;
    const [x] = box, line = box[1] + 9, tied = within(x + 9, x0 + 1, x1 - 1);
    pen.strokeStyle = paint.bad; pen.lineWidth = 1; pen.fillStyle = paint.card;
    pen.beginPath(); pen.moveTo(tied, y); pen.lineTo(within(tied, x + 9, x + wide - 9), line); pen.stroke();
    pen.beginPath(); pen.roundRect(x, line - 9, wide, 18, 9); pen.fill(); pen.stroke();
    pen.fillStyle = paint.bad;
    if (text) pen.fillText(text, x + indent, line);
    if (numbered(note.i)) badge(pen, note.i, x + 9, line);
  };

  // ---- words
  const verb = (i, kind) => scene.functions[scene.function[i]] === "dead-letter" ? "dead-lettered" : ["sent", "polled", "processed"][kind];
  const brief = (i) => {
    const label = scene.labels[i], f = scene.functions[scene.function[i]];
    if (label !== undefined) return label;
    return f + " " + (runsOf.get(i) || []).map(([k, r]) => {
      const p = parts[k], first = p.offset[r], many = p.count[r];
      const value = many === 1 ? valueOf(i, k, first) : undefined;
      return `${keys[k]}:${first}${many > 1 ? "…" + (first + many - 1) : ""}${value === undefined ? "" : "=" + value}`;
    }).join(" ");
  };
  const describe = (i) => `operation ${index[i]}, ${scene.processes[scene.process[i]]}, ${TYPE[scene.type[i]]}\n${brief(i)}`;

  const valueOf = (i, k, offset) => {  // what an operation said of an offset: where several values are claimed, its own or none
    const own = scene.claims && scene.claims[i];
    const claimed = own && own.find(([key, where]) => key === k && where === offset);
    const value = claimed ? claimed[2] : valueAt[k].get(offset);
    return value === undefined || value === null ? undefined : String(value);
  };

  // ---- moving
  let due = false;
  const range = () => {
    const step = (view.to - view.from) / 100, [from, to, whole] = [Math.max(0, view.from), Math.min(size, view.to), size].map((place) => spelled(place, step));
    return `${from} – ${to} of ${whole}${timed ? "" : " events"}`;
  };
  const draw = () => { if (!due) { due = true; requestAnimationFrame(() => { due = false; colours(); drawRows(); drawGrid(); $("range").textContent = range(); }); } };
  const look = (from, to) => {
    const width = Math.max(least, Math.min(to - from, size * 1.2 + 2 * tick));
    from = Math.max(-width * 0.1, Math.min((from + to) / 2 - width / 2, size - width * 0.85));
    view.from = from; view.to = from + width; draw();
  };
  const zoom = (factor, around) => {
    const centre = around ?? (view.from + view.to) / 2;
    look(centre - (centre - view.from) * factor, centre + (view.to - centre) * factor);
  };
  const pan = (part) => { const d = (view.to - view.from) * part; look(view.from + d, view.to + d); };
  const all = () => { view.near = null; look(-0.01 * size, 1.02 * size); };
  // The numbers in the drawing stand for the rows of the list above it, so both always show the same anomaly.
  const list = (finding) => {
    const isHeadline = finding === scene.headline, chosen = $("chosen");
    if ($("evidence")) $("evidence").hidden = !isHeadline;
    chosen.hidden = isHeadline;
    illegal = new Set(isHeadline ? scene.illegal : []); supporting = new Set(isHeadline ? scene.supporting : []);
    document.querySelector("button[aria-current]")?.removeAttribute("aria-current");
    if (isHeadline) return;
    finding.button.setAttribute("aria-current", "true");
    chosen.querySelector("h2").textContent = `${finding.name}: ${finding.button.textContent}`;
    const table = chosen.querySelector("table"), unlisted = finding.operations.length - finding.rows.length;
    table.replaceChildren();
    finding.rows.forEach((cells, number) => {
      const row = table.insertRow();
      row.insertCell().appendChild(document.createElement("i")).textContent = number + 1;
      for (const cell of cells) row.insertCell().textContent = cell;
    });
    chosen.querySelector(".more").textContent = unlisted ? `${unlisted} more` : "";
  };
  const show = (finding) => {
    const { operations: inOrder, key, offsets } = finding;
    list(finding);
    view.marked = new Map(inOrder.map((i, number) => [i, number + 1]));
    view.key = key; $("key").value = key;
    if (inOrder.some((i) => scene.process[i] !== view.process)) $("process").value = view.process = -1;  // a lane would hide them
    view.named = offsets; view.near = null;
    const k = Math.max(key, 0), runs = inOrder.flatMap((i) => runsOf.get(i) || []).filter((run) => run[0] === k);
    const wanted = offsets.length ? offsets : runs.map(([, r]) => parts[k].offset[r]);
    if (wanted.length && (key >= 0 || !offsets.length)) {  // the main offset, and those of the others that are near enough to be told apart
      const close = wanted.filter((o) => Math.abs(o - wanted[0]) <= 30);
      view.near = [k, Math.max(-0.9, Math.min(...close) - 3.6), Math.max(...close) + 3.6];
    }
    if (!inOrder.length) return look(-0.01 * size, 1.02 * size);
    const from = call[inOrder[0]], to = inOrder.reduce((last, i) => Math.max(last, end[i] < Infinity ? end[i] : at(position[i] + 200)), from);
    const margin = Math.max((to - from) * 0.12, timed ? size / 50 : 10);
    look(from - margin, to + margin);
  };
  // A lane may have nothing in the present range, partition or offsets. Then the view moves to what it has.
  const showLane = (lane) => {
    view.process = lane;
    if (lane < 0) return draw();
    const isInRange = (i) => end[i] >= view.from && call[i] <= view.to;
    const shownKey = () => Math.max(view.key, 0);
    const runsIn = (i) => (runsOf.get(i) || []).filter(([k]) => k === shownKey());
    const withRecords = rows[lane].filter((i) => runsOf.has(i));
    if (withRecords.length && !withRecords.some((i) => runsIn(i).length)) $("key").value = view.key = runsOf.get(withRecords[0])[0][0];
    const wanted = withRecords.length ? withRecords.filter((i) => runsIn(i).length) : rows[lane];
    const isNear = ([k, r]) => k === view.near[0] && parts[k].offset[r] < view.near[2] && parts[k].offset[r] + parts[k].count[r] - 1 > view.near[1];
    if (view.near && !wanted.some((i) => isInRange(i) && runsIn(i).some(isNear))) view.near = null;
    if (!wanted.length || wanted.some(isInRange)) return draw();
    const from = call[wanted[0]], to = Math.min(end[wanted.at(-1)], size), margin = (to - from) * 0.05 + tick;
    look(from - margin, to + margin);
  };
  // The list of anomalies can be longer than the screen, and a narrow screen has it below the drawing.
  const reveal = () => {
    const chosen = $("chosen"), drawing = document.querySelector("canvas:not([hidden])");
    if (chosen.getBoundingClientRect().top < 0 || drawing.getBoundingClientRect().top > innerHeight - 100) chosen.scrollIntoView();
  };
  const witness = () => show(scene.headline.operations.length || !scene.classes.length ? scene.headline : scene.classes[0].findings[0]);
  $("in").onclick = () => zoom(0.6); $("out").onclick = () => zoom(1.6);
  $("left").onclick = () => pan(-0.4); $("right").onclick = () => pan(0.4);
  $("all").onclick = all;
  $("witness").onclick = witness;
  $("witness").hidden = !scene.headline.operations.length && !scene.classes.length;
  $("axis").onchange = (e) => { useAxis(e.target.value === "time" && Boolean(seconds)); witness(); };
  $("key").onchange = (e) => { view.key = Number(e.target.value); view.near = null; draw(); };
  $("process").onchange = (e) => showLane(Number(e.target.value));
  $("anomaly").onchange = (e) => {
    view.anomaly = e.target.value;
    for (const section of document.querySelectorAll("section[data-class]")) section.hidden = view.anomaly !== "" && section.dataset.class !== view.anomaly;
    const chosen = scene.classes.find((c) => c.name === view.anomaly);
    if (chosen) show(chosen.findings[0]); else witness();
  };
  document.querySelectorAll("section[data-class]").forEach((section) => {
    const found = scene.classes.find((c) => c.name === section.dataset.class);
    section.querySelectorAll("button[data-finding]").forEach((button, number) => {
      const finding = Object.assign(found.findings[number], { button, name: found.name });
      button.onclick = () => { show(finding); reveal(); };
    });
  });
  addEventListener("keydown", (e) => {
    if (e.target.tagName === "SELECT") return;
    const act = { "+": () => zoom(0.6), "=": () => zoom(0.6), "-": () => zoom(1.6), ArrowLeft: () => pan(-0.2), ArrowRight: () => pan(0.2), "0": all, w: witness }[e.key];
    if (act) { act(); e.preventDefault(); }
  });
  const positionAt = (e, canvas) => view.from + (e.clientX - canvas.getBoundingClientRect().left - gutter) / scale(canvas.clientWidth);
  for (const canvas of [$("rows"), $("grid")]) {
    canvas.addEventListener("wheel", (e) => { if (e.shiftKey || Math.abs(e.deltaX) > Math.abs(e.deltaY)) pan((e.deltaX || e.deltaY) / 900); else zoom(e.deltaY > 0 ? 1.18 : 0.85, positionAt(e, canvas)); e.preventDefault(); }, { passive: false });
    let held = null;
    canvas.addEventListener("pointerdown", (e) => { held = { x: e.clientX, from: view.from, to: view.to }; canvas.setPointerCapture(e.pointerId); });
    canvas.addEventListener("pointerup", () => { held = null; });
    canvas.addEventListener("pointermove", (e) => {
      if (held) { const d = (held.x - e.clientX) / scale(canvas.clientWidth); look(held.from + d, held.to + d); }
      else tell(e, canvas);
    });
    canvas.addEventListener("pointerleave", () => { $("tip").hidden = true; });
  }
  const tell = (e, canvas) => {
    const box = canvas.getBoundingClientRect(), here = positionAt(e, canvas), y = e.clientY - box.top, pixel = 1 / scale(canvas.clientWidth);
    let text = "";
    if (canvas.id === "rows") {
      if (y < scene.lanes.length * laneHeight) {
        const lane = Math.floor(y / laneHeight), near = scene.marks.filter((m) => m[0] === lane).sort((a, b) => Math.abs(at(a[1]) - here) - Math.abs(at(b[1]) - here))[0];
        if (near && Math.abs(at(near[1]) - here) < 40 * pixel) text = `${scene.lanes[lane]}: ${near[2]} (event ${near[1]})`;
      } else for (const [p, [top, h]] of placeOfRow) {
        if (y < top || y >= top + h) continue;
        for (let j = firstFrom(p, here - 2 * pixel); j < rows[p].length && call[rows[p][j]] <= here + 2 * pixel; j++)
          if (end[rows[p][j]] + tick + 2 * pixel >= here) text = describe(rows[p][j]);
      }
    } else {
      const k = view.key < 0 ? 0 : view.key, p = parts[k], offset = Math.round(gridBox.low + (1 - y / gridBox.height) * (gridBox.high - gridBox.low));
      let best = -1, distance = Infinity;
      for (let r = 0; r < p.operation.length; r++) {
        const i = p.operation[r], dx = Math.max(call[i] - here, here - Math.min(end[i], size), 0), dy = Math.max(p.offset[r] - offset, offset - p.offset[r] - p.count[r] + 1, 0);
        const d = dx * scale(canvas.clientWidth) + dy * gridBox.height / (gridBox.high - gridBox.low);
        if (d < distance) { distance = d; best = r; }
      }
      if (distance < 30) text = `${verb(p.operation[best], p.kind[best])} offset ${p.offset[best]}${p.count[best] > 1 ? "…" + (p.offset[best] + p.count[best] - 1) : ""}\n${describe(p.operation[best])}`;
    }
    const tip = $("tip");
    tip.hidden = !text; tip.textContent = text;
    tip.style.left = Math.min(e.clientX + 14, innerWidth - tip.offsetWidth - 8) + "px"; tip.style.top = Math.min(e.clientY + 16, innerHeight - tip.offsetHeight - 8) + "px";
  };
  addEventListener("resize", draw);
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", draw);
  witness();
})();
