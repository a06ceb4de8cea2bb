// Draws the data that page.py embeds. Step n is the cluster after n commands; prices are USD a month.
// Strings from the plan are inserted only as text nodes and attribute values, never as markup.
"use strict";

const MAX_LABELED_NODES = 300; // above this, nodes are drawn as small squares without labels
const MAX_UNSCROLLED_NODES = 30; // on a phone, a longer map gets its own scroll bar
const PAGE_SIZE = 50; // rows added to a list at a time
const LEVELS = 5;

const byId = (id) => document.getElementById(id);
const plan = JSON.parse(byId("plan").textContent);
const nodes = new Map(plan.nodes.map((node) => [node.name, node]));
const pods = new Map(plan.nodes.flatMap((node) => node.pods.map((pod) => [pod[0], pod])));
const highestPrice = plan.nodes.reduce((max, node) => Math.max(max, node.price ?? 0), 0);
const groups = new Map();
const state = { step: 0, blocker: null, selected: null };

const formatInteger = new Intl.NumberFormat("en-US", { maximumFractionDigits: 0 }).format;
const pluralize = (number, noun) => `${formatInteger(number)} ${noun}${number === 1 ? "" : "s"}`;
const monthly = (usd) => (usd === null ? "price unknown" : `${formatInteger(usd)} USD a month`);
const percent = (fraction) => `${Math.round(fraction * 100)}%`;
const ratio = (part, total) => (total > 0 ? part / total : 0);
const utilization = (node) => Math.max(ratio(node.usedCpu, node.cpu), ratio(node.usedMemory, node.memory));
const isPresent = (node) => node.addedIn <= state.step && state.step < (node.removedIn ?? Infinity);

// Elements

function element(tag, className, ...children) {
  const created = document.createElement(tag);
  created.className = className;
  created.append(...children);
  return created;
}

function button(className, onClick, ...children) {
  const created = element("button", className, ...children);
  created.addEventListener("click", onClick);
  return created;
}

function bar(filled) {
  const created = element("span", "bar");
  created.style.setProperty("--share", percent(filled));
  return created;
}

const muted = (text) => element("span", "muted", text);
// A line should not break at the hyphens of a name, and a right-to-left name must not reorder its neighbors.
const keepNamesWhole = (text) => text.split(/( )/).map((word) => (/-|[^ -~]/.test(word) ? element("span", "name", word) : word));
// Messages put commands in backticks. Any other backtick is a user's, and stays as it is.
const COMMAND = /`((?:unmoor|kubectl) [^`]+)`/;
const formatProse = (text) =>
  text.split(COMMAND).flatMap((part, index) => (index % 2 ? element("code", "", ...keepNamesWhole(part)) : keepNamesWhole(part)));
const prose = (tag, className, text) => element(tag, className, ...formatProse(text));
const definitions = (rows) => rows.flatMap(([label, text]) => [element("dt", "", label), prose("dd", "", text)]);

function list(into, items, draw, from = 0) {
  const end = from + PAGE_SIZE;
  into.append(...items.slice(from, end).map((item, index) => draw(item, from + index)));
  if (end < items.length) {
    const showMore = (event) => {
      event.currentTarget.remove();
      list(into, items, draw, end);
    };
    into.append(button("", showMore, `Show more (${formatInteger(items.length - end)} left)`));
  }
  return into;
}

// The cluster at a step. A removed node keeps its last pods, so that the search finds them.

function updatePod(node, pod, sign) {
  if (!node || !pod) return;
  if (sign > 0) node.currentPods.add(pod);
  else node.currentPods.delete(pod);
  node.usedCpu += sign * pod[1];
  node.usedMemory += sign * pod[2];
  node.searchText = null;
}

function replay(step, sign) {
  for (const move of plan.commands[step - 1].moves) {
    const [name, from, to, cpu, memory] = move;
    const source = nodes.get(from);
    if (source && source.removedIn !== step) {
      // The pod only makes room, and its node stays.
      move.evicted ??= [...source.currentPods].find((pod) => pod[0] === name);
      updatePod(source, move.evicted, -sign);
    }
    move.replacement ??= cpu === null ? pods.get(name) : [name, cpu, memory];
    updatePod(nodes.get(to), move.replacement, sign);
  }
}

function goTo(step) {
  while (state.step < step) replay(++state.step, 1);
  while (state.step > step) replay(state.step--, -1);
  drawPosition();
  drawCommand();
  drawMap();
  drawNode();
}

function describeNodes(subset) {
  const present = subset.filter(isPresent);
  const priced = present.filter((node) => node.price !== null);
  const unpriced = present.length - priced.length;
  const price = unpriced && !priced.length ? null : priced.reduce((sum, node) => sum + node.price, 0);
  const suffix = unpriced && priced.length ? ` and ${formatInteger(unpriced)} unpriced` : "";
  return `${pluralize(present.length, "node")}, ${monthly(price)}${suffix}`;
}

function drawPosition() {
  const { step } = state;
  const label = step ? `After ${step} of ${plan.commands.length}` : plan.start;
  let qualifier = plan.commands[step - 1]?.isEstimate ? " (estimate)" : "";
  if (step && !plan.isSafe) qualifier = " (unverified)";
  byId("position").replaceChildren(element("b", "", label), `: ${describeNodes(plan.nodes)}${qualifier}`);
  byId("step").value = step;
  byId("previous").disabled = step === 0;
  byId("next").disabled = step === plan.commands.length;
}

function drawCommand() {
  const command = plan.commands[state.step - 1];
  const row = (item, index) =>
    button("row", () => goTo(index + 1), element("b", "", `${index + 1}. ${item.action}`), muted(item.saving));
  const parts = command
    ? [element("h2", "", `${state.step}. ${command.action}`), element("dl", "scroll", ...definitions(command.details))]
    : [
        element("h2", "", "Commands, in order"),
        element("p", "muted", plan.commands.length ? plan.estimatesNote : "None."),
        list(element("div", "scroll"), plan.commands, row),
      ];
  byId("command").replaceChildren(...parts);
}

// The map

function matches(node, queryTerms) {
  if (state.blocker && !state.blocker.has(node.name)) return false;
  if (!queryTerms.length) return true;
  node.searchText ??= [node.name, node.group, node.type, node.zone, node.capacityType]
    .concat(Array.from(node.currentPods, (pod) => pod[0]))
    .join(" ")
    .toLowerCase();
  return queryTerms.every((term) => node.searchText.includes(term));
}

function fill(node, color) {
  if (!isPresent(node)) return node.removedIn === state.step ? "removed" : "absent";
  if (color !== "utilization" && node.price === null) return "unpriced";
  const cost = ratio(node.price, highestPrice);
  const value = { utilization: utilization(node), cost: 1 - cost, idle: 1 - cost * (1 - utilization(node)) }[color];
  return `level-${Math.max(0, Math.min(LEVELS - 1, Math.floor(value * LEVELS)))}`;
}

function caption(node) {
  if (node.addedIn > plan.commands.length) return "scale-up";
  if (!isPresent(node)) return node.addedIn > state.step ? `added in #${node.addedIn}` : `removed in #${node.removedIn}`;
  return `${percent(utilization(node))} \u00b7 ${node.price === null ? "no price" : `${formatInteger(node.price)} USD`}`;
}

const describeInstance = (node) => `${node.type}${node.capacityType === "spot" ? " spot" : ""}`;

// Tiles leave out the domain of a name such as ip-10-0-1-2.ec2.internal, unless two would then be alike.
const hostName = (name) => name.replace(/\.[a-z].*/, "");
const hasUniqueHosts = new Set(plan.nodes.map((node) => hostName(node.name))).size === nodes.size;

function drawTile(node, className, isDense) {
  const text = caption(node);
  const renderKey = `${className} ${text} ${isDense}`;
  if (renderKey === node.renderKey) return; // a step changes few tiles, so skip the others
  node.renderKey = renderKey;
  node.tile.className = className;
  node.tile.title = `${node.name}, ${node.type}, ${text}`;
  node.tile.tabIndex = isDense ? -1 : 0; // on a dense map, keyboard users search first
  node.tile.replaceChildren();
  if (isDense) return;
  const name = element("b", "", hasUniqueHosts ? hostName(node.name) : node.name);
  const lines = [describeInstance(node), node.zone, text].map((line) => element("span", "", line));
  node.tile.append(name, ...lines, bar(utilization(node)));
}

function drawMap() {
  const queryTerms = byId("search").value.toLowerCase().split(/\s+/).filter(Boolean);
  const color = byId("color").value;
  const shown = new Set(plan.nodes.filter((node) => matches(node, queryTerms)));
  const receivers = new Set(plan.commands[state.step - 1]?.moves.map((move) => move[2]));
  const isDense = shown.size > MAX_LABELED_NODES;
  byId("map").classList.toggle("dense", isDense);
  byId("map").classList.toggle("long", shown.size > MAX_UNSCROLLED_NODES);
  for (const node of plan.nodes) node.tile.toggleAttribute("hidden", !shown.has(node));
  for (const node of shown) {
    const modifiers = (receivers.has(node.name) ? " receiving" : "") + (node === state.selected ? " selected" : "");
    drawTile(node, `tile ${fill(node, color)}${modifiers}`, isDense);
  }
  for (const group of groups.values()) {
    group.box.hidden = !group.nodes.some((node) => shown.has(node));
    group.summary.textContent = describeNodes(group.nodes);
  }
  const suffix = state.blocker ? " for the selected blocker" : "";
  byId("matches").textContent = queryTerms.length || suffix ? `${pluralize(shown.size, "node")} found${suffix}` : "";
  drawLegend(color);
}

function drawLegend(color) {
  const [from, to] = color === "utilization" ? ["0%", "100% requested"] : [formatInteger(highestPrice), monthly(0)];
  const scale = Array.from({ length: LEVELS }, (_, level) => element("i", `level-${level}`));
  const marks = { removed: "removed in this step", receiving: "receives pods", absent: "removed earlier or added later" };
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
  const command = plan.commands[node.removedIn - 1];
  const departures = plan.commands.flatMap(({ moves }, index) =>
    moves.filter((move) => move[1] === node.name).map(([pod, , to]) => ({ pod, to, step: index + 1 })),
  );
  const upcoming = departures.filter(({ step }) => step > state.step || step === node.removedIn);
  const destinations = new Map(upcoming.reverse().map(({ pod, to }) => [pod, ` \u2192 ${to}`]));
  const displaced = departures.filter(({ step }) => step !== node.removedIn);
  const details = [
    command ? ["removed", `in command ${node.removedIn}, ${command.action}`] : ["kept", node.keepReason],
    ...displaced.map(({ pod, to, step }, index) => [index ? "" : "makes room", `${pod} moves to ${to} in command ${step}`]),
    ["instance", [node.type, node.capacityType, node.zone].filter(Boolean).join(", ") || "unknown"],
    ["price", monthly(node.price)],
    ["cpu", `${percent(ratio(node.usedCpu, node.cpu))} of ${node.cpu / 1000} requested`],
    ["memory", `${percent(ratio(node.usedMemory, node.memory))} of ${(node.memory / 2 ** 30).toFixed(1)} GiB requested`],
    ["pods", formatInteger(node.currentPods.size)],
  ];
  const row = ([name]) => element("p", "row", name, muted(destinations.get(name) ?? ""));
  byId("node").replaceChildren(
    button("", () => select(null), "Close"),
    element("h2", "", node.name),
    element("dl", "", ...definitions(details)),
    list(element("div", "scroll"), [...node.currentPods], row),
  );
}

function blockerRow([title, rows, nodeNames]) {
  const blocked = new Set(nodeNames);
  const toggle = () => {
    state.blocker = state.blocker === blocked ? null : blocked;
    for (const other of byId("blockers").querySelectorAll(".row")) {
      other.setAttribute("aria-pressed", other === row && state.blocker === blocked);
    }
    drawMap();
    byId("matches").scrollIntoView({ block: "center" });
  };
  const lines = rows.map(([label, text]) => element("span", "labeled", muted(label), prose("span", "", text)));
  const row = button("row", toggle, prose("b", "", title), ...lines);
  row.setAttribute("aria-pressed", false);
  return row;
}

// Static content

function drawCosts() {
  const highest = Math.max(...plan.costs.map(([, price]) => price ?? 0));
  const row = (tag, cells) => element("tr", "", ...cells.map((cell) => element(tag, "", cell)));
  const rows = plan.costs.map(([cells, price]) => row("td", [...cells, bar(ratio(price, highest))]));
  byId("costs").append(row("th", [...plan.costHeaders, ""]), ...rows);
}

function sectionCard([heading, text, entries, isNumbered]) {
  const items = element(isNumbered ? "ol" : "ul", "", ...entries.map((entry) => prose("li", "", entry)));
  return element("section", "card", element("h2", "", heading), prose("p", "", text), items);
}

function drawSummary() {
  document.title = plan.title;
  byId("title").append(...keepNamesWhole(plan.title));
  byId("headline").append(...keepNamesWhole(plan.headline));
  byId("versus").append(...formatProse(plan.comparison));
  const warningNote = plan.warnings.length > 1
    ? [`See ${pluralize(plan.warnings.length, "warning")} at the end.`]
    : plan.warnings.filter((text) => !plan.cautions.includes(text)).map((text) => `Note: ${text}`);
  list(byId("cautions"), [...plan.cautions, ...warningNote], (text) => prose("p", "caution", text));
  drawCosts();
  byId("summary").append(...plan.sections.map(sectionCard));
  byId("notes").append(...plan.notes.map((note) => prose("p", "", note)));
  byId("blockers-note").append(...formatProse(plan.blockersNote));
  list(byId("blockers"), plan.blockers, blockerRow);
  list(byId("warnings"), plan.warnings, (text) => element("p", "row", prose("span", "", text)));
  byId("warnings").parentElement.hidden = plan.warnings.length < 2; // a single one is at the top
}

function addGroup(name) {
  const group = { nodes: [], summary: muted(""), tiles: element("div", "tiles") };
  group.box = element("div", "", element("h2", "", element("bdi", "", name || "no pool"), " ", group.summary), group.tiles);
  groups.set(name, group);
  return group;
}

function buildMap() {
  for (const node of plan.nodes) {
    Object.assign(node, { currentPods: new Set(), usedCpu: 0, usedMemory: 0, tile: button("tile", () => select(node)) });
    for (const pod of node.pods) updatePod(node, pod, 1);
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
byId("color").addEventListener("change", drawMap);
goTo(0);
