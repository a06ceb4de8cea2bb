// Draws the data that page.py embeds. Step n is the cluster after n commands; prices are USD a month.
// Strings of the plan become text nodes and attribute values only, never markup.
"use strict";

const LABELLED_MAX = 300; // with more nodes on the map, each is a small square
const PAGE_SIZE = 50; // rows that a list draws at a time
const LEVELS = 5;

const byId = (id) => document.getElementById(id);
const plan = JSON.parse(byId("plan").textContent);
const nodes = new Map(plan.nodes.map((node) => [node.name, node]));
const pods = new Map(plan.nodes.flatMap((node) => node.pods.map((pod) => [pod[0], pod])));
const highestPrice = plan.nodes.reduce((most, node) => Math.max(most, node.price ?? 0), 0);
const groups = new Map();
const state = { step: 0, blocker: null, selected: null };

const whole = new Intl.NumberFormat("en-US", { maximumFractionDigits: 0 }).format;
const counted = (number, what) => `${whole(number)} ${what}${number === 1 ? "" : "s"}`;
const monthly = (usd) => (usd === null ? "price unknown" : `${whole(usd)} USD a month`);
const percent = (share) => `${Math.round(share * 100)}%`;
const share = (part, all) => (all > 0 ? part / all : 0);
const use = (node) => Math.max(share(node.usedCpu, node.cpu), share(node.usedMemory, node.memory));
const isThere = (node) => node.comes <= state.step && state.step < (node.goes ?? Infinity);

// Elements

function element(tag, className, ...children) {
  const made = document.createElement(tag);
  made.className = className;
  made.append(...children);
  return made;
}

function button(className, onClick, ...children) {
  const made = element("button", className, ...children);
  made.addEventListener("click", onClick);
  return made;
}

function bar(filled) {
  const made = element("span", "bar");
  made.style.setProperty("--share", percent(filled));
  return made;
}

const muted = (text) => element("span", "muted", text);
// A line should not break at the hyphens of a name.
const unbroken = (text) => text.split(/( )/).map((word) => (word.includes("-") ? element("span", "name", word) : word));
const terms = (rows) => rows.flatMap(([label, text]) => [element("dt", "", label), element("dd", "", ...unbroken(text))]);

function list(into, items, draw, from = 0) {
  const end = from + PAGE_SIZE;
  into.append(...items.slice(from, end).map((item, index) => draw(item, from + index)));
  if (end < items.length) {
    const showMore = (event) => {
      event.currentTarget.remove();
      list(into, items, draw, end);
    };
    into.append(button("", showMore, `Show more (${whole(items.length - end)} left)`));
  }
  return into;
}

// The cluster at a step. A node that is gone keeps the pods that it had last, for the search.

function hold(node, pod, sign) {
  if (!node || !pod) return;
  if (sign > 0) node.held.add(pod);
  else node.held.delete(pod);
  node.usedCpu += sign * pod[1];
  node.usedMemory += sign * pod[2];
  node.searchText = null;
}

function replay(command, sign) {
  for (const [pod, , to] of command.moves) hold(nodes.get(to), pods.get(pod), sign);
}

function goTo(step) {
  while (state.step < step) replay(plan.commands[state.step++], 1);
  while (state.step > step) replay(plan.commands[--state.step], -1);
  drawPosition();
  drawCommand();
  drawMap();
  drawNode();
}

function sizeAndPrice(some) {
  const there = some.filter(isThere);
  const priced = there.filter((node) => node.price !== null);
  const unpriced = there.length - priced.length;
  const price = unpriced && !priced.length ? null : priced.reduce((sum, node) => sum + node.price, 0);
  const rest = unpriced && priced.length ? ` and ${whole(unpriced)} unpriced` : "";
  return `${counted(there.length, "node")}, ${monthly(price)}${rest}`;
}

function drawPosition() {
  const { step } = state;
  const where = step ? `After ${step} of ${plan.commands.length}` : "Now";
  let doubt = plan.commands[step - 1]?.isEstimate ? " (estimate)" : "";
  if (step && !plan.isSafe) doubt = " (unverified)";
  byId("position").replaceChildren(element("b", "", where), `: ${sizeAndPrice(plan.nodes)}${doubt}`);
  byId("step").value = step;
  byId("previous").disabled = step === 0;
  byId("next").disabled = step === plan.commands.length;
}

function drawCommand() {
  const command = plan.commands[state.step - 1];
  const row = (one, index) =>
    button("row", () => goTo(index + 1), element("b", "", `${index + 1}. ${one.action}`), muted(one.saving));
  const parts = command
    ? [element("h2", "", `${state.step}. ${command.action}`), element("dl", "scroll", ...terms(command.details))]
    : [
        element("h2", "", "Commands, in order"),
        element("p", "muted", plan.commands.length ? plan.estimates : "None."),
        list(element("div", "scroll"), plan.commands, row),
      ];
  byId("command").replaceChildren(...parts);
}

// The map

function matches(node, words) {
  if (state.blocker && !state.blocker.has(node.name)) return false;
  if (!words.length) return true;
  node.searchText ??= [node.name, node.group, node.type, node.zone, node.capacityType]
    .concat(Array.from(node.held, (pod) => pod[0]))
    .join(" ")
    .toLowerCase();
  return words.every((word) => node.searchText.includes(word));
}

function fill(node, colour) {
  if (!isThere(node)) return node.goes === state.step ? "goes" : "absent";
  if (colour !== "use" && node.price === null) return "unpriced";
  const cost = share(node.price, highestPrice);
  const value = { use: use(node), cost: 1 - cost, idle: 1 - cost * (1 - use(node)) }[colour];
  return `level-${Math.max(0, Math.min(LEVELS - 1, Math.floor(value * LEVELS)))}`;
}

function caption(node) {
  if (node.comes > plan.commands.length) return "comes anyway";
  if (!isThere(node)) return node.comes > state.step ? `comes in #${node.comes}` : `gone in #${node.goes}`;
  return `${percent(use(node))} \u00b7 ${node.price === null ? "no price" : `${whole(node.price)} USD`}`;
}

// Names in one cluster differ at the end of their first DNS label.
const shortName = (name) => name.replace(/\.[a-z].*/, "").replace(/^.{3,}(.{13})$/, "\u2026$1");

function drawTile(node, className, isDense) {
  const text = caption(node);
  const look = `${className} ${text} ${isDense}`;
  if (look === node.look) return; // of thousands of tiles, a step changes few
  node.look = look;
  node.tile.className = className;
  node.tile.title = `${node.name}, ${node.type}, ${text}`;
  node.tile.tabIndex = isDense ? -1 : 0; // the keyboard reaches one of many nodes by the search
  node.tile.replaceChildren();
  if (!isDense) node.tile.append(element("span", "", shortName(node.name)), element("span", "", text), bar(use(node)));
}

function drawMap() {
  const words = byId("search").value.toLowerCase().split(/\s+/).filter(Boolean);
  const colour = byId("colour").value;
  const shown = new Set(plan.nodes.filter((node) => matches(node, words)));
  const receivers = new Set(plan.commands[state.step - 1]?.moves.map((move) => move[2]));
  const isDense = shown.size > LABELLED_MAX;
  byId("map").classList.toggle("dense", isDense);
  for (const node of plan.nodes) node.tile.toggleAttribute("hidden", !shown.has(node));
  for (const node of shown) {
    const marks = (receivers.has(node.name) ? " gets" : "") + (node === state.selected ? " selected" : "");
    drawTile(node, `tile ${fill(node, colour)}${marks}`, isDense);
  }
  for (const group of groups.values()) {
    group.box.hidden = !group.nodes.some((node) => shown.has(node));
    group.summary.textContent = sizeAndPrice(group.nodes);
  }
  const kept = state.blocker ? ", kept by the selected blocker" : "";
  byId("found").textContent = words.length || kept ? `${counted(shown.size, "node")} found${kept}` : "";
  drawLegend(colour);
}

function drawLegend(colour) {
  const [from, to] = colour === "use" ? ["0%", "100% requested"] : [whole(highestPrice), monthly(0)];
  const scale = Array.from({ length: LEVELS }, (_, level) => element("i", `level-${level}`));
  const marks = { goes: "goes in this step", gets: "receives pods", absent: "gone or yet to come" };
  byId("legend").replaceChildren(
    element("span", "", `${from} `, ...scale, ` ${to}`),
    ...Object.entries(marks).map(([mark, text]) => element("span", "", element("i", mark), ` ${text}`)),
  );
}

// The selected node, and the blockers

function select(node) {
  state.selected = node;
  drawMap();
  drawNode();
  byId("node").scrollIntoView({ block: "nearest" });
}

function drawNode() {
  const node = state.selected;
  byId("node").hidden = !node;
  if (!node) return;
  const command = plan.commands[node.goes - 1];
  const destinations = new Map(command?.moves.map(([pod, , to]) => [pod, ` \u2192 ${to}`]));
  const facts = [
    command ? ["goes", `in command ${node.goes}, ${command.action}`] : ["stays", node.stays],
    ["machine", [node.type, node.capacityType, node.zone].filter(Boolean).join(", ") || "unknown"],
    ["price", monthly(node.price)],
    ["cpu", `${percent(share(node.usedCpu, node.cpu))} of ${node.cpu / 1000} requested`],
    ["memory", `${percent(share(node.usedMemory, node.memory))} of ${(node.memory / 2 ** 30).toFixed(1)} GiB requested`],
    ["pods", whole(node.held.size)],
  ];
  const row = ([name]) => element("p", "row", name, muted(destinations.get(name) ?? ""));
  byId("node").replaceChildren(
    button("", () => select(null), "Close"),
    element("h2", "", node.name),
    element("dl", "", ...terms(facts)),
    list(element("div", "scroll"), [...node.held], row),
  );
}

function blockerRow(blocker) {
  const kept = new Set(blocker.nodes);
  const toggle = () => {
    state.blocker = state.blocker === kept ? null : kept;
    for (const other of byId("blockers").querySelectorAll(".row")) {
      other.setAttribute("aria-pressed", other === row && state.blocker === kept);
    }
    drawMap();
    byId("found").scrollIntoView({ block: "center" });
  };
  const row = button(
    "row",
    toggle,
    element("b", "", `${blocker.name}: ${blocker.worth}`),
    element("span", "", `Keeps ${counted(kept.size, "node")} (${blocker.reason})`),
    muted(`To lift: ${blocker.remedy}`),
  );
  row.setAttribute("aria-pressed", false);
  return row;
}

// What is drawn once

function drawSummary() {
  document.title = byId("title").textContent = plan.title;
  byId("headline").textContent = plan.headline;
  byId("bound").textContent = plan.boundNote;
  byId("answers").append(...terms(plan.answers));
  const pointer = plan.warnings.length ? [`See ${counted(plan.warnings.length, "warning")} at the end.`] : [];
  list(byId("cautions"), [...plan.cautions, ...pointer], (text) => element("p", "caution", text));
  const totals = [["Before", plan.before], [plan.isSafe ? "After" : "After (unverified)", plan.after]];
  if (plan.bound !== null) totals.push(["Lower bound", plan.bound]);
  for (const [label, usd] of totals) {
    const filled = share(usd, Math.max(plan.before, plan.after));
    byId("totals").append(muted(label), bar(filled), element("span", "", monthly(usd)));
  }
  list(byId("blockers"), plan.blockers, blockerRow).append(plan.blockers.length ? "" : "None.");
  list(byId("warnings"), plan.warnings, (text) => element("p", "row", text));
  byId("warnings").parentElement.hidden = !plan.warnings.length;
}

function addGroup(name) {
  const group = { nodes: [], summary: muted(""), tiles: element("div", "tiles") };
  group.box = element("div", "", element("h2", "", `${name || "no provisioner"} `, group.summary), group.tiles);
  groups.set(name, group);
  return group;
}

function buildMap() {
  for (const node of plan.nodes) {
    Object.assign(node, { held: new Set(), usedCpu: 0, usedMemory: 0, tile: button("tile", () => select(node)) });
    for (const pod of node.pods) hold(node, pod, 1);
    const group = groups.get(node.group) ?? addGroup(node.group);
    group.nodes.push(node);
    group.tiles.append(node.tile);
  }
  const largestFirst = [...groups.values()].sort((a, b) => b.nodes.length - a.nodes.length);
  for (const group of largestFirst) byId("map").append(group.box);
}

drawSummary();
buildMap();
byId("step").max = plan.commands.length;
byId("step").addEventListener("input", (event) => goTo(event.target.valueAsNumber));
byId("previous").addEventListener("click", () => goTo(state.step - 1));
byId("next").addEventListener("click", () => goTo(state.step + 1));
byId("search").addEventListener("input", drawMap);
byId("colour").addEventListener("change", drawMap);
goTo(0);
